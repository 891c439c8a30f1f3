"""The builds that `deploy/package` makes, with stand-ins for Cargo and the training."""

import contextlib
import io
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "deploy"))

from packages import binary, training

STATIC = "-Ctarget-feature=+crt-static"


class Builds(unittest.TestCase):
    def flags_of_builds(self, with_pgo, profdata):
        with (
            mock.patch.object(binary.subprocess, "run") as cargo,
            mock.patch.object(binary, "output_of", return_value="host: x86_64"),
            mock.patch.object(training, "find_profdata", return_value=profdata),
            mock.patch.object(training, "collect", return_value=Path("/a b/profile")),
        ):
            binary.build(with_pgo)
        environments = [call.kwargs["env"] for call in cargo.call_args_list]
        return [it["CARGO_ENCODED_RUSTFLAGS"].split("\x1f") for it in environments]

    def test_the_second_build_uses_the_profile_of_the_first(self):
        self.assertEqual(
            self.flags_of_builds(True, Path("llvm-profdata")),
            [[STATIC, "-Cprofile-generate"], [STATIC, "-Cprofile-use=/a b/profile"]],
        )

    def test_no_pgo_builds_once(self):
        self.assertEqual(self.flags_of_builds(False, Path("llvm-profdata")), [[STATIC]])

    def test_a_missing_tool_is_reported_and_does_not_prevent_the_packages(self):
        with contextlib.redirect_stderr(io.StringIO()) as errors:
            self.assertEqual(self.flags_of_builds(True, None), [[STATIC]])
        self.assertIn("llvm-profdata is missing", errors.getvalue())

    def test_the_tool_of_another_llvm_version_is_not_used(self):
        with tempfile.TemporaryDirectory() as name:
            tool = Path(name, "llvm-profdata-22")
            tool.touch(mode=0o755)
            with mock.patch.dict("os.environ", PATH=name):
                found = [
                    training.find_profdata(f"LLVM version: {n}.1.2", Path(name, "lib"))
                    for n in (22, 23)
                ]
        self.assertEqual(found, [tool, None])

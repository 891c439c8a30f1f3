"""The programs that the measurements of .ci/full run, with stand-ins for the brokers and the compiler."""

import contextlib
import io
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

CHECKOUT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(CHECKOUT / "tests/bench"))

import growth


class Growth(unittest.TestCase):
    def status(self, *options, error=None):
        """The exit code of a run in which a cost exceeds its limit."""
        with (
            tempfile.TemporaryDirectory() as work,
            mock.patch(
                "sys.argv", ["", "--binary", __file__, "--work", work, *options]
            ),
            mock.patch.object(growth, "ProcessPoolExecutor", ThreadPoolExecutor),
            mock.patch.object(growth, "run", side_effect=error),
            mock.patch.object(growth.report, "print_costs", return_value=["a ratio"]),
            mock.patch.object(growth.report, "print_memory"),
            mock.patch.object(growth.report, "print_cases", return_value=[]),
            contextlib.redirect_stdout(io.StringIO()) as output,
            contextlib.redirect_stderr(io.StringIO()),
        ):
            status = growth.main()
        self.assertIn("a ratio", output.getvalue())
        return status

    def test_a_report_fails_on_a_crash_and_not_on_a_limit(self):
        self.assertEqual(self.status(), 1)
        self.assertEqual(self.status("--report-only"), 0)
        self.assertEqual(self.status("--report-only", error=OSError), 1)


class PreviousRelease(unittest.TestCase):
    def test_the_optimized_build_is_kept_apart_from_the_test_build(self):
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        programs = {
            "git": '[ "$1" != archive ] || tar -c -T /dev/null',
            "rustup": "echo 1.100.1",
            "cargo": 'mkdir -p ../build/release && echo "$@" > ../build/release/tidelog',
        }
        for name, script in programs.items():
            (root / name).write_text(f"#!/bin/sh\n{script}\n")
            (root / name).chmod(0o755)
        (root / "tests").mkdir()
        script = shutil.copy(CHECKOUT / "tests/previous", root / "tests")
        printed = subprocess.check_output(
            [script, "--optimized", "10"],
            env={"PATH": f"{root}:{os.environ['PATH']}"},
            text=True,
        )
        binary = Path(printed.strip())
        self.assertIn("--release", binary.read_text())
        self.assertRegex(binary.parent.name, "-optimized$")

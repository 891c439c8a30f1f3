"""Runs .ci/full in a repository of its own, in which shell scripts replace the parts' programs."""

import os
import re
import shutil
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
# Each program evaluates the variable with its name. `features` runs Cargo, `traces` and `compare` need the release
# build, and `fuzz` is skipped.
PROGRAMS = {
    "cargo": "bin/cargo",
    "rustup": "bin/rustup",
    "mutants": "tests/mutants/run.py",
    "traces": "tests/traces/run.py",
    "compare": "tests/compare/run.py",
}
COMMIT = "git -c user.name=test -c user.email=test@localhost commit -q --no-gpg-sign --allow-empty -m Change"
OTHER_COMMIT = "a" * 40


class Results(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="with space ")
        self.root = Path(self.enterContext(directory))
        shutil.copytree(CHECKOUT / ".ci", self.root / ".ci")
        self.write(".gitignore", "/target\n")
        for name, path in PROGRAMS.items():
            self.write(path, f'#!/bin/sh\necho ran {name}\neval "${name}"\n').chmod(
                0o755
            )
        self.environment = {"PATH": f"{self.root}/bin:{os.environ['PATH']}"}
        self.shell(f"git init -q && git add . && {COMMIT}")
        self.commit = self.shell("git rev-parse HEAD").strip()

    def write(self, name: str, text: str) -> Path:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def shell(self, command: str, status: int = 0, /, **variables: str) -> str:
        finished = subprocess.run(
            ["env", "--default-signal=INT", "bash", "-c", command],
            cwd=self.root,
            env=self.environment | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
            # `kill 0` then reaches only this command and its children.
            start_new_session=True,
        )
        self.assertEqual(finished.returncode, status, finished.stdout)
        return finished.stdout

    def full(self, arguments: str, status: int = 0, /, **variables: str) -> list[str]:
        """Returns the programs that ran, in their order."""
        output = self.shell(f"exec .ci/full {arguments}", status, **variables)
        return re.findall(r"(?m)^ran (\w+)", output.partition("== FAILED")[0])

    def expect(self, status: int, **results: str) -> None:
        output = self.shell(f".ci/full --status {' '.join(results)}", status)
        for part, result in results.items():
            self.assertRegex(output, rf"\n{part} +{result} ")

    def record(self, part: str, commit: str, ended: int, seconds: int) -> None:
        line = f"{commit} passed {seconds} {ended} {seconds}\n"
        self.write(f"target/ci-results/{part}", line)

    def test_separate_runs_add_up_until_the_next_commit(self) -> None:
        self.full("mutants")
        self.expect(1, mutants=rf"passed +{self.commit[:8]} +\d+ s", features="never")
        self.assertEqual(self.full("--resume features mutants"), ["cargo"])
        self.expect(0, mutants="passed", features="passed")
        self.assertEqual(self.full("--resume features mutants"), [])
        self.shell(COMMIT)
        self.expect(1, mutants="passed")
        self.assertEqual(self.full("--resume mutants"), ["mutants"])

    def test_the_status_needs_every_part_and_keeps_the_logs(self) -> None:
        log = self.write("target/ci-logs/full/0.log", "")
        *others, optional = self.shell(".ci/full --list").split()
        for part in others:
            self.record(part, self.commit, 1, 1)
        self.full("--status", 1)
        self.record(optional, self.commit, 1, 1)
        self.full("--status")
        self.assertTrue(log.exists())

    def test_a_failure_replaces_a_pass_of_its_own_part_only(self) -> None:
        self.full("features")
        self.full("features mutants", 1, cargo="exit 1")
        self.expect(1, features="failed", mutants="passed")

    def test_a_skipped_part_has_not_passed(self) -> None:
        self.full("fuzz traces")
        self.expect(1, fuzz="skipped", traces="passed")

    def test_a_failed_release_build_fails_every_part_that_needs_it(self) -> None:
        self.full("traces compare", 1, cargo="exit 1")
        self.expect(1, traces="failed", compare="failed")
        self.assertEqual(self.full("traces compare"), ["cargo", "traces", "compare"])

    def test_a_dirty_checkout_neither_uses_nor_records_a_pass(self) -> None:
        self.full("mutants")
        self.write("untracked", "")
        self.expect(1, mutants="passed")
        self.full("--resume mutants traces", mutants="rm untracked")
        self.expect(1, mutants="dirty", traces="dirty")

    def test_a_change_during_a_part_is_noticed(self) -> None:
        for change in (COMMIT, "echo >> .gitignore"):
            self.full("mutants", mutants=change)
            self.shell(f"git reset --hard {self.commit}")
            self.expect(1, mutants="dirty")

    def test_another_binary_or_no_repository_records_no_pass(self) -> None:
        self.full("mutants", TIDELOG_BIN="other")
        shutil.rmtree(self.root / ".git")
        self.full("features")
        self.expect(1, mutants="dirty", features="dirty")

    def test_an_interrupted_part_has_not_passed_and_is_resumed(self) -> None:
        self.full("mutants")
        for action, status in (
            ("kill -9 0", -signal.SIGKILL),
            ("trap 'exit 0' INT; kill -INT 0", 130),
        ):
            self.full("features mutants", status, mutants=action)
            self.expect(1, features="passed", mutants="unfinished")
            self.assertEqual(self.full("--resume features mutants"), ["mutants"])

    def test_a_corrupt_record_is_reported_and_replaced(self) -> None:
        passed = f"{self.commit} passed"
        for text in ("", "\0\xff\n", f"{passed} 1 1 1", f"{passed} 1 x 08\n"):
            self.write("target/ci-results/mutants", text)
            self.expect(1, mutants="corrupt")
        self.full("--stalest 60 mutants")
        self.expect(0, mutants="passed")

    def test_the_stalest_parts_that_fit_run_first(self) -> None:
        self.record("features", OTHER_COMMIT, ended=2, seconds=4000)
        self.record("mutants", self.commit, ended=1, seconds=1)
        self.record("traces", OTHER_COMMIT, ended=10, seconds=1)
        self.record("compare", OTHER_COMMIT, ended=9, seconds=1)
        # The parts that have never run are assumed to take longer.
        ran = self.full("--stalest 5")
        self.assertEqual(ran, ["cargo", "compare", "traces", "mutants"])
        self.expect(1, features=f"passed +{OTHER_COMMIT[:8]}", slow="never")

    def test_the_time_that_has_passed_counts(self) -> None:
        # Bash continues its clock from this variable.
        self.assertEqual(self.full("--stalest 60 mutants", SECONDS="3500"), [])

    def test_an_early_failure_does_not_shorten_the_expected_time(self) -> None:
        self.record("mutants", OTHER_COMMIT, ended=1, seconds=4000)
        self.full("mutants", 1, mutants="exit 1")
        self.assertEqual(self.full("--stalest 60 mutants"), [])

    def test_wrong_arguments_are_refused_before_anything_is_written(self) -> None:
        for arguments, error in {
            "--resum": "unexpected option '--resum'",
            "--resume --status": "unexpected option '--status'",
            "mutants --resume": "unexpected option '--resume'",
            "--status mutant": "unknown part 'mutant'",
            "--stalest": "number of minutes",
            "--stalest 0": "number of minutes",
            "--stalest 1h": "number of minutes",
        }.items():
            self.assertIn(error, self.shell(f".ci/full {arguments}", 2))
        self.assertFalse((self.root / "target").exists())

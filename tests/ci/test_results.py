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
# Each program evaluates the variable with its name. `features` runs Cargo, SEARCH runs `select`, `traces` and
# `compare` need the release build, and `life` is skipped, because `ip` fails.
PROGRAMS = {
    "cargo": "bin/cargo",
    "ip": "bin/ip",
    "rustup": "bin/rustup",
    "unshare": "bin/unshare",
    "select": ".ci/select-tests",
    "mutants": "tests/mutants/run.py",
    "traces": "tests/traces/run.py",
    "compare": "tests/compare/run.py",
    "upstream": "tests/upstream/run",
    "previous": "tests/previous",
}
COMMIT = "git -c user.name=test -c user.email=test@localhost commit -q --no-gpg-sign --allow-empty -m Change"
SEARCH = "simulation-seeds"


class Repository(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="with space ")
        self.root = Path(self.enterContext(directory))
        shutil.copytree(CHECKOUT / ".ci", self.root / ".ci")
        self.write(".gitignore", "/target\n")
        for name, path in PROGRAMS.items():
            self.write(path, f'#!/bin/sh\necho ran {name} >&2\neval "${name}"\n').chmod(
                0o755
            )
        self.environment = {
            "PATH": f"{self.root}/bin:{os.environ['PATH']}",
            "ip": "exit 1",
        }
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

    def change(self, name: str) -> None:
        self.write(name, "changed")
        self.shell(f"git add . && {COMMIT}")


class Results(Repository):
    def test_separate_runs_add_up(self) -> None:
        self.full("mutants")
        self.expect(1, mutants=rf"passed +{self.commit[:8]} +\d+ s", features="never")
        self.assertEqual(self.full("--resume features mutants"), ["cargo"])
        self.expect(0, mutants="passed", features="passed")
        self.assertEqual(self.full("--resume features mutants"), [])

    def test_a_commit_outdates_only_the_parts_that_depend_on_it(self) -> None:
        self.full("mutants traces")
        self.change("docs/guides/tls.md")
        self.expect(0, mutants="passed", traces="passed")
        self.change("tests/mutants/faults.py")
        self.expect(1, mutants="outdated", traces="passed")
        self.assertEqual(self.full("--resume mutants traces"), ["mutants"])

    def test_the_product_and_unknown_files_count_for_every_part(self) -> None:
        for name in ("broker/src/lib.rs", "new/file", "tests/simulation/Cargo.toml"):
            self.full("mutants traces")
            self.change(name)
            self.expect(1, mutants="outdated", traces="outdated")

    def test_the_status_needs_every_part_and_keeps_the_logs(self) -> None:
        log = self.write("target/ci-logs/full/0.log", "")
        parts = self.shell(".ci/full --list").split()
        names = " ".join(part.partition(":")[0] for part in parts)
        keys = self.shell(f".ci/source-keys HEAD {names}").splitlines()
        key_of = dict(line.split() for line in keys)
        for part in parts:
            line = f"{self.commit} passed 1 1 {key_of[part.partition(':')[0]]}\n"
            self.write(f"target/ci-results/{part}", line)
        self.full("--status")
        for part in ("growth", "life", "upstream:admin"):
            record = self.root / "target/ci-results" / part
            record.rename(self.root / "target/aside")
            self.full("--status", 1)
            (self.root / "target/aside").rename(record)
        self.assertTrue(log.exists())

    def test_a_failure_replaces_a_pass_of_its_own_part_only(self) -> None:
        self.full("features")
        self.full("features mutants", 1, cargo="exit 1")
        self.expect(1, features="failed", mutants="passed")

    def test_a_skipped_part_has_not_passed(self) -> None:
        self.full("life traces")
        self.expect(1, life="skipped", traces="passed")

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

    def test_another_seed_records_no_pass(self) -> None:
        self.full("mutants", PROPTEST_RNG_SEED="2")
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
        self.full("--resume mutants")
        self.expect(0, mutants="passed")

    def test_wrong_arguments_are_refused_before_anything_is_written(self) -> None:
        for arguments, error in {
            "--resum": "unexpected option '--resum'",
            "--resume --status": "cannot be combined",
            "--status mutant": "unknown part 'mutant'",
            "cluster:admin": "unknown part 'cluster:admin'",
            "life --minutes": "needs a whole number",
            "--minutes 1h life": "needs a whole number",
            "--seed ../1 life": "needs a whole number",
            "--seed 1 life mutants": "apply only to searches",
        }.items():
            self.assertIn(error, self.shell(f".ci/full {arguments}", 2))
        self.assertFalse((self.root / "target").exists())


class Shards(Repository):
    def listed(self, names: str) -> list[str]:
        return self.shell(f".ci/full --list {names}").split()

    def test_the_kinds_divide_the_parts(self) -> None:
        kinds = [self.listed(it) for it in ("release", "searches", "measurements")]
        self.assertEqual([part for kind in kinds for part in kind], self.listed(""))

    def test_a_name_selects_a_part_or_one_shard(self) -> None:
        self.assertEqual(self.listed("years cluster:years"), ["cluster:years"])
        self.assertEqual(self.listed("clients"), ["clients"])
        self.assertIn("upstream:clients", self.listed("upstream"))

    def test_each_shard_runs_its_own_tests_and_has_its_own_result(self) -> None:
        script = 'case $1 in *"run by .ci/full years$") exit 1; esac'
        self.full("years queues", 1, select=script)
        self.expect(1, **{"cluster:years": "failed", "cluster:queues": "passed"})
        output = self.shell(".ci/full upstream:connect", upstream='echo "$@"')
        self.assertIn("/tidelog connect --forks 3\n", output)


class Searches(Repository):
    def seeds(self, options: str, status: int = 0, script: str = "") -> list[str]:
        """Returns the seeds that the search's program has received."""
        script = f'echo "$SIMULATION_SEED" >> target/seeds; {script}'
        record = self.write("target/seeds", "")
        output = self.shell(f"exec .ci/full {options} {SEARCH}", status, select=script)
        seeds = record.read_text().split()
        self.assertEqual(re.findall(rf"(?m)^== {SEARCH}: seed (\d+)$", output), seeds)
        return seeds

    def test_each_run_has_a_new_seed(self) -> None:
        self.assertNotEqual(self.seeds(""), self.seeds(""))

    def test_no_commit_outdates_a_search(self) -> None:
        self.seeds("")
        self.change("broker/src/lib.rs")
        self.expect(0, **{SEARCH: "passed"})

    def test_a_failed_seed_blocks_a_release_until_it_passes(self) -> None:
        (seed,) = self.seeds("", 1, "exit 1")
        self.change("broker/src/lib.rs")
        self.assertEqual(self.seeds("--seed 7"), ["7"])
        status = self.shell(f".ci/full --status {SEARCH}", 1)
        self.assertIn(f".ci/full --seed {seed} {SEARCH}", status)
        self.assertEqual(self.seeds("--resume"), [seed])
        self.expect(0, **{SEARCH: "passed"})

    def test_uncommitted_changes_do_not_clear_a_failed_seed(self) -> None:
        self.seeds("--seed 7", 1, "exit 1")
        fix = self.write("fix", "")
        self.assertEqual(self.seeds(""), ["7"])
        fix.unlink()
        self.assertEqual(self.seeds(""), ["7"])

    def test_a_skipped_round_neither_clears_nor_records_a_seed(self) -> None:
        record = self.write("target/ci-results/life.seeds/7", "")
        self.full("life")
        self.full("--seed 8 --minutes 60 life")
        self.assertEqual(list(record.parent.iterdir()), [record])

    def test_an_interrupted_seed_is_repeated(self) -> None:
        seeds = self.seeds("", -signal.SIGKILL, "kill -9 0")
        self.assertEqual(self.seeds(""), seeds)

    def test_a_search_draws_seeds_until_one_fails(self) -> None:
        seeds = self.seeds("--minutes 60", 1, '[ "$(wc -l < target/seeds)" != 3 ]')
        self.assertEqual(len(set(seeds)), 3)
        self.assertEqual(self.seeds(""), seeds[-1:])

    def test_a_search_ends_when_its_time_is_up(self) -> None:
        with (self.root / ".ci/long/searches.sh").open("a") as file:
            # Bash continues its clock from this variable.
            file.write("part_life() { SECONDS=$((SECONDS + 1000)); }\n")
        output = self.shell(".ci/full --minutes 60 life")
        self.assertEqual(output.count("== life: seed"), 4)


class Measurements(Repository):
    def test_growth_only_reports_and_compares_with_the_latest_release(self) -> None:
        for name in ("growth", "large_start"):
            self.write(f"tests/bench/{name}.py", "import sys; print(*sys.argv)")
        output = self.shell(".ci/full growth", previous='echo "old$1"')
        self.assertRegex(output, r"growth.py .* --report-only\n")
        self.assertRegex(output, r"large_start.py old--optimized .*/tidelog\n")

    def test_a_measurement_that_crashes_fails(self) -> None:
        self.write("tests/bench/growth.py", "raise OSError")
        self.write("tests/bench/large_start.py", "")
        self.full("growth", 1)
        self.expect(1, growth="failed")

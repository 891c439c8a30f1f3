"""Runs .ci/quick and .ci/run in a small workspace of their own.

Each Rust test of that workspace appends its name to a file, so that the checks can tell what ran, and how often.
"""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
METRICS = "the_metrics_reference_is_current"
DASHBOARD = "dashboard_and_alerts_use_existing_metrics"
WIRE = "generated_code_matches_the_proto_file"
COMMANDS = "the_command_reference_is_current"
CHEAP_TESTS = sorted(
    ["documents", "generated", "layers", METRICS, DASHBOARD, WIRE, COMMANDS]
)


def rust_test(name):
    """A test that fails if the variable FAILING names it."""
    return f"""#[test]
fn {name}() {{
    use std::io::Write;
    let path = std::env::var("RAN").unwrap();
    let mut file = std::fs::File::options().append(true).open(path).unwrap();
    let line = b"{name}\\n";
    file.write_all(line).unwrap();
    let failing = std::env::var("FAILING").unwrap();
    assert_ne!(failing, "{name}");
}}
"""


def slow_test(name, script):
    return f'#[ignore = "run by {script} slow"]\n{rust_test(name)}'


def manifest(name):
    return f'[package]\nname = "{name}"\nversion = "0.1.0"\nedition = "2024"\n'


FILES = {
    "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["outer", "outer/inner"]\n',
    ".gitignore": "/target\n",
    "README.md": "A workspace.\n",
    "outer/Cargo.toml": manifest("outer"),
    "outer/src/lib.rs": "mod exposition;\n#[cfg(test)]\nmod reference;\nmod wire;\n"
    + rust_test("outer_unit"),
    "outer/src/reference.rs": rust_test(COMMANDS),
    "outer/src/exposition.rs": "#[cfg(test)]\nmod tests;\n",
    "outer/src/exposition/tests.rs": rust_test(METRICS) + rust_test(DASHBOARD),
    "outer/src/wire.rs": "#[cfg(test)]\nmod tests;\n",
    "outer/src/wire/tests.rs": rust_test(WIRE),
    "outer/tests/cluster.rs": "mod mqtt;\n" + rust_test("cluster"),
    "outer/tests/mqtt/mod.rs": slow_test("slower", ".ci/full"),
    "outer/tests/simulation.rs": slow_test("slow", ".ci/run"),
    "outer/tests/documents.rs": rust_test("documents"),
    "outer/tests/generated.rs": rust_test("generated"),
    "outer/tests/layers.rs": rust_test("layers"),
    "outer/inner/Cargo.toml": manifest("inner"),
    "outer/inner/src/lib.rs": rust_test("inner_unit"),
}
# The checks that would need the real checkout or a download.
SUCCEEDING_PROGRAMS = [
    ".ci/python",
    "tests/ci/test_selection.py",
    "tests/manual/links.py",
    "tests/mutants/run.py",
    "target/ci-tools/bin/pip",
    "target/ci-tools/bin/cargo-deny",
]


class Scripts(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        directory = tempfile.TemporaryDirectory(prefix="with space ")
        cls.root = Path(cls.enterClassContext(directory))
        shutil.copytree(CHECKOUT / ".ci", cls.root / ".ci")
        shutil.copy(CHECKOUT / "rust-toolchain.toml", cls.root)
        for name, text in FILES.items():
            cls.write(name, text)
        for name in SUCCEEDING_PROGRAMS:
            cls.write(name, "#!/bin/sh\n").chmod(0o755)
        inherited = ("CI_", "CARGO_", "GIT_", "TEST_")
        cls.environment = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(inherited)
        }
        cls.command("cargo", "generate-lockfile", "--offline")
        cls.command("git", "init")
        cls.commit()
        cls.command("git", "tag", "first")

    def tearDown(self):
        self.command("git", "reset", "--hard", "first")
        self.command("git", "clean", "-fd")

    @classmethod
    def write(cls, name, text):
        path = cls.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    @classmethod
    def command(cls, *words):
        subprocess.run(
            words, cwd=cls.root, env=cls.environment, check=True, capture_output=True
        )

    @classmethod
    def commit(cls):
        author = ("-c", "user.name=test", "-c", "user.email=test@localhost")
        cls.command("git", "add", ".")
        cls.command("git", *author, "commit", "--no-gpg-sign", "-m", "Change")

    def check(self, *words, status=0, failing="", **variables):
        """Runs a script, and returns its output and the Rust tests that ran."""
        ran = self.write("target/ran", "")
        finished = subprocess.run(
            words,
            cwd=self.root,
            env=self.environment | {"RAN": str(ran), "FAILING": failing} | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        self.assertEqual(finished.returncode, status, finished.stdout)
        return finished.stdout, sorted(ran.read_text().split())

    def test_quick_runs_no_unit_tests_if_no_crate_differs(self):
        self.write("README.md", "Another text.\n")
        output, ran = self.check(".ci/quick")
        self.assertEqual(ran, CHEAP_TESTS)
        self.assertRegex(output, r"\n\d+ passed, 0 failed\n$")

    def test_quick_runs_the_unit_tests_of_the_innermost_changed_crate(self):
        self.write("outer/inner/untracked.txt", "")
        _, ran = self.check(".ci/quick")
        self.assertEqual(ran, sorted([*CHEAP_TESTS, "inner_unit"]))

    def test_quick_compares_with_the_given_commit(self):
        self.write("outer/data.txt", "")
        self.commit()
        output, ran = self.check(".ci/quick", "first", status=1, failing="outer_unit")
        self.assertEqual(ran, sorted([*CHEAP_TESTS, "outer_unit"]))
        self.assertIn("== FAILED: unit tests", output)

    def test_quick_runs_the_slow_cluster_tests_of_a_changed_adapter(self):
        self.write("outer/inner/Cargo.toml", manifest("tidelog-mqtt"))
        _, ran = self.check(".ci/quick", status=1, failing="slower")
        self.assertEqual(ran, sorted([*CHEAP_TESTS, "inner_unit", "slower"]))

    def test_a_part_runs_the_ignored_tests_that_name_it(self):
        _, ran = self.check(".ci/run", "tests", "slow", status=1, failing="slow")
        self.assertEqual(
            [ran.count(it) for it in ("cluster", "slow", "slower")], [1, 1, 0]
        )

    def test_a_selection_without_a_test_fails(self):
        self.write("outer/tests/simulation.rs", slow_test("slow", ".ci/other"))
        output, ran = self.check(".ci/run", "slow", status=1)
        self.assertIn("error: no test matches", output)
        self.assertEqual(ran, [])

    def test_the_root_manifest_changes_every_crate(self):
        self.write("Cargo.toml", FILES["Cargo.toml"] + "\n")
        output, _ = self.check(".ci/changed-packages", "HEAD")
        self.assertEqual(output, "inner outer\n")

    def test_quick_fails_on_a_stale_table_of_an_unchanged_crate(self):
        output, _ = self.check(".ci/quick", status=1, failing=METRICS)
        self.assertIn("== FAILED: generated tables", output)

    def test_quick_fails_on_a_clippy_warning(self):
        self.write("outer/inner/src/lib.rs", "pub fn one() -> u8 {\n    return 1;\n}\n")
        output, _ = self.check(".ci/quick", status=1)
        self.assertEqual(re.findall("== FAILED: (.*)", output), ["clippy warnings"])

    def test_quick_compiles_no_test_again(self):
        self.write("outer/inner/src/lib.rs", rust_test("changed"))
        self.check("cargo", "test", "--workspace")
        output, ran = self.check(".ci/quick")
        self.assertIn("changed", ran)
        self.assertNotIn("Compiling", output)

    def test_a_documented_command_that_compiles_again_is_noticed(self):
        self.write("CONTRIBUTING.md", "  cargo test --workspace --lib NAME\n")
        self.check(".ci/run", "reuse")
        self.write("CONTRIBUTING.md", "  cargo test --release -p inner\n")
        output, _ = self.check(".ci/run", "reuse", status=1)
        self.assertIn("error: `cargo test --release -p inner` compiles inner", output)

    def test_a_compiler_error_fails_one_step(self):
        self.write("outer/inner/src/lib.rs", "pub fn one() -> u8 {}\n")
        output, ran = self.check(".ci/quick", status=1)
        self.assertEqual(re.findall("== FAILED: (.*)", output), ["the test build"])
        self.assertEqual(ran, [])

    def test_run_runs_every_test_once_and_reports_the_times(self):
        output, ran = self.check(".ci/run", "tests", "layers", "documents", "unit")
        everything = [*CHEAP_TESTS, "cluster", "inner_unit", "outer_unit"]
        self.assertEqual(ran, sorted(everything))
        self.assertRegex(output, r"== the test build .*\n +[\d.]+ s\n")
        binaries, slowest = output.split("== the twenty slowest tests\n")
        self.assertRegex(binaries, r"\n +[\d.]+ s +[\d.]+ s  outer cluster\n")
        self.assertRegex(slowest, rf" +[\d.]+ s  outer wire::tests::{WIRE}\n")

    def test_a_filtered_run_does_not_count_for_the_other_tests_of_its_binary(self):
        _, ran = self.check(".ci/run", "documents", "tests")
        self.assertIn("outer_unit", ran)

    def test_run_starts_no_long_part_after_a_cheap_failure(self):
        output, ran = self.check(
            ".ci/run", "layers", "tests", status=1, failing="layers"
        )
        self.assertEqual(ran, ["layers"])
        self.assertRegex(output, r"\n1 passed, 1 failed\n$")

    def test_keep_going_reports_a_cheap_failure_before_the_long_parts(self):
        words = (".ci/run", "--keep-going", "layers", "tests")
        output, ran = self.check(*words, status=1, failing="layers")
        self.assertIn("cluster", ran)
        before, after = output.split("== cargo test --workspace\n")
        self.assertIn("== FAILED: the layer rules", before)
        self.assertNotIn("== FAILED", after)

    def test_a_failure_of_a_long_test_fails_the_run(self):
        output, _ = self.check(".ci/run", "tests", status=1, failing="cluster")
        self.assertIn("== FAILED: cargo test --workspace", output)

    def test_a_renamed_check_of_a_generated_file_is_noticed(self):
        self.write("outer/src/wire/tests.rs", rust_test("renamed"))
        output, _ = self.check(".ci/run", "documents", status=1)
        self.assertIn(f"no test is called wire::tests::{WIRE}", output)

    def test_another_run_in_the_same_checkout_hides_no_failure(self):
        self.write("tests/package.py", "#!/bin/sh\n.ci/quick && .ci/run format\n")
        self.write("tests/compare/run.py", "#!/bin/sh\necho compared; exit 1\n")
        self.command("chmod", "+x", "tests/package.py", "tests/compare/run.py")
        output, _ = self.check(".ci/run", "packages", "compare", status=1)
        self.assertRegex(output, r"passed  packages.*\n.*FAILED  response comparison")

    def test_the_checks_of_the_differential_tests_are_counted(self):
        suite = "#!/bin/sh\necho 'FAIL rabbitmq: seed 2'; echo '5 passed, 1 failed'; exit 1\n"
        self.write("tests/differential/run", suite).chmod(0o755)
        self.write("tests/differential/teams/run.py", suite).chmod(0o755)
        installer = self.write("target/bin/micromamba", "#!/bin/sh\n")
        installer.chmod(0o755)
        path = f"{installer.parent}:{os.environ['PATH']}"
        output, _ = self.check(".ci/run", "differential", status=1, PATH=path)
        self.assertIn(
            "== FAILED: the same scripts against RabbitMQ\nFAIL rabbitmq", output
        )
        self.assertRegex(output, r"\n\d+ passed, 4 failed\n$")

    def test_the_environment_hides_no_failure(self):
        variables = {
            "CI_LOGS": "target/logs",
            "TEST_PACKAGES": "none",
            "TEST_PATTERN": "none",
            "CARGO_TARGET_DIR": "target/other",
        }
        _, ran = self.check(
            ".ci/run", "tests", status=1, failing="cluster", **variables
        )
        self.assertIn("cluster", ran)
        self.assertFalse((self.root / "target/other").exists())

    def test_wrong_arguments_are_refused(self):
        output, _ = self.check(".ci/run", "test", status=2)
        self.assertIn("unknown part 'test'", output)
        output, _ = self.check(".ci/quick", "--all", status=2)
        self.assertIn("'--all' is not a commit", output)

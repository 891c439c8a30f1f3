#!/usr/bin/env python3
"""Every Rust test and every suite of clients is run by .ci/run or .ci/full.

These checks only read the sources. `.ci/select-tests` also fails if its pattern matches no compiled test.
"""

import re
import subprocess
import tomllib
import unittest
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
# The ignored tests that no part selects by their reason: for each runner, the place of its tests, and a file with the
# words that start them.
OTHER_RUNNERS = {
    "tests/interop/run messages": (
        "broker/tests/documents/definitions.rs",
        "tests/interop/kafka.sh",
        "definitions -- --ignored",
    ),
    "tests/schemas/avro-judge": (
        "proto/schemas/tests/avro/judge.rs",
        ".ci/long/release-rust.sh",
        "tests/schemas/avro-judge",
    ),
    "the other simulation tests": (
        "tests/simulation/src/main.rs",
        "tests/simulation/src/processes.rs",
        '"one_run", "--ignored"',
    ),
}
# Two measurements, and the generator of the fuzz corpus.
RUN_BY_HAND = [
    "acquire_and_acknowledge_benchmark",
    "bytes_of_a_million_producers",
    "write_seeds",
]


def read(path: str) -> str:
    """The text of a file. That of .ci/full is the text of the files that define its parts."""
    if path == ".ci/full":
        return "".join(it.read_text() for it in CHECKOUT.glob(".ci/long/*.sh"))
    return (CHECKOUT / path).read_text()


def output(*command: str) -> str:
    return subprocess.check_output(command, cwd=CHECKOUT, text=True)


def files_with(pattern: str, files: str) -> list[str]:
    return output("git", "grep", "--untracked", "-lE", pattern, "--", files).split()


def array(script: str, name: str) -> list[str]:
    return re.findall(rf"(?m)^{name}=\(([^)]*)\)", read(script))[0].split()


def functions(script: str) -> dict[str, str]:
    return dict(re.findall(r"(?ms)^([\w-]+)\(\) \{\n(.*?)^\}", read(script)))


def ignored_tests() -> list[tuple[str, str, str]]:
    """The file, the name and the runner of each ignored test."""
    # The scripts run the tests on Linux, with debug assertions and the default features.
    never = (
        r'not\(debug_assertions\)|not\(target_os = "linux"\)'
        r'|any\(not\(target_os = "linux"\), feature = "portable"\)'
    )
    attribute = rf"^ *#\[(cfg_attr\((?!\s*(?:{never}))[^]]*)?(?:ignore|slow)"
    return [
        (path, name, reason.partition("run by ")[2].rstrip('")]'))
        for path in files_with(r"#\[(ignore|slow|cfg_attr)", "*.rs")
        for _, reason, name in re.findall(
            rf"(?m){attribute}(.*)(?s:.*?)\bfn (\w+)", read(path)
        )
    ]


def selecting_parts() -> dict[str, str]:
    """The code of the parts and shards that select ignored tests by their own names."""
    parts = {}
    for script, names in (
        (".ci/run", array(".ci/run", "LONG_PARTS")),
        (".ci/full", output(".ci/full", "--list", "release").split()),
    ):
        for listed in names:
            part, _, shard = listed.partition(":")
            code = functions(script)[f"part_{part}"]
            if f'"run by {script} {"$1" if shard else part}$"' in code:
                parts[f"{script} {shard or part}"] = code
    return parts


def target_option(path: str) -> str:
    """The option of `cargo test` that selects the binary with this file's tests."""
    if path.startswith("tests/simulation/"):
        return "--test simulation"
    if "/src/" in path:
        return "--lib"
    return "--test " + re.findall(r"tests/(\w+)", path)[0]


class RustTests(unittest.TestCase):
    def test_each_ignored_test_names_what_runs_it(self) -> None:
        parts = selecting_parts()
        for path, name, runner in ignored_tests():
            with self.subTest(f"{name} in {path}"):
                if runner == "hand":
                    self.assertIn(name, RUN_BY_HAND)
                elif runner in OTHER_RUNNERS:
                    place, starter, words = OTHER_RUNNERS[runner]
                    self.assertEqual(path, place)
                    self.assertIn(words, read(starter))
                else:
                    advice = "the reason must end with 'run by' and one of these parts"
                    self.assertIn(runner, list(parts), advice)
                    self.assertIn(target_option(path), parts[runner])

    def test_the_default_build_has_no_ignored_cluster_test(self) -> None:
        search = ("git", "grep", "--untracked", "-n", "^ *#.ignore", "cli/tests")
        found = subprocess.run(search, cwd=CHECKOUT, capture_output=True, check=False)
        self.assertEqual(found.stdout.decode(), "", "use the attribute `slow`")

    def test_each_selection_has_a_test(self) -> None:
        runners = {runner for _, _, runner in ignored_tests()}
        for runner in selecting_parts():
            self.assertIn(runner, runners)

    def test_no_library_or_program_has_disabled_its_tests(self) -> None:
        # `cargo test --workspace` would leave them out, and `--lib --bins` would then compile them.
        for path in files_with("^test = false", "*Cargo.toml"):
            manifest = tomllib.loads(read(path))
            if path != "tests/fuzz/Cargo.toml":
                for target in [manifest.get("lib", {}), *manifest.get("bin", [])]:
                    self.assertTrue(target.get("test", True), path)

    def test_quick_knows_the_cluster_tests_of_each_adapter(self) -> None:
        known = dict(re.findall(r"\[tidelog-([\w-]+)\]='(.*?)'", read(".ci/quick")))
        for manifest in CHECKOUT.glob("frontends/adapters/*/Cargo.toml"):
            self.assertIn(manifest.parent.name, known)
        for module in "|".join(known.values()).split("|"):
            self.assertIn(f"\nmod {module};", read("cli/tests/cluster/main.rs"))


class ClientSuites(unittest.TestCase):
    def test_full_runs_every_suite_of_third_party_clients(self) -> None:
        cases = functions("tests/interop/run")["run_part"]
        suites = set(re.findall(r"(?m)^    ([\w-]+)(?::\S+)?\)", cases))
        self.assertCountEqual(array("tests/interop/run", "ALL_PARTS"), suites)
        self.assertLessEqual(set(array(".ci/run", "CLIENTS")), suites)
        # Without arguments, the script runs ALL_PARTS.
        self.assertRegex(functions(".ci/full")["clients"], r" interop\n")

    def test_full_runs_every_differential_suite(self) -> None:
        packages = CHECKOUT.glob("tests/differential/*/*.py")
        suites = {path.parent.name for path in packages} - {"framework", "models"}
        self.assertCountEqual(
            [*array(".ci/full", "DIFFERENTIAL_SUITES"), "teams", "plans"], suites
        )

    def test_each_part_is_listed(self) -> None:
        for script in (".ci/run", ".ci/full"):
            parts = set(re.findall(r"(?m)^part_([\w-]+)\(", read(script)))
            listed = re.findall(r"(?m)^[\w-]+", output(script, "--list"))
            self.assertLessEqual(parts, set(listed))

    def test_full_runs_every_suite_of_kafkas_tests(self) -> None:
        suites = [path.name for path in CHECKOUT.glob("tests/upstream/suites/*")]
        self.assertCountEqual(array(".ci/full", "UPSTREAM_SHARDS"), suites)

    def test_full_has_the_long_version_of_each_optional_part_of_run(self) -> None:
        # The part `readme` makes the release build and packages it.
        covering = {"packages": "readme", "release": "readme"}
        for part in array(".ci/run", "OTHER_PARTS"):
            self.assertIn(
                covering.get(part, part), output(".ci/full", "--list").split()
            )


if __name__ == "__main__":
    unittest.main()

#!/usr/bin/env python3
"""Injects faults into a copy of the Raft core, one at a time. The tests must catch each of them."""

import argparse
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from faults import FAULTS, Fault

ROOT = Path(__file__).resolve().parents[2]
WORK = ROOT / "target" / "mutants"
SOURCES = WORK / "source" / "replication" / "src"
TEST = ["cargo", "test", "--locked", "-p", "tidelog-replication", "--lib"]
# The quick tests come first, so that most faults are caught within a second.
SUITES = [
    [
        "copies::timelines::",
        "group::guard::",
        "group::survey::",
        "registry::rebuild_marker::",
        "raft::model::scripts",
        "raft::model::wipe_scripts",
        "raft::model::forced_scripts",
        "transport::handshake::",
        "raft::tests::leases",
        "raft::tests::campaigning",
    ],
    ["raft::"],
]
# A fault can make a test loop. Builds have no limit, because the first one compiles the dependencies.
LIMIT_SECONDS = 900


def copy_sources() -> None:
    listed = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(
        listed, cwd=ROOT, check=True, capture_output=True, text=True
    ).stdout.split("\0")
    shutil.rmtree(WORK / "source", ignore_errors=True)
    for name in names:
        if (ROOT / name).is_file():
            copy = WORK / "source" / name
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, copy)


def cargo(*arguments: str) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {
        "CARGO_TARGET_DIR": str(WORK / "build"),
        "CARGO_INCREMENTAL": "1",
    }
    return subprocess.run(
        [*TEST, *arguments],
        cwd=WORK / "source",
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=None if "--no-run" in arguments else LIMIT_SECONDS,
        check=False,
    )


def failing_tests() -> list[str]:
    """The tests that fail in the first suite that has a failure. A build that fails catches nothing."""
    built = cargo("--no-run")
    if built.returncode != 0:
        sys.exit(f"the mutated source does not compile:\n{built.stdout}")
    for suite in SUITES:
        failed = re.findall(
            r"^test (\S+) \.\.\. FAILED$", cargo("--", *suite).stdout, re.MULTILINE
        )
        if failed:
            return failed
    return []


def catching_tests(fault: Fault) -> list[str]:
    path = SOURCES / fault.path
    source = path.read_text()
    path.write_text(source.replace(fault.original, fault.mutated))
    try:
        return failing_tests()
    finally:
        path.write_text(source)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="FAULT", help="default: all")
    parser.add_argument(
        "--check",
        action="store_true",
        help="only check that every fault applies to the source",
    )
    options = parser.parse_args()
    if unknown := set(options.names) - {fault.name for fault in FAULTS}:
        parser.error(f"unknown faults: {', '.join(sorted(unknown))}")
    faults = [
        fault for fault in FAULTS if not options.names or fault.name in options.names
    ]
    for fault in faults:
        if (ROOT / "replication" / "src" / fault.path).read_text().count(
            fault.original
        ) != 1:
            sys.exit(
                f"{fault.name}: {fault.path} must contain exactly once: {fault.original}"
            )
    if options.check:
        return 0
    copy_sources()
    if failed := failing_tests():
        sys.exit(f"these tests fail without a fault: {', '.join(failed)}")
    missed = 0
    for fault in faults:
        tests = catching_tests(fault)
        missed += not tests
        print(
            f"pass {fault.name}: {', '.join(tests)}"
            if tests
            else f"FAIL {fault.name}: no test fails",
            flush=True,
        )
    print(f"{len(faults) - missed} passed, {missed} failed")
    return int(missed > 0)


if __name__ == "__main__":
    sys.exit(main())

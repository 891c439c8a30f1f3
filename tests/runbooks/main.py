"""Causes the fault of each runbook, runs the page's commands, and checks the records.

A run of all scenarios also fails if a runbook has a command that none of them has run, or lacks one of
the five parts in pages.py.

The three brokers have TLS, SASL and ACLs, and a script stands in for systemctl. The test replaces a few example values,
such as a journal's id and a transaction's offset. The transaction that it aborts by its offset is that of a killed
producer, so its coordinator still knows it. Remedies without a command, such as a faster disk, are not tested.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack, chdir
from pathlib import Path

import consumers
import copies
import losses
import outages
import risks
import standby
import tiering
from hosts import Cluster
from pages import RUNBOOKS

SCENARIOS = {
    scenario.__name__: scenario
    for module in (outages, losses, copies, standby, consumers, tiering, risks)
    for scenario in module.SCENARIOS
}


def passes(scenario: Callable[[Cluster], None], work: str) -> bool:
    with ExitStack() as cleanup:
        # With a file system of its own, a cluster has no findings about this machine's disk.
        subprocess.run(
            ["mount", "-t", "tmpfs", "-o", "size=8g", "none", work], check=True
        )
        cleanup.callback(subprocess.run, ["umount", "--lazy", work])
        cleanup.enter_context(chdir(work))
        for arguments in ["ca"], ["broker", "127.0.0.1"]:
            command = ["tidelog", "cert", *arguments, "--dir", "certs"]
            subprocess.run(command, check=True, capture_output=True)
        try:
            scenario(Cluster(cleanup, "east"))
        except (AssertionError, ValueError, subprocess.TimeoutExpired):
            traceback.print_exc()
            for log in sorted(Path().glob("*/log")):
                print(f"--- {log}", *log.read_text().splitlines()[-8:], sep="\n")
            return False
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/runbooks/run", description=__doc__)
    parser.add_argument("--binary", required=True, help="the tidelog binary")
    parser.add_argument(
        "--only", nargs="+", choices=SCENARIOS, metavar="SCENARIO", help="%(choices)s"
    )
    options = parser.parse_args()
    if os.getppid() != 1:
        parser.error("start this program with tests/runbooks/run, which isolates it")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.umask(0o022)
    problems = []
    with (
        tempfile.TemporaryDirectory() as tools,
        tempfile.TemporaryDirectory(dir="/tmp") as work,
    ):
        # The brokers' users may have no access to the checkout.
        os.chmod(tools, 0o755)
        shutil.copy(options.binary, f"{tools}/tidelog")
        shutil.copy(Path(__file__).with_name("systemctl"), tools)
        os.environ["PATH"] = f"{tools}:{os.environ['PATH']}"
        for name in options.only or SCENARIOS:
            began = time.monotonic()
            if passes(SCENARIOS[name], work):
                print(f"ok    {name}, in {time.monotonic() - began:.0f} s")
            else:
                problems.append(name)
    if not options.only:
        problems += [p for page in RUNBOOKS.values() for p in page.problems()]
    for problem in problems:
        print(f"FAIL  {problem}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())

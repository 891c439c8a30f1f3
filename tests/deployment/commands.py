"""Runs programs, and waits for conditions."""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from launcher import waiting

ROOT = Path(__file__).resolve().parents[2]
BINARY = Path(os.environ.get("TIDELOG_BIN", ROOT / "target/release/tidelog")).resolve()
TOOLS = Path(os.environ.get("CI_TOOLS", ROOT / "target/ci-tools")).resolve()
DEADLINE_SECONDS = 300


class CommandError(AssertionError):
    """A program has failed."""


def run(*command: str | Path, stdin: str = "") -> str:
    """Returns the standard output of a program, which must succeed."""
    done = subprocess.run(
        command, input=stdin, capture_output=True, text=True, timeout=1800, check=False
    )
    if done.returncode:
        raise CommandError(f"{command}: {done.stdout[-4000:]}{done.stderr[-4000:]}")
    return done.stdout


# A failed program counts as false.
until = partial(
    waiting.until,
    seconds=DEADLINE_SECONDS,
    interval=1,
    tolerate=(CommandError,),
    error=AssertionError,
)


def parse_metrics(page: str) -> dict[str, float]:
    """The samples of /metrics, by their names with their labels."""
    lines = (line for line in page.splitlines() if line and line[0] != "#")
    return {name: float(value) for name, value in (it.rsplit(" ", 1) for it in lines)}

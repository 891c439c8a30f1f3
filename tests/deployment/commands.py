"""Runs programs, and waits for conditions."""

import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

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


def until(what: str, condition: Callable[[], object]) -> None:
    """Waits until the condition is true. A failed program counts as false."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    last: object = None
    while time.monotonic() < deadline:
        try:
            if last := condition():
                return
        except CommandError as error:
            last = error
        time.sleep(1)
    raise AssertionError(f"timed out waiting until {what}: {last}")


def parse_metrics(page: str) -> dict[str, float]:
    """The samples of /metrics, by their names with their labels."""
    lines = (line for line in page.splitlines() if line and line[0] != "#")
    return {name: float(value) for name, value in (it.rsplit(" ", 1) for it in lines)}

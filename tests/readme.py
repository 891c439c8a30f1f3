#!/usr/bin/env python3
"""Runs the commands of README.md and docs/getting-started.md in an empty directory.

    tests/readme.py                    clones this checkout's last commit and builds it
    tests/readme.py --binary PATH      takes a `tidelog` that is built already

In `console` blocks, lines that begin with `$ ` are commands, and the others are what
they print. `…` stands for anything but nothing, and the amount of blanks is not
compared. Only standard output counts: git, cargo and kcat tell their progress on the
other. The first command that fails ends the run, as the next ones rest on it.

Needs bash, kcat, mosquitto_pub, redis-cli and the free ports of `tidelog dev`. The
environment is passed on, so CARGO_TARGET_DIR works. Nothing is installed outside the
temporary folder.
"""

import argparse
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path
from types import FrameType

CHECKOUT = Path(__file__).resolve().parent.parent
PAGES = ["README.md", "docs/getting-started.md"]

# Blocks that begin with these are not run, for the reason given.
NOT_RUN = {
    "cargo test --workspace": "takes long, and is a step of its own in CI",
}

# What a binary that is built already takes the place of.
BUILDS = re.compile(r"git clone |cd |cargo install ")
CARGO_RUN = "cargo run --release -- "

BUILD_LIMIT = 3600.0
LIMIT = 120.0
# `tidelog dev` gives its brokers 30 s to stop.
STOP_LIMIT = 40.0
POLL = 0.02


@dataclass
class Step:
    """A command, and what the README says that it prints."""

    command: str
    expected: list[str] = field(default_factory=list)

    @property
    def keeps_running(self) -> bool:
        return "dev" in self.command.split()

    @property
    def limit(self) -> float:
        return BUILD_LIMIT if self.command.startswith("cargo ") else LIMIT


class Failure(Exception):
    """A command that does not do what the README says."""


def blocks(page: str) -> list[list[Step]]:
    """The steps of each `console` block."""
    found: list[list[Step]] = []
    inside = False
    for line in page.splitlines():
        if line.startswith("```"):
            inside = line == "```console"
            if inside:
                found.append([])
        elif not inside:
            continue
        elif line.startswith("$ "):
            found[-1].append(Step(line[2:]))
        elif found[-1] and found[-1][-1].command.endswith("\\"):
            found[-1][-1].command += "\n" + line
        elif found[-1]:
            found[-1][-1].expected.append(line)
    return found


def matches(expected: str, printed: str) -> bool:
    pieces = " ".join(expected.split()).split("…")
    pattern = ".+".join(re.escape(piece) for piece in pieces)
    return re.fullmatch(pattern, " ".join(printed.split())) is not None


def all_match(expected: list[str], printed: list[str]) -> bool:
    return len(expected) == len(printed) and all(map(matches, expected, printed))


class Terminal:
    """One shell, so that `cd`, `&` and `wait` work as they do for a reader."""

    def __init__(self, notes: Path, folder: Path, environment: dict[str, str]) -> None:
        self.notes = notes
        self.steps = 0
        self.busy = False
        # A group of its own: whatever is started here can be ended by its id.
        self.shell = subprocess.Popen(
            ["bash", "--noprofile", "--norc"],
            stdin=subprocess.PIPE,
            cwd=folder,
            env=environment,
            text=True,
            start_new_session=True,
        )
        notes.mkdir()
        # What runs in the shell is interrupted at the end, the shell itself is not.
        self.type("trap : INT")

    def type(self, line: str) -> None:
        assert self.shell.stdin is not None
        self.shell.stdin.write(line + "\n")
        self.shell.stdin.flush()

    def note(self, name: str) -> Path:
        return self.notes / f"{self.steps}.{name}"

    def read(self, name: str) -> str:
        path = self.note(name)
        return path.read_text(errors="replace") if path.exists() else ""

    def run(self, step: Step) -> None:
        self.steps += 1
        self.note("command").write_text(step.command + "\n")
        files = {name: shlex.quote(str(self.note(name))) for name in FILES}
        self.busy = True
        self.type(
            ". {command} > {out} 2> {err} < /dev/null; "
            "echo $? > {status}; pwd > {folder}".format(**files)
        )
        until = time.monotonic() + step.limit
        while not self.ended():
            if step.keeps_running and self.shows(step.expected):
                return
            if time.monotonic() > until:
                raise Failure(f"is not done after {step.limit:.0f} s\n{self.told()}")
            time.sleep(POLL)
        self.busy = False
        if step.keeps_running:
            raise Failure(f"has ended\n{self.told()}")
        if self.read("status").strip() != "0":
            status = self.read("status").strip()
            raise Failure(f"ended with status {status}\n{self.told()}")
        if not all_match(step.expected, self.read("out").splitlines()):
            expected = "\n".join(step.expected)
            raise Failure(f"should print\n{expected}\nand prints\n{self.told()}")

    def ended(self) -> bool:
        return self.read("folder").endswith("\n")

    def shows(self, expected: list[str]) -> bool:
        """Whether what a command that goes on has printed begins as expected."""
        return all_match(expected, self.read("out").splitlines()[: len(expected)])

    def told(self) -> str:
        return "".join(self.read(name)[-3000:] for name in ("out", "err"))

    def close(self) -> None:
        if self.busy:
            os.killpg(self.shell.pid, signal.SIGINT)
            until = time.monotonic() + STOP_LIMIT
            while not self.ended() and time.monotonic() < until:
                time.sleep(POLL)
        # The group's id is ours until the shell has been waited for.
        os.killpg(self.shell.pid, signal.SIGKILL)
        self.shell.wait()


FILES = ("command", "out", "err", "status", "folder")


def prepared(step: Step, built: bool) -> Step | None:
    """The step as it is run, or None where a built binary makes it needless."""
    command = step.command
    if built:
        if BUILDS.match(command):
            return None
        if command.startswith(CARGO_RUN):
            command = "tidelog " + command.removeprefix(CARGO_RUN)
    command = re.sub(r"\bURL\b", lambda _: shlex.quote(str(CHECKOUT)), command)
    return Step(command, step.expected)


def environment_of(folder: Path, binary: Path | None) -> dict[str, str]:
    environment = dict(os.environ)
    # Profiles and addresses of the person at this machine may name another cluster.
    for name in ("TIDELOG_PROFILE", "TIDELOG_BOOTSTRAP"):
        environment.pop(name, None)
    environment["TIDELOG_PROFILES"] = str(folder / "no-profiles.toml")
    environment["CARGO_INSTALL_ROOT"] = str(folder / "installed")
    programs = binary.parent if binary else folder / "installed" / "bin"
    environment["PATH"] = f"{programs}{os.pathsep}{environment['PATH']}"
    return environment


def run(steps: list[Step], folder: Path, environment: dict[str, str]) -> int:
    """Runs the steps in order; how many passed before one failed."""
    place = folder / "empty"
    place.mkdir()
    terminals = [Terminal(folder / "terminal-1", place, environment)]
    try:
        for passed, step in enumerate(steps):
            if step.keeps_running and len(terminals) > 1:
                # The reader stops the running cluster before starting it again.
                terminals.pop(0).close()
            began = time.monotonic()
            try:
                terminals[-1].run(step)
                seconds = time.monotonic() - began
                if step.command == "wait" and seconds < 0.2:
                    raise Failure("had nothing to wait for: the kill came too late")
            except Failure as failure:
                seconds = time.monotonic() - began
                print(f"FAIL {seconds:7.1f} s  {step.command}\n{failure}", flush=True)
                return passed
            print(f"pass {seconds:7.1f} s  {step.command}", flush=True)
            if step.keeps_running:
                # The reader goes on in another terminal, in the same folder.
                at = terminals[-1].shell.pid
                here = Path(os.readlink(f"/proc/{at}/cwd"))
                notes = folder / f"terminal-after-{passed}"
                terminals.append(Terminal(notes, here, environment))
        return len(steps)
    finally:
        for terminal in reversed(terminals):
            terminal.close()


def stop(_signal: int, _frame: FrameType | None) -> None:
    sys.exit("stopped")


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--binary", type=Path, metavar="PATH", help="a built `tidelog`")
    binary: Path | None = parser.parse_args().binary
    if binary is not None:
        binary = binary.absolute()
        if binary.name != "tidelog" or not os.access(binary, os.X_OK):
            parser.error(f"{binary} is not a program called tidelog")
    signal.signal(signal.SIGTERM, stop)

    steps: list[Step] = []
    for block in blocks("".join((CHECKOUT / page).read_text() for page in PAGES)):
        reason = NOT_RUN.get(block[0].command) if block else None
        if reason:
            print(f"not run: {block[0].command} ({reason})")
            continue
        made = [prepared(step, binary is not None) for step in block]
        steps += [step for step in made if step]
    with tempfile.TemporaryDirectory(prefix="tidelog-readme-") as name:
        folder = Path(name).resolve()
        passed = run(steps, folder, environment_of(folder, binary))
    left = len(steps) - passed
    if left > 1:
        print(f"{left - 1} more were not tried")
    print(f"{passed} passed, {min(left, 1)} failed")
    return 1 if left else 0


if __name__ == "__main__":
    sys.exit(main())

#!/usr/bin/env python3
"""Times a cold release build of HEAD beside that of the latest release.

The builds take turns of a few seconds, so that changes in the machine's speed affect both.
Only one runs at a time, and its time is the sum of its turns. Downloads are not timed.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
WORK = ROOT / "target" / "cold-build"
TURN_SECONDS = 5


@dataclass
class Build:
    name: str
    commit: str
    options: list[str]
    # The allowed multiple of the release's time. It also scales the turns, so that the builds end together.
    budget: float
    seconds: float = 0
    process: subprocess.Popen[bytes] | None = None

    @property
    def is_done(self) -> bool:
        return self.process is not None and self.process.poll() is not None

    def prepare(self) -> None:
        clone = WORK / self.name
        subprocess.run(["git", "clone", "-q", ROOT, clone], check=True)
        subprocess.run(
            ["git", "reset", "-q", "--hard", self.commit], cwd=clone, check=True
        )
        subprocess.run(["cargo", "fetch", "-q", "--locked"], cwd=clone, check=True)

    def take_turn(self) -> None:
        began = time.monotonic()
        if self.process is None:
            command = ["cargo", "build", "-q", "--release", "--target-dir", "target"]
            self.process = subprocess.Popen(
                command + self.options, cwd=WORK / self.name, start_new_session=True
            )
        self.send(signal.SIGCONT)
        try:
            if self.process.wait(TURN_SECONDS * self.budget) != 0:
                sys.exit(f"the build '{self.name}' failed")
        except subprocess.TimeoutExpired:
            self.send(signal.SIGSTOP)
        self.seconds += time.monotonic() - began

    def send(self, number: signal.Signals) -> None:
        if self.process is not None and not self.is_done:
            os.killpg(self.process.pid, number)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--release", default="6cb7a6d4", metavar="COMMIT")
    parser.add_argument(
        "--minimal",
        action="store_true",
        help="also time a build without default features",
    )
    arguments = parser.parse_args()
    release = Build("release", arguments.release, [], 1)
    builds = [release, Build("default", "HEAD", [], 1.15)]
    if arguments.minimal:
        builds.append(
            Build("no-default-features", "HEAD", ["--no-default-features"], 1)
        )
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit("stopped"))
    shutil.rmtree(WORK, ignore_errors=True)
    for build in builds:
        build.prepare()
    try:
        while unfinished := [build for build in builds if not build.is_done]:
            for build in unfinished:
                build.take_turn()
    finally:
        for build in builds:
            build.send(signal.SIGKILL)
    for build in builds:
        ratio = build.seconds / release.seconds
        print(
            f"{build.name}: {build.seconds:.0f} s, ratio {ratio:.2f}, budget {build.budget}"
        )


if __name__ == "__main__":
    main()

"""Installs and runs the drivers of the client libraries.

A driver gets the bootstrap servers and the topic as arguments. For each line `ROLE NAME PARTITIONS` of its input, it
starts a client with default settings, which uses the first PARTITIONS partitions. The role is `write`, `group` or
`transaction`. The driver prints `NAME PARTITION` whenever a record has been acknowledged, has been read and its offset
committed, or has been committed in a transaction. It repeats failed operations, as an application would.
"""

import os
import signal
import subprocess
import sys
import threading
import time
from collections import defaultdict
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

HERE = Path(__file__).resolve().parent
REPO = HERE.parents[1]
BUILT = REPO / "target/availability"
INTEROP = REPO / "tests/interop"
CLIENTS = ("librdkafka", "librdkafka-2.0.2", "java", "franz-go", "sarama", "tidelog")


def install(client: str, binary: Path) -> list[str]:
    """Returns the command of the client's driver."""
    if client == "tidelog":
        return [sys.executable, str(HERE / "drivers/command_line.py"), str(binary)]
    if client == "java":
        built = REPO / "target/interop/java"
        jars = f"{built}/dependency/*"
        if not (built / "dependency").exists():
            subprocess.run(
                ["mvn", "-q", "-B", f"-Dinterop.build={built}", "package"],
                cwd=INTEROP / "java",
                check=True,
            )
        source, compiled = HERE / "drivers/Driver.java", BUILT / "Driver.class"
        if not compiled.exists() or compiled.stat().st_mtime < source.stat().st_mtime:
            subprocess.run(
                ["javac", "-proc:none", "-cp", jars, "-d", BUILT, source], check=True
            )
        return [
            "java",
            "-XX:+UseSerialGC",
            "-XX:TieredStopAtLevel=1",
            "-cp",
            f"{BUILT}:{jars}",
            "Driver",
        ]
    if client in ("franz-go", "sarama"):
        subprocess.run(
            ["go", "build", "-o", BUILT / "go-driver", "./availability"],
            cwd=INTEROP / "go",
            check=True,
        )
        return [str(BUILT / "go-driver"), client]
    python = BUILT / client / "bin/python3"
    if not python.exists():
        subprocess.run([sys.executable, "-m", "venv", BUILT / client], check=True)
    _, _, version = client.partition("-")
    newest = ["confluent-kafka", "-c", str(INTEROP / "python/requirements.txt")]
    package = [f"confluent-kafka=={version}"] if version else newest
    subprocess.run(
        [
            str(python),
            "-m",
            "pip",
            "install",
            "-q",
            "--disable-pip-version-check",
            *package,
        ],
        check=True,
    )
    return [str(python), str(HERE / "drivers/librdkafka.py")]


class Driver:
    """A running driver, and the times at which its clients made progress."""

    def __init__(self, stack: ExitStack, command: list[str], log: Path) -> None:
        with log.open("w") as errors:
            self.process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
                start_new_session=True,
            )
        stack.callback(self.process.wait)
        stack.callback(os.killpg, self.process.pid, signal.SIGKILL)
        self.progress: defaultdict[str, list[float]] = defaultdict(list)
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        for line in self.process.stdout or ():
            self.progress[line.strip()].append(time.monotonic())


class Client:
    """One producer or consumer."""

    def __init__(self, driver: Driver, role: str, name: str, partitions: int) -> None:
        self.started = time.monotonic()
        self.progress = [
            driver.progress[f"{name} {index}"] for index in range(partitions)
        ]
        print(role, name, partitions, file=driver.process.stdin, flush=True)

    def has_progressed(self, since: float) -> bool:
        return all(times and times[-1] > since for times in self.progress)

    def longest_stall(self, start: float, end: float) -> float:
        """The longest time without progress on any one partition."""
        start = max(start, self.started)
        return max(
            later - earlier
            for times in self.progress
            for earlier, later in pairwise(
                [start, *(at for at in times if start < at < end), end]
            )
        )

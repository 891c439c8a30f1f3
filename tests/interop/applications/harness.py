"""What the scenarios share: a temporary cluster, child processes and the report."""

import contextlib
import json
import os
import queue
import subprocess
import sys
import threading
import traceback
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from launcher import processes, waiting
from ports import free_port  # noqa: F401 (the scenarios import it from here)
from tidelog import Cluster
from tidelog import Node as Broker

BINARY = os.environ["TIDELOG_BIN"]
INSTALLED = Path(os.environ["APPLICATION_DIR"])
REPOSITORY = Path(__file__).resolve().parents[3]
TIMEOUT_SECONDS = 120

until = partial(waiting.until, seconds=TIMEOUT_SECONDS)
failures: list[str] = []


@contextlib.contextmanager
def cluster(front_ends: str, *settings: str) -> Iterator[list[Broker]]:
    """Three brokers of `tidelog dev`. Each setting is NAME=VALUE."""
    values = dict(setting.split("=", 1) for setting in settings)
    with Cluster(values, [front_ends], binary=BINARY) as started:
        yield started.brokers


def tidelog(broker: Broker, *arguments: object) -> str:
    return output(BINARY, *arguments, "-b", broker.kafka)


def leader_first(brokers: list[Broker], topic: str) -> list[Broker]:
    """The brokers, beginning with the leader of the topic's first partition."""

    def leader() -> int | None:
        described = json.loads(
            tidelog(brokers[0], "topic", "describe", topic, "--json")
        )
        found = described["partitions"][0]["leader"]
        return found if found and found > 0 else None

    leader_id = until(f"a leader of {topic}", leader)
    return sorted(brokers, key=lambda broker: broker.id != leader_id)


class Process:
    """A child process whose output is read by lines. It ends with the `with` block."""

    def __init__(self, *command: object, **environment: str) -> None:
        self.child = subprocess.Popen(
            [*map(str, command)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd=INSTALLED,
            env=os.environ | environment,
        )
        self.lines: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        for line in self.child.stdout:
            self.lines.put(line.rstrip("\n"))
        self.lines.put(None)

    def line(self) -> str:
        try:
            line = self.lines.get(timeout=TIMEOUT_SECONDS)
        except queue.Empty:
            raise TimeoutError(f"{self.child.args} prints nothing") from None
        if line is None:
            raise EOFError(f"{self.child.args} ended with {self.child.wait()}")
        return line

    def wait_for(self, text: str) -> str:
        """Skips lines until one contains the text, and returns that line."""
        while text not in (line := self.line()):
            print(line, file=sys.stderr)
        return line

    def send(self, line: str) -> None:
        print(line, file=self.child.stdin, flush=True)

    def __enter__(self) -> "Process":  # noqa: PYI034
        return self

    def __exit__(self, *_: object) -> None:
        processes.stop([self.child], 15)


def output(*command: object) -> str:
    return subprocess.check_output(
        [*map(str, command)], text=True, timeout=TIMEOUT_SECONDS, cwd=INSTALLED
    )


def java(main_class: str, *, optimizes: bool = False) -> list[str]:
    """The command that starts a class of the application's Maven project.

    The JVM's optimizing compiler pays off only for a program that computes a lot.
    """
    classes = f"{INSTALLED}/target/classes:{INSTALLED}/target/dependency/*"
    return [
        "java",
        f"-XX:TieredStopAtLevel={4 if optimizes else 1}",
        "-Xshare:auto",
        "-cp",
        classes,
        main_class,
    ]


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"{actual!r}, expected {expected!r}")


@contextlib.contextmanager
def check(name: str) -> Iterator[None]:
    """Prints `pass NAME` or `FAIL NAME: REASON`, which the runner counts."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 - every failure becomes a line
        failures.append(name)
        traceback.print_exc()
        reason = " ".join(f"{type(error).__name__}: {error}".split())
        print(f"FAIL {name}: {reason[:500]}", flush=True)
    else:
        print(f"pass {name}", flush=True)


def receives_all_while_killing(program: Process, doomed: Broker) -> None:
    """Drives a program that prints `ready`, sends the numbers below the one that it reads, and prints
    `got NUMBER` for each that it receives. The broker is killed while the program sends."""
    count, received = 300, set()
    program.wait_for("ready")
    program.send(str(count))
    while len(received) < count:
        number = int(program.wait_for("got ").split()[-1])
        if number not in received and len(received) == count // 6:
            doomed.kill()
        received.add(number)
    expect(received, set(range(count)))

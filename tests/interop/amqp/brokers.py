"""A temporary cluster with AMQP."""

import contextlib
import json
import subprocess
import time
from collections.abc import Callable, Iterator

import temporary
from tidelog import Node

TIMEOUT_SECONDS = 60


class Broker(Node):
    @property
    def url(self) -> str:
        return f"amqp://guest:guest@{self.endpoints['amqp']}/%2F"


@contextlib.contextmanager
def cluster(
    binary: str, *settings: str, brokers: int = 3, enable: str = "amqp"
) -> Iterator[list[Broker]]:
    with temporary.cluster(binary, enable, *settings, brokers=brokers) as nodes:
        yield [Broker(**vars(node)) for node in nodes]


@contextlib.contextmanager
def running(
    command: list[str], stdout: int | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, stdout=stdout) as process:
        try:
            yield process
        finally:
            process.terminate()
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()


def leader_first(brokers: list[Broker], queue: str) -> list[Broker]:
    """The brokers, beginning with the queue's leader."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        command = ["kcat", "-L", "-J", "-b", brokers[0].kafka, "-t", queue]
        listed = json.loads(subprocess.check_output(command))
        for partition in listed["topics"][0]["partitions"]:
            if (leader := partition["leader"]) > 0:
                return sorted(brokers, key=lambda broker: broker.id != leader)
        time.sleep(0.05)
    raise TimeoutError(f"no leader of {queue}")


def until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.02)

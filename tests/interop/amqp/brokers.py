"""A temporary cluster with AMQP."""

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import temporary
from tidelog import Node

sys.path.append(str(Path(__file__).resolve().parents[2]))
from launcher import processes, waiting

TIMEOUT_SECONDS = 60
until = partial(waiting.until, seconds=TIMEOUT_SECONDS, interval=0.02)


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
            processes.stop([process], 10)


def leader_first(brokers: list[Broker], queue: str) -> list[Broker]:
    """The brokers, beginning with the queue's leader."""

    def leaders() -> list[int]:
        command = ["kcat", "-L", "-J", "-b", brokers[0].kafka, "-t", queue]
        topic = json.loads(subprocess.check_output(command))["topics"][0]
        return [it["leader"] for it in topic["partitions"] if it["leader"] > 0]

    leader = until(f"a leader of {queue}", leaders, interval=0.05)[0]
    return sorted(brokers, key=lambda broker: broker.id != leader)

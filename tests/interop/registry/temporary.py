"""Runs `tidelog dev --temporary`."""

import contextlib
import subprocess
from collections.abc import Iterator

from tidelog import Cluster, Node


@contextlib.contextmanager
def cluster(
    binary: str, front_ends: str, *settings: str, brokers: int = 3
) -> Iterator[list[Node]]:
    """Yields the brokers. Each setting is NAME=VALUE."""
    values = dict(setting.split("=", 1) for setting in settings)
    with Cluster(values, [front_ends], brokers=brokers, binary=binary) as started:
        yield started.brokers


def output(*command: object) -> str:
    return subprocess.check_output([*map(str, command)], text=True, timeout=120)

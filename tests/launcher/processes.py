"""Starts and ends servers of any kind."""

import socket
import subprocess
import time
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any

Process = subprocess.Popen[Any]


def start(
    words: Iterable[object], log: Path | str, own_session: bool = True, **options: Any
) -> Process:
    """Appends the output to `log`. With `own_session`, Ctrl-C reaches only the caller, which must end the process."""
    with open(log, "a") as output:
        return subprocess.Popen(
            [str(word) for word in words],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=own_session,
            **options,
        )


def stop(processes: Collection[Process], seconds: float = 30) -> None:
    """Sends SIGTERM, and kills the processes that still run after `seconds`."""
    for process in processes:
        process.terminate()
    deadline = time.monotonic() + seconds
    for process in processes:
        try:
            process.wait(max(0.1, deadline - time.monotonic()))
        except subprocess.TimeoutExpired:
            kill([process])


def kill(processes: Collection[Process]) -> None:
    """Kills all processes before it waits for one, so that they fail together."""
    for process in processes:
        process.kill()
    for process in processes:
        process.wait()


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0

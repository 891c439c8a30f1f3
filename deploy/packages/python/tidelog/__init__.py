"""A broker for tests of programs that use Kafka.

with tidelog.Broker() as broker:
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap)
"""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from importlib.metadata import distribution
from pathlib import Path
from types import TracebackType
from typing import Self, final

__all__ = ["Broker", "Cluster", "Node", "command"]


def command() -> str:
    """The path of the command `tidelog` that came with this module."""
    for file in distribution("tidelog").files or []:
        if file.name == "tidelog":
            path = Path(str(file.locate())).resolve()
            if path.is_file():
                return str(path)
    # `pip install --target` puts commands elsewhere than it notes.
    found = shutil.which("tidelog")
    if found is None:
        raise FileNotFoundError(
            "the command tidelog is not where pip installed it, nor on PATH"
        )
    return found


@dataclass
class Node:
    """One broker of a `Cluster`."""

    id: int
    pid: int
    kafka: str
    """HOST:PORT of its Kafka listener."""

    http: str
    """The URL of its HTTP port."""

    endpoints: Mapping[str, str]
    """HOST:PORT of each enabled front end, by its name."""

    def port(self, endpoint: str) -> int:
        """The port of one of `endpoints`."""
        return int(self.endpoints[endpoint].rsplit(":", 1)[1].rstrip("/"))

    def kill(self) -> None:
        """Ends the broker with `kill -9`. The cluster does not restart it."""
        os.kill(self.pid, signal.SIGKILL)


class Cluster:
    """Brokers on free ports of this machine, ready for clients when the cluster is made.

    It ends, and its data goes, with `stop`, at the end of a `with` block, or with this process,
    whichever comes first. Settings are Tidelog's, by their names: `{"num.partitions": "6"}`.
    `enable` names the front ends to turn on, such as `["registry"]`. `binary` is the path of
    another `tidelog` than the one that came with this module.
    """

    bootstrap: str
    """HOST:PORT, for the bootstrap servers of clients."""

    brokers: list[Node]

    ca: str | None
    """The path of the CA's certificate, if a front end uses TLS."""

    def __init__(
        self,
        settings: Mapping[str, str] | None = None,
        enable: Sequence[str] = (),
        *,
        brokers: int = 3,
        binary: str | None = None,
    ) -> None:
        arguments = [binary or command(), "dev", f"--brokers={brokers}", "--temporary"]
        for name in enable:
            arguments += ["--enable", name]
        for name, value in (settings or {}).items():
            arguments += ["--set", f"{name}={value}"]
        self._process = subprocess.Popen(
            arguments, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True
        )
        assert self._process.stdout is not None
        with self._process.stdout as output:
            line = output.readline()
        if not line:
            self._process.wait()
            raise RuntimeError("the broker did not start; standard error says why")
        started = json.loads(line)
        self.bootstrap = started["bootstrap"]
        self.ca = started.get("ca")
        self.brokers = [
            Node(it["id"], it["pid"], it["address"], it["http"], it["endpoints"])
            for it in started["brokers"]
        ]

    def stop(self) -> None:
        """Ends the brokers and waits until their data is removed."""
        self._process.terminate()
        self._process.wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.stop()


@final
class Broker(Cluster):
    """A `Cluster` of one broker."""

    http: str
    """The URL of the HTTP port, which is also that of the schema registry."""

    endpoints: Mapping[str, str]
    """HOST:PORT of each enabled front end, by its name."""

    def __init__(
        self, settings: Mapping[str, str] | None = None, enable: Sequence[str] = ()
    ) -> None:
        super().__init__(settings, enable, brokers=1)
        self.http = self.brokers[0].http
        self.endpoints = self.brokers[0].endpoints

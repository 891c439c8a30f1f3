"""A broker for tests of programs that use Kafka.

with tidelog.Broker() as broker:
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap)
"""

import json
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from importlib.metadata import distribution
from pathlib import Path
from types import TracebackType
from typing import final

__all__ = ["Broker", "command"]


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


@final
class Broker:
    """A broker on free ports of this machine, ready for clients when it is made.

    It ends, and its data goes, with `stop`, at the end of a `with` block, or with this process,
    whichever comes first. Settings are Tidelog's, by their names: `{"num.partitions": "6"}`.
    `enable` names the front ends to turn on, such as `["registry"]`.
    """

    bootstrap: str
    """HOST:PORT, for the bootstrap servers of clients."""

    http: str
    """The URL of the HTTP port, which is also that of the schema registry."""

    endpoints: Mapping[str, str]
    """HOST:PORT of each enabled front end, by its name."""

    def __init__(
        self, settings: Mapping[str, str] | None = None, enable: Sequence[str] = ()
    ) -> None:
        arguments = [command(), "dev", "--brokers", "1", "--temporary"]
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
        self.http = started["brokers"][0]["http"]
        self.endpoints = started["brokers"][0]["endpoints"]

    def stop(self) -> None:
        """Ends the broker and waits until it has removed its data."""
        self._process.terminate()
        self._process.wait()

    def __enter__(self) -> "Broker":
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.stop()

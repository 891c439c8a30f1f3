"""A cluster that serves the protocols of interfaces.py, and measures what a client's work costs."""

import argparse
import dataclasses
import json
import resource
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from .registry import RegistryCluster

# From a broker's client port to the listener of each protocol.
PORTS = {"amqp": 300, "stomp": 400, "pubsub": 500}
LIMIT_SECONDS = 30


@dataclasses.dataclass(frozen=True)
class Cost:
    seconds: float
    broker_cpu_seconds: float
    client_cpu_seconds: float


@dataclasses.dataclass(frozen=True)
class Comparison:
    """One sample of a load, and of its reference."""

    title: str
    own: Cost
    reference: Cost


def children_cpu_seconds() -> float:
    """Counts only the processes that have ended, and therefore no broker."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class InterfaceCluster(RegistryCluster):
    name = "interfaces"

    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options, options.binary.absolute(), is_enabled=False)
        # For the clients' files.
        self.scratch: Path = self.folder / "scratch"
        self.names_used = 0

    def prepare(self) -> None:
        self.scratch.mkdir()

    def __exit__(self, *failure: object) -> None:
        super().__exit__(*failure)
        shutil.rmtree(self.scratch)

    def command(self, broker: int) -> list[Any]:
        words: list[Any] = super().command(broker)
        for protocol in PORTS:
            words += ["--set", f"{protocol}.listeners={self.address(protocol, broker)}"]
        return words

    def address(self, protocol: str, broker: int) -> str:
        return f"127.0.0.1:{self.port(broker) + PORTS[protocol]}"

    def urls(self, scheme: str, protocol: str) -> str:
        return ",".join(
            f"{scheme}://{self.address(protocol, broker)}" for broker in self.brokers()
        )

    def new_name(self) -> str:
        self.names_used += 1
        return f"bench{self.names_used}"

    def scaled(self, count: int) -> int:
        return max(1, int(count * self.options.scale))

    def tidelog(self, *words: Any) -> None:
        self.execute(self.options.tidelog, *words, "--bootstrap", self.bootstrap)

    def kcat(self, *words: Any) -> None:
        self.execute("kcat", "-q", "-b", self.bootstrap, *words)

    @staticmethod
    def execute(*words: Any) -> None:
        # A timeout of `subprocess` would poll, and so add up to 50 ms.
        command = ["timeout", str(LIMIT_SECONDS), *map(str, words)]
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)

    def pubsub(self, method: str, path: str, **body: str) -> None:
        request = urllib.request.Request(
            f"http://{self.address('pubsub', 1)}/v1/{path}",
            json.dumps(body).encode() if method == "PUT" else None,
            {"Content-Type": "application/json"},
            method=method,
        )
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        without_proxy.open(request, timeout=LIMIT_SECONDS).close()

    def cost(self, work: Callable[..., None], *words: Any) -> Cost:
        """The cost of a command, from its start to its end."""
        brokers, clients = self.cpu_seconds(), children_cpu_seconds()
        began = time.monotonic()
        work(*words)
        return Cost(
            time.monotonic() - began,
            self.cpu_seconds() - brokers,
            children_cpu_seconds() - clients,
        )

    def load_cost(self, mode: str, **flags: Any) -> Cost:
        """The cost of the load program, by its own clock. A mode that repeats a request gets the cost of one."""
        brokers, clients = self.cpu_seconds(), children_cpu_seconds()
        result = self.run(mode, limit=f"{LIMIT_SECONDS}s", **flags)
        requests = result["acked"] if "seconds" in flags else 1
        return Cost(
            result.get("seconds_until_delivered", result["seconds"]) / requests,
            (self.cpu_seconds() - brokers) / requests,
            (children_cpu_seconds() - clients) / requests,
        )

"""A cluster with an object store, for tiered.py and relay.py."""

import argparse
import contextlib
import json
import shutil
import subprocess
import sys
import tempfile
import threading
import urllib.request
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, Self

from launcher.waiting import until

from . import clusters, load, processes

BUCKET = "bucket"
# From the first broker's client port to the port of the S3 server.
STORE_PORT = 400
STORE_DELAY_MS = 50
WAIT_SECONDS = 300
POLL_SECONDS = 0.05
MEMORY_POLL_SECONDS = 0.02

Settings = dict[str, str | int]

wait_until = partial(
    until, seconds=WAIT_SECONDS, interval=POLL_SECONDS, error=SystemExit
)


class TieredCluster(clusters.Tidelog):
    """Brokers whose store is a temporary directory. They can be restarted with other settings."""

    name = "tiered"

    def __init__(self, options: argparse.Namespace, nodes: int) -> None:
        super().__init__(argparse.Namespace(**vars(options)), nodes)
        self.store_port = options.base_port + STORE_PORT

    def __enter__(self) -> Self:
        super().__enter__()
        self.store = Path(tempfile.mkdtemp(prefix="tidelog-", dir=self.options.store))
        (self.store / BUCKET).mkdir()
        return self

    def __exit__(self, *failure: object) -> None:
        super().__exit__(*failure)
        shutil.rmtree(self.store)

    def restart(self, settings: Settings) -> None:
        """Starts the brokers with empty chunk caches, and without deleted files that they hold open."""
        processes.stop(self.processes)
        self.options.broker_settings = {"balance.enable": "false", **settings}
        self.exec()
        self.tidelog("cluster", "status", "--wait", str(clusters.START_SECONDS))
        self.wait()

    def directory_settings(self) -> Settings:
        return {
            "remote.log.storage.system.enable": "true",
            "remote.storage.url": (self.store / BUCKET).as_uri(),
            # Segments below 16 MiB, as in a run at a small scale, wait this long.
            "remote.log.manager.task.interval.ms": max(
                20, int(1000 * min(self.options.scale, 1))
            ),
        }

    def s3_settings(self) -> Settings:
        """The same objects, from the server of `slow_store`."""
        return {
            "remote.log.storage.system.enable": "true",
            "remote.storage.url": f"s3://{BUCKET}",
            "remote.storage.endpoint": f"http://127.0.0.1:{self.store_port}",
            "remote.storage.credentials": "static",
            "remote.storage.access.key.id": "bench",
            "remote.storage.secret.access.key": "bench",
        }

    @contextlib.contextmanager
    def slow_store(self) -> Iterator[load.Background]:
        if processes.listens(self.store_port):
            sys.exit(f"port {self.store_port} is taken; choose others with --base-port")
        with load.Background(
            "store",
            self.bootstrap,
            directory=self.store,
            port=self.store_port,
            delay=f"{STORE_DELAY_MS}ms",
            limit="24h",
        ) as server:
            wait_until("the S3 server", lambda: processes.listens(self.store_port))
            yield server

    def stored_bytes(self) -> int:
        return sum(path.stat().st_size for path in self.store.rglob("*.seg"))

    def tidelog(self, *words: str) -> str:
        command = [self.options.tidelog, *words, "--bootstrap", self.bootstrap]
        return subprocess.check_output(command, text=True)

    def replicas(self, topic: str) -> list[int]:
        """The replicas of the first partition."""
        described = self.tidelog("topic", "describe", topic, "--output", "json")
        return list(json.loads(described)["partitions"][0]["replicas"])

    def run(self, mode: str, **flags: Any) -> dict[str, float]:
        """Runs the load program."""
        result: dict[str, float] = load.run(mode, self.bootstrap, **flags)
        if result.get("failed"):
            sys.exit(f"{result['failed']} records were not acknowledged")
        return result

    def create(
        self, topic: str, config: Settings, partitions: int = 1, replicas: int = 1
    ) -> None:
        pairs = ",".join(f"{name}={value}" for name, value in config.items())
        self.run(
            "create", topic=topic, partitions=partitions, rf=replicas, config=pairs
        )

    def metric(self, name: str) -> float:
        """The sum of `tidelog_NAME` over the brokers."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        total = 0.0
        for broker in self.brokers():
            url = f"http://127.0.0.1:{self.port(broker) + clusters.HTTP_PORT}/metrics"
            with opener.open(url, timeout=WAIT_SECONDS) as response:
                lines = response.read().decode().splitlines()
            values = (line.partition(" ") for line in lines)
            total += next(float(v) for n, _, v in values if n == f"tidelog_{name}")
        return total


@contextlib.contextmanager
def memory_growth(pid: int) -> Iterator[dict[str, float]]:
    """Samples by how many MiB `VmRSS` and `RssAnon` of a process exceed their first values."""

    def read() -> dict[str, float]:
        lines = map(str.split, Path(f"/proc/{pid}/status").read_text().splitlines())
        wanted = (words for words in lines if words[0] in ("VmRSS:", "RssAnon:"))
        return {words[0].rstrip(":"): int(words[1]) / 1024 for words in wanted}

    first = read()
    growth = dict.fromkeys(first, 0.0)
    done = threading.Event()

    def watch() -> None:
        while not done.wait(MEMORY_POLL_SECONDS):
            for name, mib in read().items():
                growth[name] = max(growth[name], mib - first[name])

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield growth
    finally:
        done.set()
        thread.join()

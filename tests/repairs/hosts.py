"""The brokers of one sample on the model of a network, and what can be observed of them."""

import asyncio
import contextlib
import http.client
import subprocess
import tempfile
import time
from argparse import Namespace
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

import protocol
from brokers import HTTP_PORT, PEER_PORT
from measure import volume
from network import Network, address

BROKERS_MAX = 6
SETUP_SECONDS = 600
SETTLE_SECONDS, QUIET_BYTES_PER_SECOND = 20, 2_000_000


class Hosts:
    """`stack` stops the brokers, and deletes all but their logs."""

    def __init__(
        self, stack: contextlib.ExitStack, options: Namespace, logs: Path
    ) -> None:
        self.stack, self.options, self.logs = stack, options, logs
        self.network = Network(stack, logs.parent / "wire", BROKERS_MAX + 1)
        self.data = Path(
            stack.enter_context(
                tempfile.TemporaryDirectory(prefix="repairs-", dir=options.data)
            )
        )
        self.volumes: dict[int, volume.Volume] = {}
        self.commands: dict[int, list[str]] = {}
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def data_dir(self, broker: int) -> Path:
        return self.data / str(broker) / "data"

    def mount(self, broker: int, model: volume.Model) -> None:
        mounted = volume.mounted(self.data_dir(broker).parent, model)
        self.volumes[broker] = self.stack.enter_context(mounted)

    async def form_cluster(self, brokers: list[int], *settings: str) -> None:
        seeds = ",".join(f"{each}@{address(each)}:{PEER_PORT}" for each in brokers)
        for broker in brokers:
            own = [
                f"broker.id={broker}",
                f"listeners={address(broker)}:{protocol.PORT}",
                f"peer.listener={address(broker)}:{PEER_PORT}",
                f"http.listener={address(broker)}:{HTTP_PORT}",
                f"data.dir={self.data_dir(broker)}",
                f"seed.brokers={seeds}",
                "cluster.formation.enable=true",
                f"default.replication.factor={len(brokers)}",
            ]
            flags = [f"--set={each}" for each in (*own, *settings, *self.options.set)]
            self.commands[broker] = self.network.on(
                broker, str(self.options.binary), "start", *flags
            )
            self.start(broker)
        await self.until(
            "the brokers to be ready",
            lambda: all(self.metrics(each)["ready"] for each in brokers),
        )

    def start(self, broker: int) -> None:
        with (self.logs / f"broker-{broker}.log").open("a") as log:
            process = subprocess.Popen(self.commands[broker], stdout=log, stderr=log)
        self.running[broker] = self.stack.enter_context(process)
        self.stack.callback(process.kill)

    async def kill(self, broker: int) -> None:
        process = self.running.pop(broker)
        process.kill()
        await asyncio.to_thread(process.wait)

    def check_running(self) -> None:
        for broker, process in self.running.items():
            if process.poll() is not None:
                raise ChildProcessError(f"broker {broker} has exited")

    async def until(self, what: str, holds: Callable[[], bool]) -> None:
        deadline = time.monotonic() + SETUP_SECONDS
        while (began := time.monotonic()) < deadline:
            self.check_running()
            with contextlib.suppress(OSError):
                if await asyncio.to_thread(holds):
                    return
            await asyncio.sleep(0.2 + min(2, 3 * (time.monotonic() - began)))
        raise TimeoutError(f"waited {SETUP_SECONDS} s for {what}")

    async def create_topic(self, topic: str, assignment: list[list[int]]) -> None:
        def is_in_sync() -> bool:
            found = protocol.metadata(1, topic).partitions.values()
            return bool(found) and all(
                each.leader > 0 and len(each.in_sync) == len(each.replicas)
                for each in found
            )

        await self.until(
            f"the topic {topic}", lambda: protocol.create_topic(1, topic, assignment)
        )
        await self.until(f"the replicas of {topic}", is_in_sync)

    async def settle(self) -> None:
        """Waits until the brokers have stopped writing what the setup has caused, such as new journal files."""
        for _ in range(SETTLE_SECONDS):
            before = self._written_bytes()
            await asyncio.sleep(1)
            if self._written_bytes() - before < QUIET_BYTES_PER_SECOND:
                return

    def _written_bytes(self) -> int:
        files = (Path(f"/proc/{each.pid}/io") for each in self.running.values())
        return sum(
            int(file.read_text().partition("write_bytes:")[2].split()[0])
            for file in files
        )

    def administer(self, broker: int, words: str) -> None:
        bootstrap = f"--bootstrap={address(broker)}:{protocol.PORT}"
        subprocess.check_output([self.options.binary, *words.split(), bootstrap])

    def metrics(self, broker: int) -> dict[str, float]:
        """The metrics without labels, by their names without the prefix. All are 0 if the broker does not respond."""
        found: dict[str, float] = defaultdict(float)
        connection = http.client.HTTPConnection(address(broker), HTTP_PORT, timeout=5)
        with (
            contextlib.closing(connection),
            contextlib.suppress(OSError, http.client.HTTPException),
        ):
            connection.request("GET", "/metrics")
            for line in connection.getresponse().read().decode().splitlines():
                if line.startswith("tidelog_") and "{" not in line:
                    name, value = line.removeprefix("tidelog_").split()
                    found[name] = float(value)
        return found

    def traffic(self, host: int) -> tuple[int, int]:
        """The bytes that a host has received and sent, with the headers of TCP and IP."""
        table = subprocess.check_output(
            self.network.on(host, "cat", "/proc/net/dev"), text=True
        )
        fields = table.partition("wire:")[2].split()
        return int(fields[0]), int(fields[8])

    def memory_mib(self, broker: int) -> float:
        """The resident memory that no file backs."""
        self.check_running()
        status = Path(f"/proc/{self.running[broker].pid}/status").read_text()
        return int(status.partition("RssAnon:")[2].split()[0]) / 1024

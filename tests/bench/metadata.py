#!/usr/bin/env python3
"""Compares the metadata group of two Tidelog binaries: failover, topic creation, and idle CPU and memory.

    tests/bench/metadata.py OLD_BINARY NEW_BINARY
    tests/bench/metadata.py OLD_BINARY NEW_BINARY --temporary-queues    needs Go

Each run starts three brokers on 127.0.0.1. The binaries take turns, and the table shows the median and the range
of the runs. Linux only.
"""

import argparse
import os
import shutil
import socket
import statistics
import struct
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from measure import load

sys.path.append(str(Path(__file__).resolve().parents[1]))
import launcher.cluster
from launcher import waiting
from launcher.broker import Settings, consecutive

BROKERS = (1, 2, 3)
PEER_PORT_OFFSET, HTTP_PORT_OFFSET, AMQP_PORT_OFFSET = 10, 20, 30
METADATA, CREATE_TOPICS, DELETE_TOPICS, INCREMENTAL_ALTER_CONFIGS = 3, 19, 20, 44
TOPIC_RESOURCE = 2
LIMIT_SECONDS = 30
# Brokers switch to their cheapest heartbeats ten seconds after the last append.
SETTLE_SECONDS = 11
# Longer than a leader's lease.
QUIET_SECONDS = 0.7
TOPICS, QUIET_TOPICS, FAILOVERS = 40, 5, 5
MANY_TOPICS, CYCLES = 5000, 100
# Longer than the delays with which brokers batch their reactions to changes.
CYCLE_PAUSE_SECONDS = 0.1
QUEUE_CLIENTS, QUEUE_WARM_UP_SECONDS, QUEUE_SECONDS = (1, 12), 2, 6

wait_until = partial(
    waiting.until, seconds=LIMIT_SECONDS, interval=0.001, tolerate=(ConnectionError,)
)


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


class Response:
    """Reads the fields of a Kafka response in order."""

    def __init__(self, data: bytes) -> None:
        self.data = data

    def number(self, kind: str) -> int:
        size = struct.calcsize(kind)
        (value,) = struct.unpack(f">{kind}", self.data[:size])
        self.data = self.data[size:]
        return int(value)

    def skip_string(self) -> None:
        length = max(self.number("h"), 0)
        self.data = self.data[length:]


class Cluster(launcher.cluster.Cluster):
    """Three brokers of one binary."""

    def __init__(self, binary: Path, directory: Path, base_port: int) -> None:
        offsets = (PEER_PORT_OFFSET, HTTP_PORT_OFFSET)
        ports = consecutive(BROKERS, base_port + 1, offsets)
        super().__init__(binary, ports, {}, directory)
        self.base_port, self.has_amqp = base_port, False

    def address(self, broker: int, offset: int) -> str:
        return f"127.0.0.1:{self.base_port + offset + broker}"

    def own_settings(self, broker: int) -> Settings:
        amqp = {
            "amqp.listeners": self.address(broker, AMQP_PORT_OFFSET),
            "default.replication.factor": len(BROKERS),
        }
        return amqp if self.has_amqp else {}

    def request(self, broker: int, key: int, version: int, body: bytes) -> Response:
        """Returns the response after its correlation id and throttle time."""
        request = struct.pack(">hhi", key, version, 1) + string("bench") + body
        with socket.create_connection(
            ("127.0.0.1", self.base_port + broker), LIMIT_SECONDS
        ) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            with connection.makefile("rb") as stream:
                size = stream.read(4)
                if len(size) < 4:
                    raise ConnectionError(f"broker {broker} closed the connection")
                return Response(stream.read(int.from_bytes(size, "big"))[8:])

    def controller(self, broker: int) -> int | None:
        """The metadata leader as `broker` reports it, once it sees all brokers."""
        response = self.request(broker, METADATA, 4, struct.pack(">i?", 0, False))
        brokers = response.number("i")
        for _ in range(brokers):
            response.number("i")
            response.skip_string()
            response.number("i")
            response.skip_string()
        response.skip_string()
        controller = response.number("i")
        return controller if brokers == len(BROKERS) and controller in BROKERS else None

    def agreed_controller(self) -> int:
        seen: set[int | None] = set()

        def agree() -> bool:
            seen.clear()
            seen.update(self.controller(broker) for broker in BROKERS)
            return len(seen) == 1 and None not in seen

        wait_until("the brokers agree on a controller", agree)
        return seen.pop() or 0

    def create_topics(self, broker: int, *names: str) -> bool:
        """Each has one partition with three replicas. The response comes once they have leaders."""
        layout = struct.pack(">ihii", 1, len(BROKERS), 0, 0)
        body = (
            struct.pack(">i", len(names))
            + b"".join(string(name) + layout for name in names)
            + struct.pack(">i?", LIMIT_SECONDS * 1000, False)
        )
        response = self.request(broker, CREATE_TOPICS, 4, body)
        errors = []
        for _ in range(response.number("i")):
            response.skip_string()
            errors.append(response.number("h"))
            response.skip_string()
        return not any(errors)

    def delete_topic(self, broker: int, name: str) -> bool:
        timeout = struct.pack(">i", LIMIT_SECONDS * 1000)
        body = struct.pack(">i", 1) + string(name) + timeout
        response = self.request(broker, DELETE_TOPICS, 3, body)
        response.number("i")
        response.skip_string()
        return response.number("h") == 0

    def alter_topic(self, broker: int, name: str) -> bool:
        """A write that involves only the metadata group."""
        setting = string("retention.ms") + b"\0" + string(str(time.time_ns() // 1000))
        resource = (
            bytes([TOPIC_RESOURCE]) + string(name) + struct.pack(">i", 1) + setting
        )
        response = self.request(
            broker,
            INCREMENTAL_ALTER_CONFIGS,
            0,
            struct.pack(">i", 1) + resource + b"\0",
        )
        response.number("i")
        return response.number("h") == 0

    def cpu_seconds(self) -> float:
        # The clock id that clock_getcpuclockid(3) returns; /proc counts only in ticks of 10 ms.
        return sum(
            time.clock_gettime(~process.pid << 3 | 2)
            for process in self.processes.values()
        )

    def memory_mib(self, field: str) -> float:
        """A field of /proc/PID/status, of the broker where it is largest."""
        paths = (Path(f"/proc/{p.pid}/status") for p in self.processes.values())
        kib = (int(path.read_text().split(f"{field}:")[1].split()[0]) for path in paths)
        return max(kib) / 1024


def creation_ms(cluster: Cluster, name: str, number: int) -> float:
    began = time.perf_counter()
    if not cluster.create_topics(BROKERS[number % len(BROKERS)], f"{name}-{number}"):
        raise RuntimeError(f"topic {name}-{number} was not created")
    return (time.perf_counter() - began) * 1000


def failover_ms(cluster: Cluster, quiet_seconds: float) -> float:
    """From `kill -9` of the controller until a write through another broker succeeds."""
    controller = cluster.agreed_controller()
    survivor = next(broker for broker in BROKERS if broker != controller)
    wait_until("a write", lambda: cluster.alter_topic(survivor, "busy-0"))
    time.sleep(quiet_seconds)
    began = time.perf_counter()
    cluster.kill(controller)
    wait_until(
        "a write after the failover", lambda: cluster.alter_topic(survivor, "busy-0")
    )
    took = time.perf_counter() - began
    cluster.start(controller)
    wait_until(
        "a write through the restarted broker",
        lambda: cluster.alter_topic(controller, "busy-0"),
    )
    return took * 1000


def cycle_cpu_ms(cluster: Cluster, prefix: str) -> float:
    """The CPU time of all brokers to create and delete one topic, without their idle CPU time."""
    time.sleep(SETTLE_SECONDS)
    before = cluster.cpu_seconds()
    time.sleep(SETTLE_SECONDS)
    idle_share = (cluster.cpu_seconds() - before) / SETTLE_SECONDS
    before, began = cluster.cpu_seconds(), time.monotonic()
    for number in range(CYCLES):
        for change in (cluster.create_topics, cluster.delete_topic):
            if not change(BROKERS[number % len(BROKERS)], f"{prefix}.{number}"):
                raise RuntimeError(f"topic {prefix}.{number} was not changed")
            time.sleep(CYCLE_PAUSE_SECONDS)
    idle = idle_share * (time.monotonic() - began)
    return (cluster.cpu_seconds() - before - idle) / CYCLES * 1000


def measure_changes(cluster: Cluster) -> dict[str, float]:
    cluster.start(*BROKERS)
    cluster.agreed_controller()
    alone = cycle_cpu_ms(cluster, "first")
    for first in range(0, MANY_TOPICS, 500):
        names = (f"many-{number}" for number in range(first, first + 500))
        if not cluster.create_topics(BROKERS[0], *names):
            raise RuntimeError("the topics were not created")
    beside_many = cycle_cpu_ms(cluster, "second")
    return {
        "CPU to create and delete a topic, ms": alone,
        f"the same beside {MANY_TOPICS} topics, ms": beside_many,
    }


def measure_temporary_queues(cluster: Cluster) -> dict[str, float]:
    """Each client declares an exclusive queue, passes one message through it, and deletes it."""
    cluster.has_amqp = True
    cluster.start(*BROKERS)
    cluster.agreed_controller()
    addresses = (cluster.address(broker, AMQP_PORT_OFFSET) for broker in BROKERS)
    uris = ",".join(f"amqp://guest:guest@{address}" for address in addresses)
    figures = {}
    for clients in QUEUE_CLIENTS:
        load.run("temporary", uris, clients=clients, seconds=QUEUE_WARM_UP_SECONDS)
        result = load.run("temporary", uris, clients=clients, seconds=QUEUE_SECONDS)
        figures[f"temporary queues/s, connections: {clients}"] = result["per_second"]
    return figures


def measure(cluster: Cluster, idle_seconds: float) -> dict[str, float]:
    cluster.start(*BROKERS)
    cluster.agreed_controller()
    time.sleep(SETTLE_SECONDS)
    before = cluster.cpu_seconds()
    time.sleep(idle_seconds)
    figures = {
        "idle CPU of three brokers, % of a core": (cluster.cpu_seconds() - before)
        / idle_seconds
        * 100,
        "resident memory of an idle broker, MiB": cluster.memory_mib("VmRSS"),
        "of that anonymous memory, MiB": cluster.memory_mib("RssAnon"),
    }
    busy = [creation_ms(cluster, "busy", number) for number in range(TOPICS)]
    figures["topic creation, back to back, ms"] = statistics.median(busy)
    quiet = []
    for number in range(QUIET_TOPICS):
        time.sleep(QUIET_SECONDS)
        quiet.append(creation_ms(cluster, "quiet", number))
    figures["topic creation in an idle cluster, ms"] = statistics.median(quiet)
    idle = [failover_ms(cluster, QUIET_SECONDS) for _ in range(FAILOVERS)]
    figures["failover of an idle controller, ms"] = statistics.median(idle)
    figures["failover just after a write, ms"] = failover_ms(cluster, 0)
    return figures


def run(binary: Path, options: argparse.Namespace) -> dict[str, float]:
    with tempfile.TemporaryDirectory(dir=options.work) as directory:
        # How much of a binary is resident depends on how its file came into the page cache.
        copy = Path(shutil.copy(binary, directory))
        os.sync()
        cluster = Cluster(copy, Path(directory), options.base_port)
        try:
            if options.changes:
                return measure_changes(cluster)
            if options.temporary_queues:
                return measure_temporary_queues(cluster)
            return measure(cluster, options.idle_seconds)
        finally:
            cluster.close()


def cell(values: list[float]) -> str:
    return f"{statistics.median(values):.2f} [{min(values):.2f}-{max(values):.2f}]"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("old", type=Path, help="the binary to compare against")
    parser.add_argument("new", type=Path, help="the binary under test")
    parser.add_argument(
        "--runs", type=int, default=3, help="runs per binary (default: 3)"
    )
    parser.add_argument(
        "--changes",
        action="store_true",
        help="measure only the CPU time of a change, alone and beside many topics",
    )
    parser.add_argument(
        "--temporary-queues",
        action="store_true",
        help="measure only the rate of temporary AMQP queues, which change the metadata most often",
    )
    parser.add_argument(
        "--idle-seconds",
        type=float,
        default=8,
        help="how long idle CPU is sampled (default: 8)",
    )
    parser.add_argument(
        "--base-port",
        type=int,
        default=19700,
        help="the 33 ports after this one must be free",
    )
    parser.add_argument(
        "--work",
        type=Path,
        help="where the brokers keep their data (default: the temp directory)",
    )
    options = parser.parse_args()
    if options.temporary_queues:
        load.build()
    rounds = [
        (run(options.old, options), run(options.new, options))
        for _ in range(options.runs)
    ]
    print("| | old | new | new / old |\n|---|---|---|---|")
    for name in rounds[0][0]:
        old, new = (
            [pair[0][name] for pair in rounds],
            [pair[1][name] for pair in rounds],
        )
        print(
            f"| {name} | {cell(old)} | {cell(new)} | {statistics.median(new) / statistics.median(old):.2f} |"
        )


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures the start of a broker that stores much data.

    tests/bench/large_start.py OLD_BINARY NEW_BINARY      1 TB each
    tests/bench/large_start.py BINARY --gb 20 --samples 1      to try it

Each binary first writes tiny records, so that its checkpoint has the offsets of a large log. The script then replaces
the closed segments with sparse files of 1 GB. They have complete indexes, and real batches at their tails and where the
script fetches. With the default batch size, each binary needs 1.3 GB of disk space per TB.

The binaries take turns, and the table shows the median and the range of the samples. The files leave the page cache
before each start, but their inodes stay cached. Linux only.
"""

import argparse
import functools
import gzip
import os
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from measure import processes

sys.path.append(str(Path(__file__).resolve().parents[1]))
from launcher.broker import consecutive
from launcher.cluster import Cluster

PRODUCE, FETCH, CREATE_TOPICS = 0, 1, 19
PEER_PORT_OFFSET, HTTP_PORT_OFFSET = 1, 2
# UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE and NOT_LEADER_OR_FOLLOWER.
NO_LEADER_ERRORS = (3, 5, 6)
TOPIC = "large"
ONE_TOPIC = struct.pack(">ih", 1, len(TOPIC)) + TOPIC.encode()
SEGMENT_BYTES = 10**9
FETCH_BYTES = 1 << 20
# The load before `kill -9`, which the restart has to recover.
CRASH_BYTES = 8 << 20
INDEX_INTERVAL_BYTES = 4096
LIMIT_SECONDS = 300
NOW_MS = int(time.time() * 1000)
# Older than `segment.ms`, so that a current record begins a new segment.
OLD_MS = NOW_MS - 30 * 24 * 3600 * 1000


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def varint(number: int) -> bytes:
    rest, encoded = (number << 1) ^ (number >> 63), bytearray()
    while rest > 127:
        encoded.append(rest & 127 | 128)
        rest >>= 7
    return bytes([*encoded, rest])


@functools.cache
def crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = crc_of_byte((crc ^ byte) & 255) ^ crc >> 8
    return crc ^ 0xFFFFFFFF


@functools.cache
def batch(count: int, value_bytes: int, timestamp: int) -> bytes:
    """A batch at offset 0. It is compressed if it has several records."""
    rest = varint(-1) + varint(value_bytes) + bytes(value_bytes) + varint(0)
    bodies = (b"\0\0" + varint(delta) + rest for delta in range(count))
    records = b"".join(varint(len(body)) + body for body in bodies)
    is_gzip = count > 1
    body = struct.pack(">hiqq", is_gzip, count - 1, timestamp, timestamp)
    body += struct.pack(">qhii", -1, -1, -1, count)
    body += gzip.compress(records, 1) if is_gzip else records
    return struct.pack(">qiibI", 0, len(body) + 9, 0, 2, crc32c(body)) + body


class Layout:
    """The closed segments of each partition. A batch has one record, and an entry in both indexes."""

    def __init__(self, gb: int, partitions: int, value_bytes: int) -> None:
        self.partitions, self.value_bytes = min(partitions, gb), value_bytes
        self.segments = -(-gb // self.partitions)
        self.batch_bytes = len(batch(1, value_bytes, OLD_MS))
        self.batches = SEGMENT_BYTES // self.batch_bytes
        self.end_offset = self.segments * self.batches
        self.fetch_offset = self.batches // 2
        indexed = range(1, self.batches)
        self.indexes = {
            ".index": b"".join(
                struct.pack(">II", n, n * self.batch_bytes) for n in indexed
            ),
            ".timeindex": b"".join(struct.pack(">qI", OLD_MS + n, n) for n in indexed),
        }

    def replace_segments(self, directory: Path) -> None:
        if not (directory / f"{self.end_offset:020}.log").exists():
            raise RuntimeError(f"no segment of {directory} begins at {self.end_offset}")
        # The broker rejects a batch whose leader epoch differs from the one in its checkpoint.
        epoch = (directory / f"{0:020}.log").read_bytes()[12:16]
        for path in list(directory.iterdir()):
            if (
                path.suffix in (".log", *self.indexes)
                and int(path.stem) < self.end_offset
            ):
                path.unlink()
        margin = FETCH_BYTES // self.batch_bytes + 2
        fetched = range(self.fetch_offset - margin, self.fetch_offset + margin)
        for base in range(0, self.end_offset, self.batches):
            path = directory / f"{base:020}.log"
            with path.open("wb") as file:
                for number in (0, *(fetched if base == 0 else ()), self.batches - 1):
                    file.seek(number * self.batch_bytes)
                    data = batch(1, self.value_bytes, OLD_MS + number)
                    file.write(struct.pack(">q", base + number))
                    file.write(data[8:12] + epoch + data[16:])
            for suffix, entries in self.indexes.items():
                path.with_suffix(suffix).write_bytes(entries)


class Broker(Cluster):
    """One binary and its data directory."""

    own_session = True

    def __init__(self, binary: Path, directory: Path, port: int) -> None:
        ports = consecutive([1], port, (PEER_PORT_OFFSET, HTTP_PORT_OFFSET))
        super().__init__(binary, ports, {}, directory)
        self.directory, self.port = directory, port
        self.results: dict[str, list[float]] = defaultdict(list)
        directory.mkdir()

    @contextmanager
    def running(self, settings: dict[str, int]) -> Iterator[subprocess.Popen[bytes]]:
        """Yields once the broker is ready, and stops it cleanly unless it was killed."""
        self.settings = dict(settings)
        self.start(1)
        try:
            self.wait_ready(LIMIT_SECONDS, 0.005)
            yield self.processes[1]
        finally:
            processes.stop(self.processes.values())

    def request(self, key: int, body: bytes, error_at: int) -> bytes:
        """Sends version 4 until the partition has a leader. Returns the response after the topic's name."""
        request = struct.pack(">hhi", key, 4, 1) + string("bench") + body
        deadline = time.monotonic() + LIMIT_SECONDS
        while True:
            with socket.create_connection(
                ("127.0.0.1", self.port), LIMIT_SECONDS
            ) as connection:
                connection.sendall(struct.pack(">i", len(request)) + request)
                with connection.makefile("rb") as stream:
                    response = stream.read(int.from_bytes(stream.read(4), "big"))
            response = response.partition(string(TOPIC))[2]
            (error,) = struct.unpack_from(">h", response, error_at)
            if error == 0:
                return response
            if error not in NO_LEADER_ERRORS or time.monotonic() > deadline:
                raise RuntimeError(f"request {key} failed with error {error}")
            time.sleep(0.005)

    def create_topic(self, partitions: int) -> None:
        body = ONE_TOPIC + struct.pack(">ihii", partitions, 1, 0, 1)
        body += string("retention.ms") + string("-1")
        self.request(CREATE_TOPICS, body + struct.pack(">i?", 60_000, False), 0)

    def produce(self, partition: int, records: bytes) -> None:
        body = struct.pack(">hhi", -1, -1, 60_000) + ONE_TOPIC
        body += struct.pack(">iii", 1, partition, len(records)) + records
        self.request(PRODUCE, body, 8)

    def fetch(self, partition: int, offset: int, size: int) -> None:
        body = struct.pack(">iiiib", -1, 0, 1, size, 0) + ONE_TOPIC
        body += struct.pack(">iiqi", 1, partition, offset, size)
        # The records follow two offsets, an empty list of transactions and their length.
        if self.request(FETCH, body, 8)[34:42] != struct.pack(">q", offset):
            raise RuntimeError(f"the fetch did not return offset {offset}")


def fill(broker: Broker, layout: Layout) -> None:
    # The journal must not reference the segments that are replaced.
    with broker.running({"journal.reference.bytes": 0}):
        broker.create_topic(layout.partitions)
        for partition in range(layout.partitions):
            for _ in range(layout.segments):
                broker.produce(partition, batch(layout.batches, 0, OLD_MS))
            broker.produce(partition, batch(1, 0, NOW_MS))
    for partition in range(layout.partitions):
        (directory,) = broker.directory.rglob(f"{TOPIC}-{partition}")
        layout.replace_segments(directory)


def evict(directory: Path) -> None:
    for path in filter(Path.is_file, directory.rglob("*")):
        with path.open("rb") as file:
            os.fdatasync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def counter(pid: int, file: str, name: str) -> int:
    text = Path(f"/proc/{pid}/{file}").read_text()
    return int(text.split(f"{name}:")[1].split()[0])


def measure_start(broker: Broker, layout: Layout, label: str, crashes: bool) -> None:
    """Starts the broker and fetches. If it `crashes`, it then takes some load and is killed."""

    def record(name: str, value: float) -> None:
        broker.results[f"{label}: {name}"].append(value)

    evict(broker.directory)
    # The executable's pages must not count as reads of the start.
    broker.binary.read_bytes()
    began = time.perf_counter()
    with broker.running({}) as process:
        record("ready, ms", (time.perf_counter() - began) * 1000)
        for partition in range(layout.partitions):
            broker.fetch(partition, layout.end_offset, 1)
        record("all partitions serve, ms", (time.perf_counter() - began) * 1000)
        pid = process.pid
        record("read from the disk, MB", counter(pid, "io", "read_bytes") / 1e6)
        record("read by system calls, MB", counter(pid, "io", "rchar") / 1e6)
        record("anonymous memory, MiB", counter(pid, "status", "RssAnon") / 1024)
        record("peak resident memory, MiB", counter(pid, "status", "VmHWM") / 1024)
        for name in ("first fetch of 1 MiB, ms", "the same fetch again, ms"):
            began = time.perf_counter()
            broker.fetch(0, layout.fetch_offset, FETCH_BYTES)
            record(name, (time.perf_counter() - began) * 1000)
        if crashes:
            records = batch(1, layout.value_bytes, NOW_MS)
            for number in range(CRASH_BYTES // len(records)):
                broker.produce(number % layout.partitions, records)
            processes.kill([process])
    if "corrupt" in (log := broker.log(1).read_text()) or "rebuilding" in log:
        raise RuntimeError(f"the broker did not accept the segments:\n{log}")


def report(brokers: list[Broker], layout: Layout) -> None:
    print(
        f"{layout.partitions} partitions of {layout.segments} GB, batches of {layout.batch_bytes} bytes\n"
    )
    print("| |", " | ".join(str(broker.binary) for broker in brokers), "|")
    print("|---" * (len(brokers) + 1) + "|")
    for name in brokers[0].results:
        columns = (broker.results[name] for broker in brokers)
        cells = (
            f"{statistics.median(c):.1f} ({min(c):.1f} to {max(c):.1f})"
            for c in columns
        )
        print(f"| {name} |", " | ".join(cells), "|")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("binaries", nargs="+", type=Path)
    add("--gb", type=int, default=1000, help="rounded up to fill all partitions alike")
    add("--partitions", type=int, default=10)
    add("--batch-bytes", type=int, default=16384, help="without the headers")
    add("--samples", type=int, default=5)
    add("--read-mb-max", type=float, help="fail if a clean start reads more")
    add("--port", type=int, default=21000, help="the first of three ports")
    add("--dir", type=Path, help="where the temporary data goes; not a tmpfs")
    options = parser.parse_args()
    if min(options.gb, options.partitions, options.samples) < 1:
        parser.error("--gb, --partitions and --samples must be positive")
    if not INDEX_INTERVAL_BYTES <= options.batch_bytes <= 10**6:
        parser.error(f"--batch-bytes must be from {INDEX_INTERVAL_BYTES} to {10**6}")
    if any(processes.listens(options.port + n) for n in range(HTTP_PORT_OFFSET + 1)):
        parser.error("a port is in use; choose another --port")
    processes.end_on_signals()
    layout = Layout(options.gb, options.partitions, options.batch_bytes)
    with tempfile.TemporaryDirectory(prefix="tidelog-start-", dir=options.dir) as root:
        brokers = [
            Broker(binary.resolve(), Path(root, str(number)), options.port)
            for number, binary in enumerate(options.binaries)
        ]
        for broker in brokers:
            fill(broker, layout)
        for _ in range(options.samples):
            for broker in brokers:
                measure_start(broker, layout, "start", crashes=True)
                measure_start(broker, layout, "after kill -9", crashes=False)
    report(brokers, layout)
    read_mb = max(max(b.results["start: read from the disk, MB"]) for b in brokers)
    if options.read_mb_max is not None and read_mb > options.read_mb_max:
        raise SystemExit(f"a start has read {read_mb:.0f} MB")


if __name__ == "__main__":
    main()

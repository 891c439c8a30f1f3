"""A producer that sends one prepared batch again and again, and so leaves the processors to the brokers."""

import asyncio
import contextlib
import itertools
import os
import struct
import time
from collections import deque

import protocol
from network import address

PRODUCE, PRODUCE_VERSION = 0, 3
# A request that timed out would be sent again, and its batch stored twice.
TIMEOUT_MS = 600_000
RETRY_SECONDS = 0.1
IN_FLIGHT_BYTES = 32_000_000


def crc32c(data: bytes) -> int:
    table = list(range(256))
    for _ in range(8):
        table = [entry >> 1 ^ (0x82F63B78 if entry & 1 else 0) for entry in table]
    crc = 0xFFFFFFFF
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def varint(length: int) -> bytes:
    rest, encoded = length << 1, b""
    while rest > 0x7F:
        rest, encoded = rest >> 7, encoded + bytes([rest & 0x7F | 0x80])
    return encoded + bytes([rest])


def batch(value_bytes: int) -> bytes:
    """A batch of one record, without a key and with a random value."""
    record = b"\0\0\0\1" + varint(value_bytes) + os.urandom(value_bytes) + b"\0"
    now_ms = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, 0, now_ms, now_ms, -1, -1, -1, 1)
    checked += varint(len(record)) + record
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


class Connection(asyncio.Protocol):
    """Pipelines Produce requests for one partition each. A result says whether the batch was acknowledged."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        self.results: deque[asyncio.Future[bool]] = deque()
        self.received = b""

    def send(self, frame: bytes) -> asyncio.Future[bool]:
        self.results.append(asyncio.Future())
        self.transport.write(frame)
        return self.results[-1]

    def data_received(self, data: bytes) -> None:
        self.received += data
        while len(self.received) >= (
            end := 4 + int.from_bytes(self.received[:4], "big")
        ):
            # The offset, the append time and the throttle time follow the error code.
            self._complete(self.received[end - 22 : end - 20] == b"\0\0")
            self.received = self.received[end:]

    def connection_lost(self, _error: Exception | None) -> None:
        while self.results:
            self._complete(False)

    def _complete(self, is_acknowledged: bool) -> None:
        if not (result := self.results.popleft()).cancelled():
            result.set_result(is_acknowledged)


class Producer:
    """Writes to the partitions of a topic in turn, with acks=all. Broker 1 must stay up."""

    def __init__(self, topic: str, partitions: int, value_bytes: int) -> None:
        self.topic, self.partitions, self.batch = topic, partitions, batch(value_bytes)
        self.acknowledged_bytes = 0
        # When each record of `offer` was due, and when it was acknowledged.
        self.times: dict[float, float | None] = {}
        self.connections: dict[int, Connection] = {}
        self.leaders: dict[int, int] = {}
        self.refresh_at = 0.0

    async def fill(self, count: int) -> None:
        """Writes so many batches, as fast as the brokers accept them."""
        numbers = iter(range(count))

        async def work() -> None:
            for number in numbers:
                await self._send(number % self.partitions)

        workers = min(64, IN_FLIGHT_BYTES // len(self.batch))
        await asyncio.gather(*(work() for _ in range(workers)))

    async def offer(self, bytes_per_second: float) -> None:
        """Writes at a fixed rate until it is cancelled, however late the acknowledgements are."""

        async def send(partition: int, due: float) -> None:
            self.times[due] = None
            await self._send(partition)
            self.times[due] = time.monotonic()

        began = time.monotonic()
        async with asyncio.TaskGroup() as sends:
            for number in itertools.count():
                due = began + number * len(self.batch) / bytes_per_second
                await asyncio.sleep(due - time.monotonic())
                sends.create_task(send(number % self.partitions, due))

    def p99_ms(self, since: float) -> float:
        """Of the records that were due since then. A pending record counts with its wait so far."""
        now = time.monotonic()
        waits = sorted(
            (end or now) - due for due, end in self.times.items() if due >= since
        )
        return waits[len(waits) * 99 // 100] * 1000 if waits else 0

    async def _send(self, partition: int) -> None:
        head = struct.pack(
            ">hhihhhii", PRODUCE, PRODUCE_VERSION, 0, -1, -1, -1, TIMEOUT_MS, 1
        )
        head += protocol.text(self.topic) + protocol.numbers(
            1, partition, len(self.batch)
        )
        head = protocol.numbers(len(head) + len(self.batch)) + head
        while True:
            connection = self._connection(self.leaders.get(partition, -1))
            if connection and await connection.send(head + self.batch):
                self.acknowledged_bytes += len(self.batch)
                return
            if time.monotonic() < self.refresh_at:
                await asyncio.sleep(RETRY_SECONDS)
                continue
            self.refresh_at = float("inf")
            with contextlib.suppress(OSError):
                await self._refresh()
            self.refresh_at = time.monotonic() + RETRY_SECONDS

    def _connection(self, broker: int) -> Connection | None:
        found = self.connections.get(broker)
        return found if found and not found.transport.is_closing() else None

    async def _refresh(self) -> None:
        found = await asyncio.to_thread(protocol.metadata, 1, self.topic)
        self.leaders = {
            index: each.leader for (_, index), each in found.partitions.items()
        }
        connect = asyncio.get_running_loop().create_connection
        for leader in sorted(set(self.leaders.values()) - {-1}):
            if not self._connection(leader):
                transport, connection = await connect(
                    Connection, address(leader), protocol.PORT
                )
                connection.transport = transport
                self.connections[leader] = connection

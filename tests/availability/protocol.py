"""Kafka requests to one chosen broker. A client library would choose the broker itself."""

import io
import socket
import struct
from dataclasses import dataclass

from network import address

PORT = 19092
LIST_OFFSETS, METADATA, FIND_COORDINATOR, CREATE_TOPICS = 2, 3, 10, 19
TOPIC_ALREADY_EXISTS = 36


@dataclass
class Partition:
    leader: int
    replicas: list[int]
    in_sync: list[int]


@dataclass
class Metadata:
    controller: int
    partitions: dict[tuple[str, int], Partition]


class Response(io.BytesIO):
    def number(self, size: int = 4) -> int:
        return int.from_bytes(self.read(size), "big", signed=True)

    def text(self) -> str:
        return self.read(max(self.number(2), 0)).decode()

    def numbers(self) -> list[int]:
        return [self.number() for _ in range(self.number())]


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


def numbers(*values: int) -> bytes:
    return struct.pack(f">{len(values)}i", *values)


def call(broker: int, api: int, version: int, body: bytes) -> Response:
    """Returns the response after its correlation id and throttle time."""
    request = struct.pack(">hhi", api, version, 0) + text("availability") + body
    with socket.create_connection((address(broker), PORT), timeout=10) as connection:
        connection.sendall(numbers(len(request)) + request)
        with connection.makefile("rb") as stream:
            frame = stream.read(int.from_bytes(stream.read(4), "big"))
    if not frame:
        raise ConnectionError(f"broker {broker} closed the connection")
    return Response(frame[8:])


def metadata(broker: int, only_topic: str | None = None) -> Metadata:
    topics = numbers(1) + text(only_topic) if only_topic else numbers(-1)
    response = call(broker, METADATA, 4, topics + b"\0")
    for _ in range(response.number()):
        _broker = response.number(), response.text(), response.number(), response.text()
    _cluster_id = response.text()
    found = Metadata(response.number(), {})
    for _ in range(response.number()):
        _error, topic, _is_internal = (
            response.number(2),
            response.text(),
            response.number(1),
        )
        for _ in range(response.number()):
            _error, index = response.number(2), response.number()
            found.partitions[topic, index] = Partition(
                response.number(), response.numbers(), response.numbers()
            )
    return found


def end_offset(leader: int, topic: str, index: int) -> int:
    """-1 after an error."""
    partition = text(topic) + struct.pack(">iiq", 1, index, -1)
    response = call(leader, LIST_OFFSETS, 2, struct.pack(">ibi", -1, 0, 1) + partition)
    response.seek(-8, io.SEEK_END)
    return response.number(8)


def coordinator(broker: int, key: str, is_transaction: bool) -> int:
    """-1 if there is none."""
    response = call(broker, FIND_COORDINATOR, 1, text(key) + bytes([is_transaction]))
    _error = response.number(2), response.text()
    return response.number()


def create_topic(broker: int, topic: str, assignment: list[list[int]]) -> bool:
    body = numbers(1) + text(topic) + struct.pack(">ihi", -1, -1, len(assignment))
    for index, replicas in enumerate(assignment):
        body += numbers(index, len(replicas), *replicas)
    response = call(broker, CREATE_TOPICS, 2, body + numbers(0, 5000) + b"\0")
    _topic = response.number(), response.text()
    return response.number(2) in (0, TOPIC_ALREADY_EXISTS)

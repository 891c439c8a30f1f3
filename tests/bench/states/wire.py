"""Minimal clients of the broker's protocols, which cost far less than the broker does."""

import http.client
import json
import socket
import struct
import sys
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2]))
from launcher import waiting

HOST = "127.0.0.1"
TIMEOUT_SECONDS = 120


class Refused(Exception):
    """The broker has returned an error, or an unexpected result."""


def expect(condition: object, found: object) -> None:
    if not condition:
        raise Refused(repr(found)[:300])


retry = partial(
    waiting.retry,
    seconds=TIMEOUT_SECONDS,
    interval=0.05,
    tolerate=(Refused, ConnectionError),
)


def chunks(numbers: range, size: int) -> Iterator[range]:
    return (numbers[start : start + size] for start in range(0, len(numbers), size))


def varint(value: int) -> bytes:
    if value < 128:
        return bytes([value])
    return bytes([value & 127 | 128]) + varint(value >> 7)


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


class Connection:
    """Closes its socket when the last reference is dropped."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection((HOST, port), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")

    def read(self, count: int) -> bytes:
        data = self.input.read(count)
        if len(data) < count:
            raise ConnectionError("the broker has closed the connection")
        return data


class Redis(Connection):
    def pipeline(self, commands: Iterable[str]) -> list[Any]:
        requests = [
            f"*{len(words)}\r\n" + "".join(f"${len(w)}\r\n{w}\r\n" for w in words)
            for words in map(str.split, commands)
        ]
        self.socket.sendall("".join(requests).encode())
        return [self.receive() for _ in requests]

    def call(self, command: str) -> Any:
        return self.pipeline([command])[0]

    def receive(self) -> Any:
        kind, line = self.read(1), self.input.readline().strip()
        expect(kind != b"-", line)
        if kind == b"*":
            return [self.receive() for _ in range(int(line))]
        if kind == b"$" and int(line) >= 0:
            return self.read(int(line) + 2)[:-2]
        return int(line) if kind == b":" else line


class Mqtt(Connection):
    CONNECT, CONNACK, PUBLISH, PUBACK, SUBSCRIBE, SUBACK = 1, 2, 3, 4, 8, 9
    UNSUBSCRIBE, UNSUBACK = 10, 11

    def __init__(self, port: int, client: str, is_clean: bool = True) -> None:
        """Sends CONNECT, without waiting for the response."""
        super().__init__(port)
        header = string("MQTT") + bytes([4, 2 * is_clean, 0, 0])
        self.send(self.CONNECT, 0, header + string(client))

    def send(self, kind: int, flags: int, body: bytes) -> None:
        self.socket.sendall(bytes([kind << 4 | flags]) + varint(len(body)) + body)

    def receive(self, kind: int) -> bytes:
        """Skips the packets of other kinds."""
        while True:
            found, length = self.read(1)[0] >> 4, 0
            for shift in range(0, 28, 7):
                byte = self.read(1)[0]
                length |= (byte & 127) << shift
                if byte < 128:
                    break
            body = self.read(length)
            if found in (self.CONNACK, self.SUBACK):
                expect(body[-1] <= (found == self.SUBACK), (found, body))
            if found == kind:
                return body

    def subscribe(self, pattern: str, qos: int) -> None:
        self.send(self.SUBSCRIBE, 2, b"\0\1" + string(pattern) + bytes([qos]))

    def publish(self, names: list[str], retain: bool) -> None:
        for number, name in enumerate(names, 1):
            body = string(name) + struct.pack(">H", number) + b"value"
            self.send(self.PUBLISH, 2 | retain, body)
        for _ in names:
            self.receive(self.PUBACK)


class Stomp(Connection):
    def __init__(self, port: int) -> None:
        super().__init__(port)
        self.socket.sendall(b"CONNECT\naccept-version:1.2\nhost:/\n\n\0")
        self.receive()

    def pipeline(self, frames: Iterable[str]) -> None:
        """Each frame is a command and its headers, separated by spaces."""
        texts = [frame.replace(" ", "\n") + "\nreceipt:r\n\n\0" for frame in frames]
        self.socket.sendall("".join(texts).encode())
        for _ in texts:
            self.receive()

    def receive(self) -> None:
        frame = b"".join(iter(lambda: self.read(1), b"\0"))
        expect(not frame.lstrip().startswith(b"ERROR"), frame)


def call_http(port: int, method: str, path: str, body: object = None) -> bytes:
    headers = {"Content-Type": "application/json"}
    if path.startswith("/api/"):
        # The management API needs credentials, here guest:guest, even without authentication.
        headers["Authorization"] = "Basic Z3Vlc3Q6Z3Vlc3Q="
    connection = http.client.HTTPConnection(HOST, port, timeout=TIMEOUT_SECONDS)
    try:
        connection.request(
            method, path, None if body is None else json.dumps(body), headers
        )
        response = connection.getresponse()
        data = response.read()
    finally:
        connection.close()
    expect(response.status < 300, (path, response.status, data))
    return data

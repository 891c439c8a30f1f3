"""Checks that a broker drops vanished AMQP clients without heartbeats, and keeps one that only does not read."""

import argparse
import signal
import socket
import struct
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from brokers import Cluster, Product
from network import Network, address

sys.path.append(str(Path(__file__).resolve().parents[1]))
from launcher.waiting import retry

REPO = Path(__file__).resolve().parents[2]
BROKER, CLIENTS, PORT = 1, 2, 15672
# docs/reference/limits.md promises 80 s. The live client must stay for all of this time.
LIMIT_SECONDS = 100
METHOD, HEADER, BODY = 1, 2, 3
CONNECTION, CHANNEL, QUEUE, BASIC = 10, 20, 50, 60
PASSIVE, EXCLUSIVE = 1, 4
NOT_FOUND, RESOURCE_LOCKED = 404, 405
RESERVED, EMPTY_TABLE = bytes(2), bytes(4)


def short(text: str) -> bytes:
    return bytes([len(text)]) + text.encode()


class Client:
    """An AMQP 0-9-1 connection with one channel, which reads only while it awaits a response."""

    def __init__(self, stack: ExitStack) -> None:
        self.socket = stack.enter_context(socket.socket())
        # One message fills the window.
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        self.socket.settimeout(30)
        self.socket.connect((address(BROKER), PORT))
        self.input = stack.enter_context(self.socket.makefile("rb"))
        self.socket.sendall(b"AMQP\0\0\x09\x01")
        self._receive()
        credentials = b"\0\0\0" + short("\0guest\0guest")
        start_ok = EMPTY_TABLE + short("PLAIN") + credentials + short("en_US")
        tune = self._call(CONNECTION, 11, start_ok)
        # Accepts the broker's limits, with a heartbeat interval of 0.
        self._send(CONNECTION, 31, tune[4:10] + bytes(2))
        self._call(CONNECTION, 40, short("/") + RESERVED)
        self._call(CHANNEL, 10, short(""))

    def declare(self, queue: str, flags: int) -> int | None:
        """Returns the error code if the broker closes the channel."""
        response = self._call(
            QUEUE, 10, RESERVED + short(queue) + bytes([flags]) + EMPTY_TABLE
        )
        class_id, _, code = struct.unpack_from(">HHH", response)
        return None if class_id == QUEUE else int(code)

    def consume(self, queue: str) -> None:
        self._call(BASIC, 20, RESERVED + short(queue) + short("") + b"\0" + EMPTY_TABLE)

    def publish(self, queue: str, size: int) -> None:
        self._send(BASIC, 40, RESERVED + short("") + short(queue) + b"\0")
        self._frame(HEADER, 1, struct.pack(">HHQH", BASIC, 0, size, 0))
        self._frame(BODY, 1, bytes(size))

    def _call(self, class_id: int, method: int, arguments: bytes) -> bytes:
        self._send(class_id, method, arguments)
        return self._receive()

    def _send(self, class_id: int, method: int, arguments: bytes) -> None:
        channel = 0 if class_id == CONNECTION else 1
        self._frame(METHOD, channel, struct.pack(">HH", class_id, method) + arguments)

    def _frame(self, kind: int, channel: int, payload: bytes) -> None:
        self.socket.sendall(
            struct.pack(">BHI", kind, channel, len(payload)) + payload + b"\xce"
        )

    def _receive(self) -> bytes:
        head = self.input.read(7)
        if not head:
            raise ConnectionError("the broker has closed the connection")
        return self.input.read(int.from_bytes(head[3:], "big") + 1)[:-1]


def is_deleted(queue: str) -> bool:
    with ExitStack() as stack:
        code = Client(stack).declare(queue, PASSIVE)
    assert code in (NOT_FOUND, RESOURCE_LOCKED), f"{queue}: {code}"
    return code == NOT_FOUND


def check(stack: ExitStack, network: Network) -> None:
    publisher = retry(lambda: Client(stack), 60, 0.5, (ConnectionError,))
    vanishing = {"vanished-idle", "vanished-with-data"}
    owners = {queue: Client(stack) for queue in vanishing | {"not-reading"}}
    for queue, owner in owners.items():
        error = owner.declare(queue, EXCLUSIVE)
        assert error is None, f"{queue}: {error}"
        owner.consume(queue)
    # Unacknowledged data suspends TCP's keepalive, on which the idle connection must rely.
    sockets = network.on(BROKER, "ss", "-tinH", "dst", address(CLIENTS))
    while b"unacked:" in subprocess.check_output(sockets):
        time.sleep(0.05)
    for queue in vanishing:
        network.forget(CLIENTS, owners[queue].socket.getsockname()[1])
    began = time.monotonic()
    publisher.publish("vanished-with-data", 1_000)
    publisher.publish("not-reading", 100_000)
    deleted: set[str] = set()
    while (seconds := time.monotonic() - began) < LIMIT_SECONDS:
        for queue in filter(is_deleted, owners.keys() - deleted):
            print(f"the queue {queue} was deleted after {seconds:.0f} s", flush=True)
            deleted.add(queue)
        time.sleep(2)
    if deleted != vanishing:
        sys.exit(
            f"FAILED: the broker has deleted {sorted(deleted)} instead of {sorted(vanishing)}"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument(
        "--logs", type=Path, default=REPO / "target/availability/vanished-clients"
    )
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    options.logs.mkdir(parents=True, exist_ok=True)
    wire = options.logs.resolve() / "wire"
    subprocess.run(
        ["cc", "-O2", "-o", wire, REPO / "jepsen/src/run/liveness/wire.c"], check=True
    )
    with ExitStack() as stack:
        network = Network(stack, wire, CLIENTS)
        settings = {
            "amqp.listeners": f"{address(BROKER)}:{PORT}",
            "min.insync.replicas": "1",
        }
        product = Product(options.binary.resolve(), is_kafka=False)
        Cluster(stack, network, options.logs).start(product, settings)
        check(stack, network)


if __name__ == "__main__":
    main()

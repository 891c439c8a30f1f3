"""A connection with one channel, on pika's codec.

pika's own channels send frames that a script does not contain: they cancel their consumers before they close, and
reject deliveries that arrive during a cancellation.
"""

import socket
from dataclasses import dataclass
from typing import Any

from pika import frame, spec

from ..framework.servers import HOST

CHANNEL = 1
TIMEOUT_SECONDS = 60
CAPABILITIES = {
    "authentication_failure_close": True,
    "basic.nack": True,
    "consumer_cancel_notify": True,
}
WITH_CONTENT = (spec.Basic.Deliver, spec.Basic.GetOk, spec.Basic.Return)
UNSOLICITED = (spec.Basic.Deliver, spec.Basic.Return, spec.Basic.Cancel)
CONFIRMS = (spec.Basic.Ack, spec.Basic.Nack)


class Closed(Exception):
    """The broker has closed the channel or the connection. The text says which, and has the reply code."""


@dataclass(frozen=True)
class Received:
    method: Any
    properties: Any = None
    body: bytes = b""


class Connection:
    def __init__(self, port: int, login: str = "guest:guest", vhost: str = "/") -> None:
        self._socket = socket.create_connection((HOST, port), TIMEOUT_SECONDS)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = self._socket.makefile("rb")
        self.is_open = True
        self.has_channel = False
        # Deliveries, returns, cancellations and confirms that the owner has not taken yet.
        self.events: list[Received] = []
        self._socket.sendall(frame.ProtocolHeader().marshal())
        self._receive()
        properties = {"capabilities": CAPABILITIES}
        response = "\0" + login.replace(":", "\0", 1)
        start = spec.Connection.StartOk(properties, "PLAIN", response)
        tune = self.call(start, channel=0).method
        self.send(spec.Connection.TuneOk(tune.channel_max, tune.frame_max), channel=0)
        self.call(spec.Connection.Open(vhost), channel=0)

    def open_channel(self) -> None:
        self.call(spec.Channel.Open())
        self.has_channel = True

    def close_channel(self) -> None:
        self.call(spec.Channel.Close(200, "", 0, 0))
        self.has_channel = False

    def close(self) -> None:
        self.call(spec.Connection.Close(200, "", 0, 0), channel=0)
        self.drop()

    def drop(self) -> None:
        """Closes the socket, as when the client's process ends."""
        self.is_open = self.has_channel = False
        self._reader.close()
        self._socket.close()

    def send(self, method: Any, channel: int = CHANNEL) -> None:
        self._socket.sendall(frame.Method(channel, method).marshal())

    def publish(self, method: Any, properties: Any, bodies: list[bytes]) -> None:
        frames = []
        for body in bodies:
            frames.append(frame.Method(CHANNEL, method))
            frames.append(frame.Header(CHANNEL, len(body), properties))
            frames.append(frame.Body(CHANNEL, body))
        self._socket.sendall(b"".join(each.marshal() for each in frames))

    def call(self, method: Any, channel: int = CHANNEL) -> Received:
        self.send(method, channel)
        while not (response := self.read()):
            pass
        return response

    def read(self) -> Received | None:
        """Waits for one method, and returns it unless it is an event. Raises Closed."""
        received = self._receive()
        method = received.method
        if isinstance(method, spec.Channel.Close):
            self.send(spec.Channel.CloseOk())
            self.has_channel = False
            raise Closed(f"channel error {method.reply_code}")
        if isinstance(method, spec.Connection.Close):
            self.send(spec.Connection.CloseOk(), channel=0)
            self.drop()
            raise Closed(f"connection error {method.reply_code}")
        if isinstance(method, UNSOLICITED + CONFIRMS):
            self.events.append(received)
            return None
        return received

    def _receive(self) -> Received:
        method = self._frame().method
        if not isinstance(method, WITH_CONTENT):
            return Received(method)
        header, body = self._frame(), b""
        while len(body) < header.body_size:
            body += self._frame().fragment
        return Received(method, header.properties, body)

    def _frame(self) -> Any:
        start = self._reader.read(spec.FRAME_HEADER_SIZE)
        if len(start) < spec.FRAME_HEADER_SIZE:
            raise ConnectionError("the broker has closed the socket")
        rest = self._reader.read(int.from_bytes(start[3:]) + spec.FRAME_END_SIZE)
        return frame.decode_frame(start + rest)[1]

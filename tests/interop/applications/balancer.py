"""One address for three brokers, because the clients of SQS and Pub/Sub know only one endpoint."""

import contextlib
import socket
import socketserver
import threading
from collections.abc import Iterator

from harness import Broker


def copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


class Balancer(socketserver.ThreadingTCPServer):
    """Passes each connection to the first of `brokers` that accepts it."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, brokers: list[Broker], endpoint: str, port: int = 0) -> None:
        super().__init__(("127.0.0.1", port), socketserver.BaseRequestHandler)
        self.brokers, self.endpoint = brokers, endpoint
        self.address = f"127.0.0.1:{self.server_address[1]}"

    def finish_request(self, request: object, client_address: object) -> None:
        assert isinstance(request, socket.socket)
        for broker in self.brokers:
            address = ("127.0.0.1", broker.port(self.endpoint))
            with (
                contextlib.suppress(ConnectionError),
                socket.create_connection(address) as server,
            ):
                for each in request, server:
                    each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(
                    target=copy, args=(request, server), daemon=True
                ).start()
                copy(server, request)
                return


@contextlib.contextmanager
def balanced(brokers: list[Broker], endpoint: str, port: int = 0) -> Iterator[Balancer]:
    with Balancer(brokers, endpoint, port) as balancer:
        threading.Thread(target=balancer.serve_forever, daemon=True).start()
        try:
            yield balancer
        finally:
            balancer.shutdown()

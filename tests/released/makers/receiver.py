"""An HTTP server on loopback that accepts the broker's pushes."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from .context import HOST


class Receiver:
    def __init__(self) -> None:
        bodies: dict[str, list[bytes]] = {}

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                bodies.setdefault(self.path, []).append(body)
                self.send_response(200)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        server = ThreadingHTTPServer((HOST, 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        # The bodies of the requests, by path.
        self.bodies = bodies
        self.address = f"{HOST}:{server.server_port}"

    def url(self, path: str) -> str:
        return f"http://{self.address}{path}"

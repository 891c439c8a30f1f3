"""Tidelog's management API. The drivers use it to set up and to wait, and never give its responses to a model."""

import base64
import contextlib
import http.client
import json
from typing import Any
from urllib.parse import quote

from ..framework.servers import HOST, Broker

TIMEOUT_SECONDS = 60
HEADERS = {
    "Authorization": "Basic " + base64.b64encode(b"guest:guest").decode(),
    "Content-Type": "application/json",
}
# A listener without SASL accepts any signature.
SIGNATURE = {"Authorization": "SharedAccessSignature sr=any&sig=any&se=0&skn=any"}


class Management:
    """Needs the front end `amqp`."""

    def __init__(self, broker: Broker, namespace: str) -> None:
        self.port = broker.port("amqp-management")
        self.service_bus_port = broker.port("amqp")
        self.namespace = quote(namespace, safe="")

    def wake(self, queue: str) -> int:
        """Makes a queue read the clock, which it otherwise does only every few seconds. This does not count as use.

        Returns the number of its messages that are ready or leased, which is 0 if the queue does not exist.
        """
        described = self._request("GET", f"queues/{self.namespace}/{queue}") or {}
        names = "messages_ready", "messages_unacknowledged"
        return sum(described.get(name, 0) for name in names)

    def import_definitions(self, definitions: object) -> None:
        report = self._request("POST", f"definitions/{self.namespace}", definitions)
        if report["skipped"]:
            raise RuntimeError(f"the import has skipped {report['skipped']}")

    def delete_entity(self, path: str) -> None:
        """Deletes a queue or a topic of Service Bus, which only its own administration API may do."""
        connection = http.client.HTTPConnection(
            HOST, self.service_bus_port, TIMEOUT_SECONDS
        )
        with contextlib.closing(connection):
            connection.request(
                "DELETE", f"/{path}?api-version=2021-05", None, SIGNATURE
            )
            response = connection.getresponse()
            if response.status != http.client.OK:
                raise RuntimeError(
                    f"DELETE {path}: {response.status} {response.read()!r}"
                )

    def _request(self, method: str, path: str, body: object = None) -> Any:
        connection = http.client.HTTPConnection(HOST, self.port, TIMEOUT_SECONDS)
        try:
            encoded = None if body is None else json.dumps(body)
            connection.request(method, f"/api/{path}", encoded, HEADERS)
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        if response.status == http.client.NOT_FOUND:
            return None
        if response.status >= http.client.BAD_REQUEST:
            raise RuntimeError(f"{method} {path}: {response.status} {content!r}")
        return json.loads(content) if content else None

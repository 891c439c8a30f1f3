"""The catalog, through RabbitMQ's management API."""

import json

from .kind import Kind, ListedKind
from .wire import call_http, chunks, expect


class CatalogKind(ListedKind):
    # The name in definitions and in paths.
    collection: str

    def settings(self) -> dict[str, object]:
        return {"amqp.management.listeners": self.broker.extra_address}

    def call(self, method: str, path: str, body: object = None) -> bytes:
        return call_http(self.broker.extra_port, method, f"/api/{path}", body)

    def fields(self, name: str) -> dict[str, object]:
        return {}

    def add(self, numbers: range) -> None:
        for chunk in chunks(numbers, 2000):
            entries = [
                {"name": f"n{n}", "vhost": "/"} | self.fields(f"n{n}") for n in chunk
            ]
            self.call("POST", "definitions", {self.collection: entries})

    def add_one(self) -> None:
        name = f"n{self.unused()}"
        self.call("PUT", f"{self.collection}/%2F/{name}", self.fields(name))

    def list_all(self) -> None:
        count = len(json.loads(self.call("GET", self.collection)))
        expect(count >= self.size, f"only {count} {self.collection}")


class Namespaces(CatalogKind):
    name, collection, usual_size = "namespaces", "vhosts", 200

    def add_one(self) -> None:
        self.call("PUT", f"vhosts/n{self.unused()}", {})


class Exchanges(CatalogKind):
    name, collection, usual_size = "exchanges", "exchanges", 1000

    def fields(self, name: str) -> dict[str, object]:
        return {"type": "direct", "durable": True}


class Queues(CatalogKind):
    name, collection, usual_size = "queues", "queues", 200

    def fields(self, name: str) -> dict[str, object]:
        return {"durable": True}


class Bindings(CatalogKind):
    name, collection, usual_size = "bindings", "bindings", 2000

    def prepare(self) -> None:
        self.call("PUT", "queues/%2F/bound", {"durable": True})

    def fields(self, name: str) -> dict[str, object]:
        return {
            "source": "amq.topic",
            "destination": "bound",
            "destination_type": "queue",
            "routing_key": f"{name}.*",
        }

    def add_one(self) -> None:
        self.call(
            "POST",
            "bindings/%2F/e/amq.topic/q/bound",
            {"routing_key": f"n{self.unused()}.*"},
        )


class Policies(CatalogKind):
    name, collection, usual_size = "policies", "policies", 50

    def fields(self, name: str) -> dict[str, object]:
        return {
            "pattern": f"^{name}$",
            "apply-to": "queues",
            "definition": {"max-length": 10},
        }

    def add_one(self) -> None:
        # Further policies would distort so small a size.
        super().add_one()
        self.call("DELETE", f"policies/%2F/n{self.last_unused}")


KINDS: list[type[Kind]] = [Namespaces, Exchanges, Queues, Bindings, Policies]

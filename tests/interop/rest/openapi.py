"""openapi.py BINARY [REPOSITORY]: checks docs/reference/openapi.yaml against the sources and a running broker."""

import json
import queue
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import yaml
from brokers import TIMEOUT_SECONDS, until
from described_client import Client, Description, basic
from openapi_spec_validator import OpenAPIV31SpecValidator
from report import check, expect, failures
from routes import own_routes, without_names
from temporary import cluster
from tidelog import Node

REPOSITORY = Path(__file__).resolve().parents[3]
METRICS_PASSWORD = "for-metrics"
JSON = {"Accept": "application/json"}

validation_urls: queue.Queue[str] = queue.Queue()


class Receiver(BaseHTTPRequestHandler):
    """Fails deliveries to `/failing`, accepts all others, and consents only through the validation URL."""

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["aeg-event-type"] == "SubscriptionValidation":
            validation_urls.put(json.loads(body)[0]["data"]["validationUrl"])
        self.send_response(500 if self.path == "/failing" else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Broker:
    def __init__(self, binary: str, node: Node) -> None:
        self.binary, self.bootstrap, self.endpoints = binary, node.kafka, node.endpoints

    def tidelog(self, *words: str, text: bytes = b"") -> None:
        command = [self.binary, *words, "--bootstrap", self.bootstrap]
        subprocess.run(
            command,
            input=text,
            stdout=subprocess.DEVNULL,
            timeout=TIMEOUT_SECONDS,
            check=True,
        )


def compare_routes(description: Description, repository: Path) -> None:
    declared = own_routes(repository)
    described = {
        without_names(str(operation)) for operation in description.operations.values()
    }
    problems = [
        f"{route} in {declared[route]} is neither in openapi.yaml nor in routes.toml"
        for route in sorted(declared.keys() - described)
    ]
    problems += [
        f"{route} is described, but no source declares it"
        for route in sorted(described - declared.keys())
    ]
    assert not problems, "; ".join(problems)


def monitoring(client: Client) -> None:
    client.call("getLiveness")
    client.call("getReadiness")
    client.call("getReadiness", headers=JSON)
    client.call("getMetrics", headers=basic("metrics", METRICS_PASSWORD))
    client.call("getMetrics", 401)


def next_of(events: Iterator[tuple[str, Any]], wanted: str) -> Any:
    return next(data for event_type, data in events if event_type == wanted)


def event_streams(client: Client, broker: Broker) -> None:
    token = client.call("createStreamToken", topic="orders")["token"]
    query = {"from": "earliest", "partition": 0, "token": token}
    with client.follow("followTopic", topic="orders", query=query) as events:
        records = [next_of(events, "message") for _ in range(4)]
    expect(
        [record["value_encoding"] for record in records],
        ["json", "text", "base64", "text"],
    )
    expect(records[-1]["truncated"], True)
    with client.follow(
        "followTopic", topic="orders", query={"last_event_id": "0:99", "key": "ann"}
    ) as events:
        expect(next_of(events, "lag")["to"], 0)
    with client.follow(
        "followTopic", topic="orders", headers=basic("ann", "first")
    ) as events:
        broker.tidelog("user", "remove", "ann")
        broker.tidelog("produce", "orders", text=b"wakes the stream\n")
        expect(next_of(events, "failure")["error_code"], 40101)
    client.call("followTopic", 400, topic="orders", query={"from": "sometime"})
    client.call("followTopic", 403, topic="orders", query={"token": "expired"})
    client.call("followTopic", 404, topic="missing")


def webhooks(client: Client, receiver: str) -> None:
    created = {
        "name": "billing",
        "topic": "orders",
        "url": f"{receiver}/failing",
        "from": "earliest",
    }
    client.call("checkWebhook", 204, name="billing", body={"url": created["url"]})
    secret = client.call("createWebhook", 201, body=created)["secret"]
    until(
        "a failed delivery",
        lambda: (
            client.call("describeWebhook", name="billing")["last_failure"] is not None
        ),
    )
    expect(client.call("testWebhook", name="billing")["delivered"], False)
    settings = {
        "url": f"{receiver}/working",
        "format": "cloudevents",
        "handshake": False,
        "order": "key",
        "on_failure": "wait",
        "max_attempts": 3,
        "retry_delays_ms": [10],
        "batch_size": 10,
        "rate": 100,
        "event_types": ["order"],
        "subject_prefix": "a",
        "subject_suffix": "n",
    }
    client.call("alterWebhook", name="billing", body=settings)
    client.call(
        "alterWebhook",
        name="billing",
        body={name: None for name in settings if name != "url"},
    )
    expect(client.call("testWebhook", name="billing")["delivered"], True)
    expect(client.call("pauseWebhook", name="billing")["state"], "paused")
    expect(client.call("resumeWebhook", name="billing")["state"], "active")
    client.call("rotateWebhookSecret", name="billing")
    client.call(
        "rotateWebhookSecret", name="billing", body={"secret": secret, "overlap_ms": 0}
    )
    expect(len(client.call("listWebhooks")), 1)

    client.call("createWebhook", 400, body=b"{")
    client.call(
        "createWebhook", 404, body={**created, "name": "other", "topic": "missing"}
    )
    client.call("createWebhook", 409, body=created)
    client.call("alterWebhook", 422, name="billing", body={"colour": "red"})
    client.call("rotateWebhookSecret", 422, name="billing", body={"secret": "short"})
    client.call("deleteWebhook", 204, name="billing")
    client.call("describeWebhook", 404, name="billing")


def validation_url(client: Client, receiver: str) -> None:
    created = {
        "name": "grid",
        "topic": "orders",
        "url": f"{receiver}/working",
        "format": "eventgrid",
    }
    expect(client.call("createWebhook", 201, body=created)["state"], "unvalidated")
    client.call("testWebhook", 409, name="grid")
    query = dict(
        parse_qsl(urlsplit(validation_urls.get(timeout=TIMEOUT_SECONDS)).query)
    )
    client.call("validateWebhook", name="grid", query=query)
    client.call("validateWebhook", 404, name="grid", query=query)


def refusals(client: Client) -> None:
    """Every operation that takes a user's password must refuse a wrong one, and a foreign origin."""
    default: list[object] = client.description.document["security"]
    for operation_id, operation in client.description.operations.items():
        if {"password": []} in operation.definition.get("security", default):
            names: dict[str, Any] = {"topic": "orders", "name": "billing"}
            client.call(operation_id, 401, headers=basic("bob", "wrong"), **names)
            if operation.method != "GET":
                client.call(
                    operation_id,
                    403,
                    headers={"Origin": "http://other.example"},
                    **names,
                )


def check_responses(client: Client, broker: Broker, receiver: str) -> None:
    broker.tidelog("topic", "create", "orders", "--partitions=1")
    broker.tidelog(
        "produce",
        "orders",
        "--key=ann",
        "--header=shop=north",
        text=b'{"tea":3}\ntea\n',
    )
    broker.tidelog("produce", "orders", text=b"\xff\x01\n" + b"long " * 20_000 + b"\n")
    for user in ["ann", "bob"]:
        broker.tidelog("user", "add", user, text=b"first\n")
    with check("OpenAPI: the responses of the health checks and the metrics"):
        monitoring(client)
    with check("OpenAPI: the responses and events of streams"):
        event_streams(client, broker)
    with check("OpenAPI: the responses of the webhook API"):
        webhooks(client, receiver)
        validation_url(client, receiver)
    with check("OpenAPI: the responses to wrong credentials and to other origins"):
        refusals(client)
    with check("OpenAPI: the issuer and the keys of push tokens"):
        client.call("getPushTokenIssuer", address=broker.endpoints["pubsub"])
        client.call("getPushTokenKeys", address=broker.endpoints["pubsub"])
    with check("OpenAPI: the broker has served every described operation and event"):
        operations = client.description.operations
        missing = [
            str(operations[name]) for name in operations if name not in client.succeeded
        ]
        stream = operations["followTopic"].definition["responses"]["200"]["content"][
            "text/event-stream"
        ]
        missing += sorted(stream["x-events"].keys() - client.event_types)
        assert not missing, f"no request of this test has succeeded for {missing}"


def main(binary: str, repository: str | Path = REPOSITORY) -> None:
    document = yaml.safe_load(
        Path(repository, "docs/reference/openapi.yaml").read_text()
    )
    with check("OpenAPI: the description is valid OpenAPI 3.1"):
        OpenAPIV31SpecValidator(document).validate()
    description = Description(document)
    with check(
        "OpenAPI: the description has exactly the routes that are Tidelog's own"
    ):
        compare_routes(description, Path(repository))

    receiver = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    settings = [
        f"webhook.targets=127.0.0.1:{receiver.server_port}",
        f"http.password={METRICS_PASSWORD}",
    ]
    with cluster(binary, "rest,pubsub", *settings, brokers=1) as (node,):
        broker = Broker(binary, node)
        client = Client(description, broker.endpoints["rest"])
        check_responses(client, broker, f"http://127.0.0.1:{receiver.server_port}")
    sys.exit(bool(failures))


if __name__ == "__main__":
    main(*sys.argv[1:])

"""scenarios.py BINARY INSTALLED: curl, EventSource, webhook libraries and Event Grid's SDKs on three brokers."""

import json
import subprocess
import sys
from typing import Any

import receiver
import temporary
from azure.core.credentials import AzureKeyCredential
from azure.core.exceptions import ResourceNotFoundError
from azure.core.messaging import CloudEvent
from azure.eventgrid import EventGridEvent, EventGridPublisherClient
from brokers import TIMEOUT_SECONDS, running, until
from cloudevents.core.bindings.http import from_http_event
from receiver import received
from report import check, expect, failures
from standardwebhooks import Webhook
from tidelog import Node

BINARY, INSTALLED = sys.argv[1:]
V2 = "application/vnd.kafka.json.v2+json"
NUMBERS = list(range(60))


def output(*command: str, text: str = "") -> list[Any]:
    """Each line that the command prints, as JSON."""
    printed = subprocess.check_output(
        command, input=text, text=True, timeout=TIMEOUT_SECONDS
    )
    return [json.loads(line) for line in printed.splitlines()]


def curl(url: str, body: object = None) -> Any:
    data = [] if body is None else [f"-HContent-Type: {V2}", "-d", json.dumps(body)]
    return next(iter(output("curl", "-sSf", f"-HAccept: {V2}", url, *data)), None)


class Cluster:
    """The first broker leads the topic `numbers`."""

    def __init__(self, brokers: list[Node]) -> None:
        self.bootstrap = ",".join(broker.kafka for broker in brokers)
        self.receiver = receiver.start()
        self.tidelog("topic", "create", "numbers", "--partitions=1")
        self.tidelog("topic", "create", "sales", "--partitions=3")
        leader = self.tidelog("topic", "describe", "numbers")["partitions"][0]["leader"]
        brokers = sorted(brokers, key=lambda broker: broker.id != leader)
        self.urls = [f"http://{broker.endpoints['rest']}" for broker in brokers]
        self.leader = brokers[0]

    def tidelog(self, *words: str) -> Any:
        return output(BINARY, *words, "--json", "--bootstrap", self.bootstrap)[0]

    def webhook(self, *words: str) -> Any:
        return self.tidelog("webhook", *words, "--url", self.urls[1])

    def subscribe(self, name: str, topic: str) -> str:
        """Creates a webhook with the format of its name, and returns its secret."""
        created = self.webhook(
            "create",
            name,
            f"--topic={topic}",
            f"--format={name}",
            f"--to={self.receiver}/{name}",
        )
        expect(created["state"], "active")
        return created["secret"]


def produce_across_a_kill(cluster: Cluster) -> None:
    records = [{"key": "é", "value": {"n": n}} for n in NUMBERS[:30]]
    written = curl(f"{cluster.urls[0]}/topics/numbers", {"records": records})["offsets"]
    cluster.leader.kill()
    url = curl(f"{cluster.urls[1]}/v3/clusters")["data"][0]["metadata"]["self"]
    key = {"type": "JSON", "data": "é"}
    stream = (
        json.dumps({"key": key, "value": {"type": "JSON", "data": {"n": n}}})
        for n in NUMBERS[30:]
    )
    chunked = ["-XPOST", "-T-", "-HContent-Type: application/json"]
    written += output(
        "curl",
        "-sSf",
        *chunked,
        f"{url}/topics/numbers/records",
        text="\n".join(stream),
    )
    expect([result.get("offset") for result in written], NUMBERS)


def consume(cluster: Cluster) -> None:
    settings = {"format": "json", "auto.offset.reset": "earliest"}
    instance = curl(f"{cluster.urls[1]}/consumers/g", settings)["base_uri"]
    curl(f"{instance}/subscription", {"topics": ["numbers"]})
    url, records = f"{instance}/records".replace(*cluster.urls[1:]), []
    until(
        "the records", lambda: records.extend(curl(url)) or len(records) >= len(NUMBERS)
    )
    expect([record["value"]["n"] for record in records], NUMBERS)


def verify_deliveries(secrets: list[str]) -> None:
    messages = received["cloudevents"]
    until("the deliveries", lambda: len({m.body for m in messages[:]}) == len(NUMBERS))
    for message in messages:
        for secret in secrets:
            Webhook(secret).verify(message.body, message.headers)
    events = {m.headers["webhook-id"]: from_http_event(m) for m in messages}.values()
    expect([event.get_data()["n"] for event in events], NUMBERS)
    expect(
        {(e.get_type(), e.get_extension("partitionkey")) for e in events},
        {("tidelog.record", '"é"')},
    )


def event_grid(cluster: Cluster) -> None:
    endpoint, key = (
        f"{cluster.urls[2]}/topics/sales/api/events",
        AzureKeyCredential("unused"),
    )
    event = EventGridEvent("py/grid", "Sold", {"n": 1}, "2")
    client, script = (
        EventGridPublisherClient(endpoint, key),
        f"{INSTALLED}/eventgrid.mjs",
    )
    client.send([event])
    client.send([CloudEvent("/shop", "Sold", subject="py/cloud", data=b"\xff")])
    output("node", script, "publish", endpoint)
    for name, schema, parse, binary in [
        (
            "eventgrid",
            "EventGrid",
            lambda body: EventGridEvent.from_dict(body[0]),
            "/w==",
        ),
        ("eventgrid-cloudevents", "Cloud", CloudEvent.from_dict, b"\xff"),
    ]:
        expected = {
            "py/grid": {"n": 1},
            "py/cloud": binary,
            "js/grid": {"n": 3},
            "js/cloud": {"n": 4},
        }
        until(name, lambda name=name: len({m.body for m in received[name][:]}) == 4)
        bodies = [message.body.decode() for message in received[name]]
        expect(
            {e.subject: e.data for e in map(parse, map(json.loads, bodies))}, expected
        )
        expect(set(output("node", script, schema, *bodies)[0]), set(expected))
    try:
        EventGridPublisherClient(endpoint.replace("sales", "missing"), key).send(event)
    except ResourceNotFoundError:
        return
    raise AssertionError("a missing topic accepted an event")


def scenarios(cluster: Cluster) -> None:
    secrets = [cluster.subscribe("cloudevents", "numbers")]
    secrets.append(cluster.webhook("rotate", "cloudevents")["secret"])
    with check("Event Grid's validation event and CloudEvents' OPTIONS handshake"):
        cluster.subscribe("eventgrid", "sales")
        cluster.subscribe("eventgrid-cloudevents", "sales")
    streams = [f"{url}/topics/numbers/events" for url in cluster.urls]
    follow = ["node", f"{INSTALLED}/follow.mjs", str(len(NUMBERS)), *streams]
    with running(follow, stdout=subprocess.PIPE) as follower:
        expect(follower.stdout.readline(), b"open\n")
        with check(
            "curl produces with v2, and streams with v3 after the leader's kill"
        ):
            produce_across_a_kill(cluster)
        with check("eventsource resumes on another broker without a loss or a repeat"):
            followed = json.loads(follower.communicate(timeout=TIMEOUT_SECONDS)[0])
            expect([value["n"] for value in followed["values"]], NUMBERS)
            assert followed["connections"] > 1
    with check("curl consumes through another broker than the instance's"):
        consume(cluster)
    with check(
        "standardwebhooks verifies both secrets, and cloudevents reads in order"
    ):
        verify_deliveries(secrets)
    with check("Event Grid's SDKs for Python and JavaScript publish and parse"):
        event_grid(cluster)


def main() -> None:
    with temporary.cluster(BINARY, "rest", "webhook.targets=127.0.0.1:*") as brokers:
        scenarios(Cluster(brokers))
    sys.exit(bool(failures))


if __name__ == "__main__":
    main()

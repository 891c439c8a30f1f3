"""Runs a script with several clients, and observes what each of them receives.

A step names its `client`. A monitor that subscribes to everything shows when a will or a message of QoS 0 has been
published. Whatever a step makes expire soon has expired when the step ends, so that no outcome depends on a race.
"""

import contextlib
import time
from collections import Counter
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import Any

from ..framework.observation import Guarantee, Message, Observation
from ..framework.script import Script, Step
from ..framework.trial import Disturbed, Trial
from .connection import Connection
from .packets import Properties, Property, Publish, encode_connect

# The intervals that a step may name. Mosquitto counts whole seconds, and checks once a second.
SHORT_SECONDS = 2
LONG_SECONDS = 3600
EXPIRY_MARGIN_SECONDS = 2.2
# A client whose name has this prefix is a member of the group that the rest of its name has, up to a digit.
MEMBER_PREFIX = "member-"
MONITOR = "monitor"
# The field of a delivery that MQTT-3.8.3-3 forbids.
DESPITE_NO_LOCAL = "despite No Local"
DETAILS: Properties = [
    (Property.PAYLOAD_FORMAT, 1),
    (Property.CONTENT_TYPE, "text/plain"),
    (Property.RESPONSE_TOPIC, "reply"),
    (Property.CORRELATION_DATA, b"\0\xff"),
    *((Property.USER_PROPERTY, it) for it in [("b", "1"), ("a", ""), ("b", "2")]),
]


@dataclass
class Client:
    connection: Connection
    # The step that has opened the connection.
    hello: Step
    is_open: bool = True


def session_expiry(hello: Step) -> str:
    """`none`, `short` or `long`."""
    if hello.get("version", 5) != 5:
        return "none" if hello.get("clean") else "long"
    return str(hello.get("expiry", "none"))


def group_of(client: str) -> str | None:
    if not client.startswith(MEMBER_PREFIX):
        return None
    return client.removeprefix(MEMBER_PREFIX).rstrip("0123456789")


class Run:
    def __init__(self, ports: Sequence[int], trial: Trial) -> None:
        self._ports = ports
        self._trial = trial
        self._clients: dict[str, Client] = {}
        self._connections = 0
        # The deliveries of the current step, and the receivers and payloads of all earlier ones.
        self._received: list[tuple[str, Publish]] = []
        self._seen: set[tuple[str, bytes]] = set()
        # Each client with the payloads that it has published, and the clients that have asked for No Local.
        self._published: set[tuple[str, bytes]] = set()
        self._no_local: set[str] = set()
        self._short_seconds = SHORT_SECONDS * trial.patience
        # When the short intervals of the current step have begun, if it has any.
        self._short_since: float | None = None

    def prepare(self) -> None:
        self._apply({"op": "connect", "client": MONITOR})
        self._apply({"op": "subscribe", "client": MONITOR, "filter": "#", "qos": 1})

    def step(self, step: Step, is_last: bool = False) -> Observation:
        self._short_since = None
        facts = self._apply(step)
        if step["op"] != "publish":
            self._await_expiry()
        observation = self._trial.settle(lambda: self._observe(facts), linger=is_last)
        if self._short_since is not None:
            is_late = time.monotonic() - self._short_since > self._short_seconds - 1
            is_expected = self._trial.is_expected
            if is_late and is_expected and not is_expected(observation):
                raise Disturbed("a message may have expired before its delivery")
            self._await_expiry()
        self._seen |= {(name, it.payload) for name, it in self._received if it.payload}
        self._received = []
        return observation

    def final_steps(self) -> Script:
        """Resumes every session that has no connection, and lists the retained messages."""
        absent = [name for name, client in self._clients.items() if not client.is_open]
        return [
            *({"op": "connect", "client": name, "expiry": "long"} for name in absent),
            {"op": "connect", "client": "latecomer"},
            {"op": "subscribe", "client": "latecomer", "filter": "#", "qos": 2},
        ]

    def close(self) -> None:
        """Also ends the sessions, so that their wills and queues do not remain."""
        for client in self._clients.values():
            client.connection.close()
        for name, client in self._clients.items():
            if session_expiry(client.hello) == "long":
                with contextlib.suppress(OSError):
                    self._open({"client": name, "clean": True}).end(0)

    def _apply(self, step: Step) -> dict[str, Any]:
        name = step["client"]
        self._published.add((name, step.get("will", step).get("payload", "").encode()))
        if "no_local" in step.get("options", {}):
            self._no_local.add(name)
        if step["op"] == "connect":
            return self._connect(step)
        client = self._clients.get(name)
        if not client or not client.is_open:
            return {}
        connection = client.connection
        match step["op"]:
            case "subscribe":
                return {"granted": self._subscribe(connection, step)}
            case "unsubscribe":
                return {"code": connection.unsubscribe(self._filter(step))}
            case "publish":
                publish = self._message(step, connection.version)
                return {"codes": connection.publish(publish, "repeats" in step)}
            case "acknowledge":
                connection.acknowledge_held()
            case "disconnect":
                self._disconnect(name, client, step.get("reason"))
        return {}

    def _open(self, hello: Step) -> Connection:
        version, will = hello.get("version", 5), None
        if "will" in hello:
            will = self._message(hello["will"], version)
            if delay := hello["will"].get("delay"):
                will.properties.append((Property.WILL_DELAY, self._seconds(delay)))
        connect = encode_connect(
            version,
            f"{self._trial.namespace}-{hello['client']}",
            hello.get("clean", False),
            self._seconds(session_expiry(hello)),
            will,
        )
        self._connections += 1
        port = self._ports[self._connections % len(self._ports)]
        return Connection(port, version, connect, holds="holds" in hello)

    def _connect(self, hello: Step) -> dict[str, Any]:
        name = hello["client"]
        previous = self._clients.get(name)
        connection = self._open(hello)
        self._clients[name] = Client(connection, hello)
        if previous and previous.is_open:
            previous.connection.holds = True
            previous.connection.await_close()
        return {"code": connection.code, "session": connection.has_session}

    def _disconnect(self, name: str, client: Client, reason: int | None) -> None:
        client.connection.end(reason)
        client.is_open = False
        expiry, will = session_expiry(client.hello), client.hello.get("will", {})
        if expiry == "none":
            # A CONNACK shows that the previous session of the client id has ended.
            self._open({"client": name, "clean": True}).end(0)
        elif client.connection.version == 5 and "short" in (expiry, will.get("delay")):
            self._short_since = time.monotonic()

    def _subscribe(self, connection: Connection, step: Step) -> int:
        options, properties = step.get("qos", 0), Properties()
        if connection.version == 5:
            more = step.get("options", {})
            options |= more.get("no_local", 0) << 2 | more.get("as_published", 0) << 3
            options |= more.get("retain_handling", 0) << 4
            if "id" in more:
                properties.append((Property.SUBSCRIPTION_ID, more["id"]))
        return connection.subscribe(self._filter(step), options, properties)

    def _filter(self, step: Step) -> str:
        namespace, group = self._trial.namespace, group_of(step["client"])
        prefix = f"$share/{namespace}-{group}/" if group else ""
        return f"{prefix}{namespace}/{step['filter']}"

    def _message(self, fields: Step, version: int) -> Publish:
        properties = list(DETAILS) if "details" in fields else []
        if expiry := fields.get("expiry"):
            properties.append((Property.MESSAGE_EXPIRY, self._seconds(expiry)))
            if expiry == "short" and version == 5:
                self._short_since = time.monotonic()
        return Publish(
            f"{self._trial.namespace}/{fields.get('topic', 'c')}",
            fields.get("payload", "").encode(),
            fields.get("qos", 0),
            fields.get("retain", False),
            properties,
        )

    def _seconds(self, interval: str) -> int:
        return {"none": 0, "short": self._short_seconds, "long": LONG_SECONDS}[interval]

    def _await_expiry(self) -> None:
        if self._short_since is not None:
            end = self._short_since + self._short_seconds + EXPIRY_MARGIN_SECONDS
            time.sleep(max(0, end - time.monotonic()))
            self._short_since = None

    def _observe(self, facts: dict[str, Any]) -> Observation:
        for name, client in self._clients.items():
            if client.is_open:
                client.connection.poll()
                self._received += [(name, it) for it in client.connection.deliveries]
                client.connection.deliveries = []
        copies: Counter[tuple[str, str, bytes]] = Counter()
        messages = []
        for name, publish in self._received:
            copies[name, publish.topic, publish.payload] += 1
            is_copy = copies[name, publish.topic, publish.payload] > 1
            messages.append(self._delivery(name, publish, is_copy))
        return Observation(facts, messages)

    def _delivery(self, client: str, publish: Publish, is_copy: bool) -> Message:
        """MQTT promises the order of a name at one QoS, and one delivery to a session."""
        fields: dict[str, Any] = {"retain": publish.retain}
        # A first delivery may have the flag too, if the server has sent it to a connection that was closing.
        if (client, publish.payload) in self._seen:
            fields["dup"] = publish.duplicate
        for name, value in publish.properties:
            shown = "set" if name is Property.MESSAGE_EXPIRY else repr(value)
            fields[name.name.lower()] = fields.get(name.name.lower(), "") + shown
        group = group_of(client)
        guarantee = Guarantee.DELIVERY if group else Guarantee.ORDER
        is_own = publish.payload and (client, publish.payload) in self._published
        if is_own and client in self._no_local:
            fields[DESPITE_NO_LOCAL] = True
        if publish.qos == 0 or is_copy or DESPITE_NO_LOCAL in fields:
            guarantee = Guarantee.NONE
        receiver = f"the group {group}" if group else client
        topic = publish.topic.removeprefix(f"{self._trial.namespace}/")
        source = f"{receiver} on {topic} at QoS {publish.qos}"
        return Message(source, publish.payload.decode(), fields, guarantee)


def drive(ports: Sequence[int], script: Script, trial: Trial) -> Generator[Observation]:
    with contextlib.closing(Run(ports, trial)) as run:
        run.prepare()
        for step in script:
            yield run.step(step)
        final = run.final_steps()
        for step in final:
            yield run.step(step, is_last=step is final[-1])

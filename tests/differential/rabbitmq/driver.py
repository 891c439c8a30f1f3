"""Runs a script over AMQP 0-9-1 and the management API."""

import base64
import contextlib
import http.client
import json
from collections.abc import Generator
from typing import Any

from pika import spec

from ..framework.lifetime import Lifetime
from ..framework.observation import Guarantee, Message, Observation
from ..framework.script import Script, Step
from ..framework.servers import HOST
from ..framework.trial import Trial
from .client import Client, Consumer, Delivery
from .connection import TIMEOUT_SECONDS, Closed, Connection, Received
from .namespace import SHORT, Namespace
from .outline import Outline
from .returns import Returns
from .server import Ports

QUIET_SECONDS = 0.03
# No client sees that a dead letter was dropped or has replaced another message. Where a step could overtake such a dead
# letter, the broker gets this much time.
LONG_QUIET_SECONDS = 0.3
ROUTE_CHANGES = ("declare_queue", "declare_exchange", "bind", "policy", "delete_policy")
# A quorum queue without consumers. RabbitMQ confirms a publish to it after the earlier writes of all quorum queues.
BARRIER_QUEUE = "barrier"
BARRIER_ARGUMENTS = {"x-queue-type": "quorum", "x-max-length": 1}


def drive(
    ports: Ports, script: Script, trial: Trial
) -> Generator[Observation, None, None]:
    with contextlib.closing(Session(ports, trial, Outline(script))) as session:
        for index, step in enumerate(script):
            session.apply(step)
            quiet = QUIET_SECONDS * min(trial.patience, 3)
            if _needs_long_quiet(script, index):
                quiet = LONG_QUIET_SECONDS
            yield session.lifetime.settle(session.observe, quiet)


def _needs_long_quiet(script: Script, index: int) -> bool:
    if index == len(script) - 1:
        return True
    if not any(step["op"] == "publish" for step in script[: index + 1]):
        return False
    has_limited_target = any(
        step.get("queue", "").startswith("d") and "max-length" in json.dumps(step)
        for step in script
    )
    nearby = script[index : index + 2]
    return has_limited_target or any(step["op"] in ROUTE_CHANGES for step in nearby)


class Session:
    """One trial. Each operation of a script is the method of the same name after `_do_`."""

    def __init__(self, ports: Ports, trial: Trial, outline: Outline) -> None:
        self.lifetime = Lifetime(trial)
        self._ports = ports
        self._names = Namespace(trial.namespace + "-", self.lifetime.milliseconds)
        self._is_reference = trial.expected is None
        self._observer = Client("observer", ports.amqp[-1])
        self._clients: dict[str, Client] = {}
        self._queues: set[str] = set()
        self._exchanges: set[str] = set()
        self._policies: set[str] = set()
        # Whether a queue or a policy has the short time, so that any step may start a timer.
        self._has_short_setting = False
        self._returns = Returns(outline)
        self._quorum_queues = {n for n, q in outline.queues.items() if q.may_be_quorum}
        self._step = 0
        self._facts: dict[str, Any] = {}
        self._messages: list[Message] = []

    def apply(self, step: Step) -> None:
        self._step += 1
        self._facts, self._messages = {}, []
        if SHORT in (step.get("arguments", {}) | step.get("definition", {})).values():
            self._has_short_setting = True
        if self._has_short_setting or SHORT in step.get("properties", {}).values():
            self.lifetime.begin()
        try:
            self._facts["response"] = getattr(self, f"_do_{step['op']}")(step)
        except Closed as error:
            self._facts["response"] = str(error)

    def observe(self) -> Observation:
        self._collect()
        if self._is_reference:
            barrier = spec.Basic.Publish(routing_key=BARRIER_QUEUE)
            self._observer.publish(barrier, spec.BasicProperties(), [b"."])
        counts = {f"queue {name}": self._count(name) for name in sorted(self._queues)}
        # Only the order of each consumer's own deliveries can be observed.
        messages = sorted(self._messages, key=lambda message: message.fields["to"])
        divergence = "requeue-position" if self._returns.disordered else None
        return Observation(self._facts | counts, messages, divergence)

    def close(self) -> None:
        for client in self._clients.values():
            client.connection.drop()
        for name in self._policies:
            self._manage("DELETE", name)
        deletions = [spec.Queue.Delete(queue=self._names.name(q)) for q in self._queues]
        deletions += [
            spec.Exchange.Delete(exchange=self._names.name(x)) for x in self._exchanges
        ]
        for deletion in deletions:
            # An exclusive queue may still be locked, and is about to be deleted by the broker.
            with contextlib.suppress(Closed):
                self._observer.channel().call(deletion)
        self._observer.connection.drop()

    def _do_declare_queue(self, step: Step) -> object:
        self._queues.add(step["queue"])
        declare = spec.Queue.Declare(
            queue=self._names.name(step["queue"]),
            arguments=self._names.table(step.get("arguments", {})),
            **{"durable": True} | step.get("flags", {}),
        )
        return self._call(step, declare)

    def _do_delete_queue(self, step: Step) -> object:
        queue = self._names.name(step["queue"])
        return self._call(step, spec.Queue.Delete(0, queue, **step.get("flags", {})))

    def _do_purge(self, step: Step) -> object:
        return self._call(step, spec.Queue.Purge(queue=self._names.name(step["queue"])))

    def _do_declare_exchange(self, step: Step) -> object:
        self._exchanges.add(step["exchange"])
        declare = spec.Exchange.Declare(
            exchange=self._names.name(step["exchange"]),
            type=step["type"],
            arguments=self._names.table(step.get("arguments", {})),
            **{"durable": True} | step.get("flags", {}),
        )
        return self._call(step, declare)

    def _do_delete_exchange(self, step: Step) -> object:
        name, flags = self._names.name(step["exchange"]), step.get("flags", {})
        return self._call(step, spec.Exchange.Delete(exchange=name, **flags))

    def _do_bind(self, step: Step) -> object:
        kind = spec.Queue if "queue" in step else spec.Exchange
        return self._call(step, kind.Bind(**self._binding(step)))

    def _do_unbind(self, step: Step) -> object:
        kind = spec.Queue if "queue" in step else spec.Exchange
        return self._call(step, kind.Unbind(**self._binding(step)))

    def _do_policy(self, step: Step) -> object:
        self._policies.add(step["name"])
        policy = {
            "pattern": f"^{self._names.prefix}{step['pattern']}",
            "apply-to": step.get("apply_to", "all"),
            "priority": step.get("priority", 0),
            "definition": self._names.table(step["definition"]),
        }
        return self._manage("PUT", step["name"], json.dumps(policy))

    def _do_delete_policy(self, step: Step) -> object:
        return self._manage("DELETE", step["name"])

    def _do_publish(self, step: Step) -> object:
        exchange = self._names.name(step.get("exchange", ""))
        key = self._names.key(step["key"])
        method = spec.Basic.Publish(0, exchange, key, step.get("mandatory", False))
        properties = self._names.table(step.get("properties", {}))
        if "expiration" in properties:
            properties["expiration"] = str(properties["expiration"])
        properties["headers"] = self._names.table(step.get("headers", {})) or None
        bodies = [id.ljust(step.get("size", 0)).encode() for id in step["ids"]]
        client = self._client(step)
        return client.publish(method, spec.BasicProperties(**properties), bodies)

    def _do_get(self, step: Step) -> object:
        client, auto_ack = self._client(step), step.get("auto_ack", False)
        get = spec.Basic.Get(queue=self._names.name(step["queue"]), no_ack=auto_ack)
        received = client.channel().call(get)
        if isinstance(received.method, spec.Basic.GetOk):
            self._deliver(client, Consumer(step["queue"], auto_ack), received)
        return _summary(received.method)

    def _do_consume(self, step: Step) -> object:
        client, flags = self._client(step), step.get("flags", {})
        consumer = Consumer(step["queue"], flags.get("no_ack", False))
        client.consumers[step["consumer"]] = consumer
        client.channel().call(spec.Basic.Qos(prefetch_count=step.get("prefetch", 0)))
        consume = spec.Basic.Consume(
            queue=self._names.name(step["queue"]),
            consumer_tag=step["consumer"],
            arguments={"x-priority": step["priority"]} if "priority" in step else {},
            **flags,
        )
        return self._call(step, consume)

    def _do_global_prefetch(self, step: Step) -> object:
        return self._call(step, spec.Basic.Qos(0, step["prefetch"], True))

    def _do_cancel(self, step: Step) -> object:
        for client in self._clients.values():
            if step["consumer"] in client.consumers:
                cancel = spec.Basic.Cancel(step["consumer"])
                return _summary(client.channel().call(cancel).method)
        return None

    def _do_ack(self, step: Step) -> object:
        return self._acknowledge(step, spec.Basic.Ack)

    def _do_nack(self, step: Step) -> object:
        return self._acknowledge(step, spec.Basic.Nack, requeue=step["requeue"])

    def _do_reject(self, step: Step) -> object:
        return self._acknowledge(step, spec.Basic.Reject, requeue=step["requeue"])

    def _do_ack_unknown(self, step: Step) -> None:
        self._client(step).channel().send(spec.Basic.Ack(10**6))

    def _do_recover(self, step: Step) -> object:
        self._client(step).recover()
        return self._call(step, spec.Basic.Recover(requeue=True))

    def _do_commit(self, step: Step) -> object:
        self._client(step).commit()
        return self._call(step, spec.Tx.Commit())

    def _do_rollback(self, step: Step) -> object:
        self._client(step).roll_back()
        return self._call(step, spec.Tx.Rollback())

    def _do_close_channel(self, step: Step) -> None:
        self._client(step).channel().close_channel()

    def _do_close(self, step: Step) -> None:
        self._client(step).channel().close()

    def _do_drop(self, step: Step) -> None:
        self._client(step).channel().drop()

    def _do_wait(self, _step: Step) -> None:
        self.lifetime.wait()

    def _acknowledge(self, step: Step, method: Any, **fields: bool) -> object:
        """Settles one of the unacknowledged deliveries of all clients, which the step selects by its position."""
        held = [
            (delivery, client)
            for client in self._clients.values()
            if client.connection.has_channel
            for delivery in client.unacknowledged
        ]
        if not held:
            return None
        held.sort(key=lambda h: (h[0].step, h[0].consumer, h[0].tag))
        delivery, client = held[step["delivery"] % len(held)]
        flags = step.get("flags", {})
        tag = client.settle(
            delivery, flags.get("multiple", False), step.get("requeue", False)
        )
        client.connection.send(method(tag, **flags, **fields))
        return f"sent by {client.name}"

    def _collect(self) -> None:
        for name, client in self._clients.items():
            try:
                client.synchronize()
            except Closed as error:
                self._facts[f"client {name}"] = str(error)
            for deliveries in client.take_returned():
                self._returns.returned(deliveries)
        for client in self._clients.values():
            for event in client.take_events():
                method = event.method
                if isinstance(method, spec.Basic.Deliver):
                    self._deliver(client, client.consumers[method.consumer_tag], event)
                elif isinstance(method, spec.Basic.Cancel):
                    self._facts[f"consumer {method.consumer_tag}"] = "cancelled"
                elif isinstance(method, spec.Basic.Return):
                    self._facts[f"return of {_id(event)}"] = method.reply_code

    def _deliver(self, client: Client, consumer: Consumer, received: Received) -> None:
        method = received.method
        queue, identity = consumer.queue, _id(received)
        receiver = getattr(method, "consumer_tag", f"get by {client.name}")
        delivery = Delivery(self._step, queue, method.delivery_tag, identity, receiver)
        self._returns.delivered(delivery, method.redelivered)
        if not consumer.auto_ack:
            client.unacknowledged.append(delivery)
        properties = vars(received.properties)
        fields = {
            "to": receiver,
            "redelivered": method.redelivered,
            "exchange": method.exchange,
            "key": method.routing_key,
            **{k: v for k, v in properties.items() if v is not None and k != "headers"},
            **(properties["headers"] or {}),
        }
        # RabbitMQ promises the original position of a returned message only where that is possible.
        is_displaced = method.redelivered and queue in self._returns.disordered
        guarantee = Guarantee.DELIVERY if is_displaced else Guarantee.ORDER
        # A quorum queue promises the ratio of its two priorities, but not which of them comes next.
        is_high = queue in self._quorum_queues and (properties["priority"] or 0) > 4
        lane = "high" if is_high else ""
        self._messages.append(
            Message(queue, identity, self._names.neutral(fields), guarantee, lane)
        )

    def _count(self, queue: str) -> object:
        declare = spec.Queue.Declare(queue=self._names.name(queue), passive=True)
        try:
            counts = self._observer.channel().call(declare).method
        except Closed as error:
            return str(error)
        self._returns.ready[queue] = counts.message_count
        return {"ready": counts.message_count, "consumers": counts.consumer_count}

    def _client(self, step: Step) -> Client:
        name = step.get("client", "a")
        if name not in self._clients:
            port = self._ports.amqp[len(self._clients) % len(self._ports.amqp)]
            self._clients[name] = Client(name, port)
        return self._clients[name]

    def _call(self, step: Step, method: Any) -> object:
        connection: Connection = self._client(step).channel()
        return _summary(connection.call(method).method)

    def _manage(self, method: str, policy: str, body: str | None = None) -> int:
        headers = {
            "Authorization": "Basic " + base64.b64encode(b"guest:guest").decode(),
            "Content-Type": "application/json",
        }
        api = http.client.HTTPConnection(HOST, self._ports.management, TIMEOUT_SECONDS)
        with contextlib.closing(api):
            api.request(
                method, f"/api/policies/%2F/{self._names.name(policy)}", body, headers
            )
            return api.getresponse().status

    def _binding(self, step: Step) -> dict[str, Any]:
        source = self._names.name(step["exchange"])
        ends = (
            {"exchange": source, "queue": self._names.name(step["queue"])}
            if "queue" in step
            else {
                "source": source,
                "destination": self._names.name(step["destination"]),
            }
        )
        arguments = step.get("arguments", {})
        return ends | {
            "routing_key": self._names.key(step["key"]),
            "arguments": arguments,
        }


def _id(received: Received) -> str:
    return received.body.decode().strip()


def _summary(method: Any) -> str:
    count = getattr(method, "message_count", None)
    return method.NAME if count is None else f"{method.NAME}, {count} messages"

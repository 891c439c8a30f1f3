"""The catalog and consumer leases, over AMQP 0-9-1. Each stage has its own virtual host."""

import pika
from pika.adapters.blocking_connection import BlockingChannel

from .context import CENTURY_MS, HOST, STAGES, Context, expect, until

MANAGEMENT = "amqp.management.listeners"
LIMITS = {
    "x-message-ttl": 60_000,
    "x-expires": 86_400_000,
    "x-max-length": 7,
    "x-max-length-bytes": 7_000,
    "x-overflow": "reject-publish-dlx",
    "x-max-priority": 5,
    "x-single-active-consumer": True,
    "x-consumer-timeout": 600_000,
    "x-delayed-retry-type": "all",
    "x-delayed-retry-min": 1_000,
    "x-delayed-retry-max": 9_000,
    "x-unknown": "stored without effect",
}


def declare_routes(channel: BlockingChannel) -> None:
    """Declares an exchange of each type. All of them lead to the queue `routed`."""
    channel.queue_declare("routed", durable=True)
    for name, kind, arguments, key, binding in [
        ("direct", "direct", {}, "key", {}),
        ("fanout", "fanout", {}, "", {}),
        ("topic", "topic", {}, "eu.*.tea", {}),
        ("headers", "headers", {}, "", {"x-match": "all", "size": 3}),
        ("hash", "x-consistent-hash", {}, "1", {}),
        ("delayed", "x-delayed-message", {"x-delayed-type": "direct"}, "key", {}),
    ]:
        channel.exchange_declare(name, kind, durable=True, arguments=arguments)
        channel.queue_bind("routed", name, key, binding)
    channel.exchange_declare("chained", "direct", durable=True)
    channel.exchange_bind("fanout", "chained", "key")
    alternate = {"alternate-exchange": "fanout"}
    channel.exchange_declare("unbound", "direct", durable=True, arguments=alternate)
    channel.exchange_declare("by-policy", "direct", durable=True)
    channel.queue_bind("routed", "direct", "removed")
    channel.queue_unbind("routed", "direct", "removed")
    channel.exchange_declare("deleted", "direct", durable=True)
    channel.exchange_delete("deleted")
    delayed = pika.BasicProperties(headers={"x-delay": CENTURY_MS})
    channel.basic_publish("delayed", "key", b"in a century", delayed)


def consume_partly(channel: BlockingChannel) -> None:
    """Leaves a message of the queue `work` in each state."""
    channel.queue_declare("dead", durable=True)
    arguments = {
        "x-queue-type": "quorum",
        "x-delivery-limit": 5,
        "x-dead-letter-exchange": "",
        "x-dead-letter-routing-key": "dead",
    }
    channel.queue_declare("work", durable=True, arguments=arguments)
    bodies = ["first", "rejected", "returned", "acknowledged", "held", "new"]
    for body in bodies:
        properties = pika.BasicProperties(
            content_type="text/plain",
            message_id=f"id of {body}",
            headers={"size": 3, "urgent": True},
        )
        channel.basic_publish("", "work", body.encode(), properties)

    def get(expected: str) -> int:
        method, _, body = channel.basic_get("work")
        expect(body, expected.encode())
        return int(method.delivery_tag)

    tags = {body: get(body) for body in bodies[:-1]}
    channel.basic_ack(tags["first"])
    channel.basic_ack(tags["acknowledged"])
    channel.basic_reject(tags["rejected"], requeue=False)
    channel.basic_reject(tags["returned"])
    channel.basic_reject(get("returned"))

    def count(queue: str) -> int:
        return int(channel.queue_declare(queue, passive=True).method.message_count)

    until("the dead letter", lambda: (count("dead"), count("work")) == (1, 2))


def write(context: Context, stage: str) -> None:
    context.http(MANAGEMENT, f"PUT /api/vhosts/{stage}", {})
    parameters = pika.ConnectionParameters(
        HOST, context.ports["amqp.listeners"], stage, heartbeat=0
    )
    connection = pika.BlockingConnection(parameters)
    context.connections.append(connection)
    channel = connection.channel()
    channel.confirm_delivery()
    declare_routes(channel)
    consume_partly(channel)

    channel.queue_declare("limited", durable=True, arguments=LIMITS)
    stream = {"x-queue-type": "stream", "x-max-length-bytes": 1 << 30}
    channel.queue_declare("history", durable=True, arguments=stream)
    for body in [b"one", b"two"]:
        channel.basic_publish("", "history", body)
    channel.queue_declare("exclusive", exclusive=True)
    for name, pattern, kind, definition in [
        ("short", "^routed$", "queues", {"max-length": 100}),
        ("fallback", "^by-policy$", "exchanges", {"alternate-exchange": "fanout"}),
    ]:
        policy = {"pattern": pattern, "apply-to": kind, "definition": definition}
        path = f"/api/policies/{stage}/{name}"
        context.http(MANAGEMENT, f"PUT {path}", policy | {"priority": 3})


def describe(context: Context) -> None:
    for stage in STAGES:
        versions = ["rabbit_version", "rabbitmq_version", "product_version"]
        context.describe_path(MANAGEMENT, f"/api/definitions/{stage}", *versions)

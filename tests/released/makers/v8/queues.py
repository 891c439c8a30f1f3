"""The outcomes of queues, transactions, and a topic that was restored into its namespace."""

import tempfile

import pika
from pika.adapters.blocking_connection import BlockingChannel

from ..amqp import MANAGEMENT
from ..context import HOST, STAGES, Context, expect, until


def connect(context: Context, vhost: str) -> BlockingChannel:
    port = context.ports["amqp.listeners"]
    parameters = pika.ConnectionParameters(HOST, port, vhost, heartbeat=0)
    connection = pika.BlockingConnection(parameters)
    context.connections.append(connection)
    return connection.channel()


def reject(channel: BlockingChannel, queue: str, body: bytes) -> None:
    channel.basic_publish("", queue, body)
    method, _, found = channel.basic_get(queue)
    expect(found, body)
    channel.basic_reject(method.delivery_tag, requeue=False)


def write_outcomes(context: Context, stage: str) -> None:
    channel = connect(context, "/")
    channel.confirm_delivery()
    discarding, waiting = f"{stage}-discarding", f"{stage}-waiting"
    channel.queue_declare(discarding, durable=True)
    reject(channel, discarding, b"discarded")

    channel.exchange_declare(f"{stage}-unbound", "fanout", durable=True)
    arguments = {
        "x-queue-type": "quorum",
        "x-dead-letter-exchange": f"{stage}-unbound",
        "x-dead-letter-strategy": "at-least-once",
        "x-overflow": "reject-publish",
    }
    channel.queue_declare(waiting, durable=True, arguments=arguments)
    reject(channel, waiting, b"without a route")
    path = f"GET /api/queues/%2F/{waiting}"
    until("the dead letter", lambda: context.http(MANAGEMENT, path)["messages_dlx"])

    # The consumer is still active when the broker ends.
    single = {"x-single-active-consumer": True}
    channel.queue_declare(f"{stage}-single", durable=True, arguments=single)
    channel.basic_consume(f"{stage}-single", lambda *_: None)


def write_transactions(context: Context, stage: str) -> None:
    channel = connect(context, "/")
    queues = [f"{stage}-left", f"{stage}-right"]
    for queue in queues:
        channel.queue_declare(queue, durable=True)
    channel.tx_select()
    for queue in queues:
        channel.basic_publish("", queue, b"committed")
    channel.tx_commit()
    for queue in queues:
        channel.basic_publish("", queue, b"never committed")


def restore_topic(context: Context, stage: str) -> None:
    vhost = f"{stage}-restored"
    context.http(MANAGEMENT, f"PUT /api/vhosts/{vhost}", {})
    channel = connect(context, vhost)
    channel.confirm_delivery()
    channel.queue_declare("jobs", durable=True)
    channel.basic_publish("", "jobs", b"restored")
    with tempfile.TemporaryDirectory() as backup:
        context.tidelog(f"cluster backup {backup} --topic {vhost}.jobs")
        channel.queue_delete("jobs")
        until("the deletion", lambda: vhost not in context.tidelog("topic list"))
        context.tidelog(f"cluster restore {backup} --topic {vhost}.jobs")


def write(context: Context, stage: str) -> None:
    write_outcomes(context, stage)
    write_transactions(context, stage)
    restore_topic(context, stage)


def describe(context: Context) -> None:
    for stage in STAGES:
        for queue in ["discarding", "waiting"]:
            line = f"queue describe {stage}-{queue}"
            context.describe_command(line, "oldest_ms", "state", "partitions")

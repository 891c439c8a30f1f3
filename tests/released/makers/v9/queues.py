"""A signed dead letter with its owner, policies that depend on roles, and an adopted topic."""

import pika

from ..amqp import MANAGEMENT
from ..context import HOST, Context, expect, until
from ..mqtt import Session
from ..v8.owners import PASSWORD, SASL
from ..v8.queues import reject


def write_dead_letter(context: Context, stage: str) -> None:
    tidelog, owner, dead = context.tidelog, f"{stage}-owner", f"{stage}-dead"
    tidelog(f"user add {owner}", stdin=f"{PASSWORD}\n")
    tidelog(f"acl add --user {owner} --topic * --group * --all")
    credentials = pika.PlainCredentials(owner, PASSWORD)
    parameters = pika.ConnectionParameters(HOST, context.ports[SASL], "/", credentials)
    with pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(dead, durable=True)
        target = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}
        channel.queue_declare(f"{stage}-owned", durable=True, arguments=target)
        reject(channel, f"{stage}-owned", b"signed")
    until("the dead letter", lambda: tidelog.json(f"queue describe {dead}")[0]["depth"])


def write(context: Context, stage: str) -> None:
    write_dead_letter(context, stage)
    tidelog, adopted = context.tidelog, f"{stage}-adopted"
    tidelog(f"topic create {adopted} --partitions 1")
    tidelog(f"queue create {adopted}")
    tidelog(f"queue send {adopted} finished waiting")
    expect(tidelog(f"queue take {adopted}"), "finished\n")
    member = Session(context, f"{stage}-member").open()
    member.follow(f"$share/{stage}/jobs")
    member.close()
    for priority, scope in enumerate(["all_protocols", "queues"]):
        policy = {
            "pattern": f"^{stage}-owned|mqtt-share.{stage}",
            "apply-to": scope,
            "priority": priority,
            "definition": {"max-length": 100 + priority},
        }
        context.http(MANAGEMENT, f"PUT /api/policies/%2F/{stage}-{scope}", policy)


def describe(context: Context) -> None:
    context.describe_path(MANAGEMENT, "/api/policies")
    for queue in context.tidelog.json("queue list"):
        line = f"queue describe {queue['queue']}"
        context.describe_command(line, "oldest_ms", "state", "partitions")

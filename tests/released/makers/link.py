"""A paused link with a mirror, a promoted topic, and a copied offset and ACL."""

from confluent_kafka import Consumer, TopicPartition

from .context import CHECKPOINT, TIMEOUT_SECONDS, CommandLine, Context, until

LINK = "standby"
# The name that `Cluster::start_linked` gives its first cluster. The link stores no address.
PROFILE = "c0"


def committed(cluster: CommandLine) -> int:
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": "partner"}
    with Consumer(settings | {"log_level": 0}) as consumer:
        requested = [TopicPartition("linked-mirror", 0)]
        return int(consumer.committed(requested, TIMEOUT_SECONDS)[0].offset)


def write(context: Context, stage: str, source: CommandLine) -> None:
    tidelog, promoted = context.tidelog, f"linked-{stage}"
    source(f"topic create {promoted} --partitions 1")
    source.produce(promoted, "before the promotion")
    if stage == CHECKPOINT:
        source("topic create linked-mirror --partitions 1")
        patterns = "--topics linked-.* --groups partner --acls --throttle 50MiB"
        tidelog(f"link create {LINK} --source {PROFILE} {patterns}")
    source(f"acl add --user partner --topic {promoted} --read")
    source.produce("linked-mirror", stage)
    source("group reset-offsets partner --topic linked-mirror --to latest --execute")

    until("the mirrors", lambda: promoted in tidelog("topic list"))
    until("the offsets", lambda: committed(tidelog) == committed(source))
    until("the ACL", lambda: promoted in tidelog("acl list"))
    tidelog(f"link promote {LINK} --topic {promoted}")
    tidelog.produce(promoted, "after the promotion")
    if stage != CHECKPOINT:
        tidelog(f"link pause {LINK}")


def describe(context: Context) -> None:
    context.describe_command(f"link describe {LINK}", "lag", "lag_seconds", "warnings")

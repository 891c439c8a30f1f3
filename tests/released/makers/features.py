"""Runs the makers, in the three runs of the broker.

Some state expires after a time that no setting extends: Pub/Sub's snapshots and messages, SQS's
messages, timed leases, receipts and deduplication ids. The broker writes it in a run of its own,
with a clock that `libfaketime` sets a century ahead.
"""

from pathlib import Path
from typing import Any

from . import (
    access_keys,
    amqp,
    link,
    mqtt,
    pubsub,
    queues,
    redis_streams,
    schemas,
    service_bus,
    sqs,
    tiering,
    webhooks,
)
from .context import CENTURY_DAYS, HOST, JOURNAL, CommandLine, Context
from .receiver import Receiver

LISTENERS = [
    "amqp.listeners",
    "amqp.management.listeners",
    "mqtt.listeners",
    "pubsub.listeners",
    "redis.listeners",
    "sqs.listeners",
]
# The settings that a later build runs with too. `webhook.targets` is not among them, so that build
# calls none of the stored URLs.
SETTINGS: dict[str, str | int] = {
    # No stage fills a file, which would start a checkpoint.
    "journal.file.bytes": 4 << 20,
    "rest.enable": "true",
    "schema.registry.enable": "true",
} | mqtt.SETTINGS
# The directories of the archive: the broker's data, the object store, and the link's source.
DIRECTORIES = {"data": "data", "store": "store", "source": "source"}


def clock_ahead() -> dict[str, str]:
    """The environment of a broker whose wall clock is a century ahead."""
    libraries = sorted(Path("/usr").glob("lib*/**/faketime/libfaketimeMT.so.1"))
    if not libraries:
        raise FileNotFoundError("install libfaketime (Debian: apt install libfaketime)")
    return {
        "LD_PRELOAD": str(libraries[0]),
        "FAKETIME": f"+{CENTURY_DAYS}d",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "NO_FAKE_STAT": "1",
    }


class Features:
    def __init__(self, context: Context, source: CommandLine, store: Path) -> None:
        self.context, self.source, self.store = context, source, store
        self.receiver = Receiver()
        # The number of partitions of each topic.
        self.topics: dict[str, int] = {}
        store.mkdir()

    def local_settings(self) -> dict[str, str | int]:
        """The addresses and paths, which a later build replaces with its own."""
        ports = self.context.ports
        return {name: f"{HOST}:{ports[name]}" for name in LISTENERS} | {
            "webhook.targets": self.receiver.address,
            f"link.source.{link.PROFILE}.bootstrap.servers": self.source.bootstrap,
            "remote.log.storage.system.enable": "true",
            "remote.storage.url": self.store.as_uri(),
            "remote.log.manager.task.interval.ms": 100,
        }

    def write_expiring(self) -> None:
        pubsub.write_expiring(self.context)
        sqs.write_expiring(self.context, self.receiver)

    def write(self, stage: str) -> None:
        context = self.context
        tiering.write(context, stage)
        link.write(context, stage, self.source)
        for maker in [
            access_keys,
            amqp,
            mqtt,
            queues,
            redis_streams,
            schemas,
            service_bus,
        ]:
            maker.write(context, stage)
        webhooks.write(context, stage, self.receiver)
        if stage == JOURNAL:
            pubsub.write_journal(context, self.receiver)
            for maker in [access_keys, amqp, link, pubsub, schemas, webhooks]:
                maker.describe(context)
            topics = context.tidelog.json("topic list")
            self.topics = {topic["name"]: topic["partitions"] for topic in topics}
            files = [path for path in self.store.rglob("*") if path.is_file()]
            context.values["tiering.files"] = len(files)
            sqs.write_journal(context)

    def manifest(self) -> dict[str, Any]:
        return {
            "directories": DIRECTORIES,
            "all_topics": self.topics,
            "values": self.context.values,
        }

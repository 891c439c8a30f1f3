"""Recovered topics whose transactions are cut, of which one per stage is read-only."""

import signal
from pathlib import Path

from confluent_kafka import Producer

from ..broker import Broker, Settings
from ..context import STAGES, TIMEOUT_SECONDS, Context, expect, until

# No cluster of the archive recovers this topic. The released command lines do.
SPARE = "spare"


def store_settings(store: Path) -> Settings:
    store.mkdir(exist_ok=True)
    return {
        "remote.log.storage.system.enable": "true",
        "remote.storage.url": store.as_uri(),
        "remote.log.manager.task.interval.ms": 100,
        "remote.storage.takeover.wait.ms": 0,
    }


def upload_cut_transaction(former: Broker, topic: str) -> None:
    """Uploads the records `plain` and `cut`, but not the marker that commits `cut`."""
    tidelog = former.tidelog
    tidelog(f"topic create {topic} --partitions 1 --config remote.storage.enable=true")
    tidelog.produce(topic, "plain")
    settings = {"bootstrap.servers": tidelog.bootstrap, "log_level": 0}
    producer = Producer(settings | {"transactional.id": topic})
    producer.init_transactions(TIMEOUT_SECONDS)
    producer.begin_transaction()
    producer.produce(topic, "cut")
    producer.flush(TIMEOUT_SECONDS)
    tidelog(f"topic alter {topic} --config segment.ms=1")
    # Only a closed segment has an index file.
    until("the roll", (former.data / f"partitions/{topic}-0/{0:020}.index").exists)
    tidelog(f"topic alter {topic} --config segment.ms=1d")
    producer.commit_transaction(TIMEOUT_SECONDS)

    def is_uploaded() -> bool:
        (described,) = tidelog.json(f"topic describe {topic}")
        return bool(described["partitions"][0]["pending_upload_offset"] == 2)

    until("the upload", is_uploaded)


def fill_store(former: Broker) -> None:
    topics = [f"{stage}-{use}" for stage in STAGES for use in ["owned", "read-only"]]
    with former.running(signal.SIGKILL):
        for topic in [*topics, SPARE]:
            upload_cut_transaction(former, topic)


def write(context: Context, stage: str) -> None:
    for use, option in [("owned", "--take-over"), ("read-only", "--read-only")]:
        (report,) = context.tidelog.json(f"topic recover {stage}-{use} {option}")
        (cut,) = report["partitions"][0]["cut_transactions"]
        expect((cut["was_committed"], cut["is_committed"]), (True, False))

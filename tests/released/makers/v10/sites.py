"""A broker with the features of version 10, its backup, and a standby that has failed over."""

import shutil
import signal
from pathlib import Path

from confluent_kafka import Producer
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from ..broker import Broker, Settings
from ..context import CHECKPOINT, JOURNAL, TIMEOUT_SECONDS, Context, expect, until
from ..mqtt import LONGEST_SECONDS, Session
from ..v8.sites import listen

DIRECTORIES = ["active", "backup", "standby"]
LINK = "everything"
# Their states are too large for a checkpoint, which therefore refers to a state file.
PRODUCERS = 100


def write_producers(context: Context, stage: str) -> None:
    topic = f"{stage}-producers"
    context.tidelog(f"topic create {topic} --partitions 1")
    settings = {"bootstrap.servers": context.tidelog.bootstrap, "log_level": 0}
    producers = [
        Producer(settings | {"enable.idempotence": True}) for _ in range(PRODUCERS)
    ]
    for producer in producers:
        producer.produce(topic, "once")
    for producer in producers:
        expect(producer.flush(TIMEOUT_SECONDS), 0)


def write_retained(context: Context, stage: str) -> None:
    writer = Session(context, stage).open()
    properties = Properties(PacketTypes.PUBLISH)
    properties.MessageExpiryInterval = LONGEST_SECONDS
    sent = writer.publish(f"state/{stage}", "expiring", 1, True, properties)
    until("PUBACK", sent.is_published)
    writer.close()


def write_dead_letters(context: Context, stage: str) -> None:
    """One dead letter has moved, and one waits for an exchange."""
    tidelog = context.tidelog
    target = f"dead.letter.routing.key={stage}-dead"
    tidelog(f"queue create {stage}-dead")
    for queue, exchange in [("moving", ""), ("waiting", f"{stage}-missing")]:
        settings = f"--config dead.letter.exchange={exchange} --config {target}"
        tidelog(f"queue create {stage}-{queue} {settings}")
        tidelog(f"queue send {stage}-{queue} {queue}")
        tidelog(f"queue take {stage}-{queue} --reject")
    described = f"queue describe {stage}-dead"
    until("the dead letter", lambda: tidelog.json(described)[0]["depth"])


def write(
    binary: Path, room: Path, archive: Path, settings: Settings
) -> tuple[Context, Context]:
    """Returns the contexts of `active` and `standby`."""
    active = Broker(binary, room / "active", settings)
    mirror = Broker(binary, room / "standby", settings)
    mirror.add_settings({"link.source.c0.bootstrap.servers": active.bootstrap})
    context, mirrored = listen(active), listen(mirror)
    with mirror.running(signal.SIGKILL):
        for stage, end in [(CHECKPOINT, signal.SIGTERM), (JOURNAL, signal.SIGKILL)]:
            with active.running(end):
                for feature in [write_producers, write_retained, write_dead_letters]:
                    feature(context, stage)
                if stage == JOURNAL:
                    active.tidelog(f"cluster backup {archive / 'backup'}")
                    for queue in context.tidelog.json("queue list"):
                        line = f"queue describe {queue['queue']}"
                        context.describe_command(
                            line, "oldest_ms", "state", "partitions"
                        )
                    mirror.tidelog(f"link create {LINK} --source c0 --everything")
                    mirror.tidelog(f"link check {LINK} --timeout 60s")
        mirror.tidelog(f"link failover {LINK}")
        line = f"link describe {LINK}"
        described = mirror.tidelog.json(line)[0]
        response = [{name: described[name] for name in ["state", "last_check"]}]
        mirrored.descriptions.append({"command": line, "response": response})
    expect(any((active.data / "checkpoints").glob("*.state")), True)
    shutil.copytree(active.data, archive / "active")
    shutil.copytree(mirror.data, archive / "standby")
    return context, mirrored

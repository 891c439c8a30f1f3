"""Times that are counted instead of dated: of an idle queue, of records and of producers."""

import time
from pathlib import Path

from confluent_kafka import Producer

from ..broker import Settings
from ..context import CENTURY_MS, TIMEOUT_SECONDS, Context, expect, until

# The broker corrects the idle times of producers once it has run for a sixteenth of this.
SETTINGS: Settings = {"producer.id.expiration.ms": 16_000}
IDLE_EXPIRY_SECONDS = 480


def write(context: Context, stage: str, data: Path) -> None:
    tidelog, topic = context.tidelog, f"{stage}-future"
    expiry = f"idle.expiry.ms={IDLE_EXPIRY_SECONDS * 1000}"
    tidelog(f"queue create {stage}-idle --config {expiry}")
    tidelog(f"queue send {stage}-idle kept")

    lead = "message.timestamp.after.max.ms"
    tidelog(f"topic create {topic} --partitions 1 --config {lead}={2 * CENTURY_MS}")
    producer = Producer({"bootstrap.servers": tidelog.bootstrap, "log_level": 0})
    producer.produce(topic, "early", timestamp=int(time.time() * 1000) + CENTURY_MS)
    expect(producer.flush(TIMEOUT_SECONDS), 0)
    tidelog(f"topic alter {topic} --config {lead}=0 --config retention.ms=1d")
    until("the ages", (data / "partitions" / f"{topic}-0" / "ages").exists)
    # A queue stores its idle time in sixteenths of the expiry, and no request shows that.
    time.sleep(IDLE_EXPIRY_SECONDS / 16 + 2)

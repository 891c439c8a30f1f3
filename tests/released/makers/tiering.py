"""A tiered topic whose early records are only in the store."""

from confluent_kafka import Producer

from .context import CHECKPOINT, TIMEOUT_SECONDS, Context, until

TOPIC = "archive"
FIRST_TIMESTAMP_MS = 1_760_000_000_000


def write(context: Context, stage: str) -> None:
    """Writes a committed, an aborted and a committed transaction, each in its own object.

    A broker takes a checkpoint before it drops segments. The second stage therefore keeps them,
    so that only the journal lists its objects.
    """
    tidelog = context.tidelog
    if stage == CHECKPOINT:
        configs = ["remote.storage.enable=true", "segment.ms=200"]
        configs.append("local.retention.ms=0")
        tidelog(f"topic create {TOPIC}", *(f"--config={each}" for each in configs))
    else:
        tidelog(f"topic alter {TOPIC} --config local.retention.ms=-2")

    def partition() -> dict[str, int]:
        (topic,) = tidelog.json(f"topic describe {TOPIC}")
        return dict(topic["partitions"][0])

    def is_uploaded() -> bool:
        found = partition()
        return found["pending_upload_offset"] == found["end_offset"]

    settings = {"bootstrap.servers": tidelog.bootstrap, "log_level": 0}
    producer = Producer(settings | {"transactional.id": TOPIC})
    producer.init_transactions(TIMEOUT_SECONDS)
    for name in ["first", "aborted", "last"]:
        end = partition()["end_offset"]
        producer.begin_transaction()
        timestamp = FIRST_TIMESTAMP_MS + end
        producer.produce(TOPIC, f"{stage} {name}", timestamp=timestamp)
        producer.flush(TIMEOUT_SECONDS)
        if name == "aborted":
            producer.abort_transaction(TIMEOUT_SECONDS)
        else:
            producer.commit_transaction(TIMEOUT_SECONDS)
        until("the marker", lambda end=end: partition()["end_offset"] == end + 2)
        until("the upload", is_uploaded)
    if stage == CHECKPOINT:
        end = partition()["end_offset"]
        until("the local start", lambda: partition()["local_start_offset"] == end)

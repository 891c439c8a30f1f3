"""The state in the logs of partitions."""

import json
import time
from struct import pack

from .kafka import NO_TAGS, Api, batch, compact, compact_array
from .kind import Kind, ListedKind, Operation
from .wire import call_http, chunks, expect, retry, string

TOPIC = "grown"
FIRST_PARTITION = compact_array(
    [compact(TOPIC) + compact_array([pack(">i", 0)]) + NO_TAGS]
)


class Producers(ListedKind):
    """The size counts states, of which each producer has one in every partition."""

    name, usual_size = "producers", 250_000
    idle_periods = 3
    PARTITIONS = 100

    def prepare(self) -> None:
        self.kafka.create_ready_topic(TOPIC, self.PARTITIONS)

    def add(self, numbers: range) -> None:
        self.kafka.produce(
            TOPIC, map(batch, numbers[:: self.PARTITIONS]), self.PARTITIONS
        )

    def add_one(self) -> None:
        self.kafka.produce(TOPIC, [batch(self.unused())])

    def list_all(self) -> None:
        response = self.kafka.call(Api.DESCRIBE_PRODUCERS, FIRST_PARTITION + NO_TAGS)
        response.skip(4).first_partition().text().at_least(self.size // self.PARTITIONS)

    def check_loaded(self) -> None:
        for partition in range(self.PARTITIONS):
            self.kafka.end_offset(TOPIC, partition)
        self.list_all()


class Segments(Kind):
    """Each record is too late for the segment of the one before."""

    name, usual_size = "segments", 200
    # Every 15 s, the broker syncs the closed segments of a log that has many unsynced ones.
    settle_seconds = 17

    def topic_settings(self) -> dict[str, str]:
        return {"segment.ms": "3600000", "retention.ms": "-1"}

    def prepare(self) -> None:
        self.time_ms = 1
        self.kafka.create_ready_topic(TOPIC, 1, self.topic_settings())

    def write(self, count: int) -> None:
        step_ms = 3_600_001
        times = [self.time_ms + step_ms * (n + 1) for n in range(count)]
        self.time_ms = times[-1]
        expect(self.time_ms < time.time() * 1000, "the log does not grow")
        self.kafka.produce(TOPIC, (batch(time_ms=ms) for ms in times))

    def add(self, numbers: range) -> None:
        # The broker closes no further segments while many are not synced.
        directory = self.broker.directory / "1" / "partitions" / f"{TOPIC}-0"
        while (missing := numbers.stop - len(list(directory.glob("*.log")))) > 0:
            self.write(min(missing, 50))

    def operations(self) -> list[Operation]:
        return [
            Operation("fetch the oldest record", lambda: self.kafka.fetch(TOPIC, 0)),
            Operation(
                "write a record",
                lambda: self.kafka.produce(TOPIC, [batch(time_ms=self.time_ms)]),
            ),
        ]


class RemoteObjects(Segments):
    name, usual_size = "remote-objects", 20

    def settings(self) -> dict[str, object]:
        store = self.broker.directory / "store"
        store.mkdir(parents=True, exist_ok=True)
        return {
            "remote.log.storage.system.enable": "true",
            "remote.storage.url": store.as_uri(),
            "remote.log.manager.task.interval.ms": 10,
        }

    def topic_settings(self) -> dict[str, str]:
        return super().topic_settings() | {
            "remote.storage.enable": "true",
            "local.retention.bytes": "1",
        }

    def add(self, numbers: range) -> None:
        uploads = "tidelog_remote_uploads_total"
        wanted = self.broker.metric(uploads) + len(numbers)
        while self.broker.metric(uploads) < wanted:
            self.write(1)
            time.sleep(0.02)


class AbortedTransactions(Kind):
    name, usual_size = "aborted-transactions", 2000

    def settings(self) -> dict[str, object]:
        return {"transaction.partition.verification.enable": "false"}

    def prepare(self) -> None:
        self.kafka.create_ready_topic(
            TOPIC,
            1,
            {"segment.ms": "3600000", "message.timestamp.after.max.ms": str(2**62)},
        )

    def add(self, numbers: range) -> None:
        """Fills a segment, and closes it with a much later record."""
        self.first_offset = self.kafka.end_offset(TOPIC)
        for chunk in chunks(numbers, 100):
            batches = (batch(n, is_transactional=True) for n in chunk)
            self.kafka.produce(TOPIC, batches, transaction=string("aborted"))
            markers = (
                pack(">qh?", n, 0, False) + FIRST_PARTITION + bytes(4) + NO_TAGS
                for n in chunk
            )
            response = self.kafka.call(
                Api.WRITE_TXN_MARKERS, compact_array(markers) + NO_TAGS
            )
            response.first().skip(8).first_partition()
        self.kafka.produce(
            TOPIC, [batch(time_ms=int(time.time() * 1000) + numbers.stop * 3_600_000)]
        )

    def operations(self) -> list[Operation]:
        return [
            Operation(
                "fetch a record", lambda: self.kafka.fetch(TOPIC, self.first_offset)
            )
        ]


class Schemas(ListedKind):
    name, usual_size = "schemas", 200

    def settings(self) -> dict[str, object]:
        return {"schema.registry.enable": "true"}

    def prepare(self) -> None:
        retry(self.add_one)

    def add(self, numbers: range) -> None:
        for n in numbers:
            schema = {
                "type": "record",
                "name": f"r{n}",
                "fields": [{"name": "id", "type": "long"}],
            }
            call_http(
                self.broker.http_port,
                "POST",
                f"/subjects/s{n}/versions",
                {"schema": json.dumps(schema)},
            )

    def list_all(self) -> None:
        count = len(json.loads(call_http(self.broker.http_port, "GET", "/subjects")))
        expect(count >= self.size, f"only {count} subjects")


KINDS: list[type[Kind]] = [
    Producers,
    Segments,
    RemoteObjects,
    AbortedTransactions,
    Schemas,
]

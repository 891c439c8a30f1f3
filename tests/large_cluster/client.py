"""Writes and reads one topic with librdkafka."""

import logging
from contextlib import closing

from brokers import Cluster, Failure
from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)

TOPIC = "numbers"
RECORDS_PER_WRITE = 10
# The values by partition and offset.
Records = dict[tuple[int, int], bytes]


def settings(cluster: Cluster) -> dict[str, object]:
    return {
        "bootstrap.servers": cluster.bootstrap,
        "logger": logging.getLogger("librdkafka"),
    }


class Client:
    """One idempotent producer, which lives through the kill as an application's would."""

    def __init__(self, cluster: Cluster, partitions: int) -> None:
        self.cluster, self.partitions = cluster, range(partitions)
        self.acknowledged: Records = {}
        self.sent = 0
        # The test's own deadline limits the delivery.
        durable = {"acks": "all", "enable.idempotence": True, "message.timeout.ms": 0}
        self.producer = Producer(settings(cluster) | durable)

    def wait_settled(self) -> int:
        """Waits until every broker leads a partition and all replicas are in sync. Returns the controller."""
        controller = -1

        def obstacle() -> str | None:
            nonlocal controller
            try:
                metadata = self.producer.list_topics(TOPIC, timeout=5)
            except KafkaException as error:
                return f"the client has no metadata: {error}"
            partitions = metadata.topics[TOPIC].partitions.values()
            leaders = {it.leader for it in partitions} & metadata.brokers.keys()
            if others := sorted(set(self.cluster.ids) - leaders):
                return f"brokers {others} lead no partition"
            if lagging := [
                it.id for it in partitions if len(it.isrs) < len(it.replicas)
            ]:
                return f"partitions {lagging} are under-replicated"
            controller = metadata.controller_id
            return "there is no controller" if controller < 0 else None

        self.cluster.wait(obstacle)
        return controller

    def write(self) -> None:
        """Writes unique values to every partition, and waits for all acknowledgements."""
        pending: dict[bytes, int] = {}
        errors = []

        def on_delivery(error: KafkaError | None, message: Message) -> None:
            partition, offset = pending.pop(message.value()), message.offset()
            if error:
                errors.append(f"a write to partition {partition} failed: {error}")
            elif (partition, offset) in self.acknowledged:
                errors.append(f"partition {partition} has reused offset {offset}")
            else:
                self.acknowledged[partition, offset] = message.value()

        def obstacle() -> str | None:
            self.producer.flush(1)
            if errors:
                raise Failure(errors[0])
            waiting = sorted(set(pending.values()))
            return (
                f"partitions {waiting} have unacknowledged writes" if waiting else None
            )

        for partition in self.partitions:
            for _ in range(RECORDS_PER_WRITE):
                self.sent += 1
                value = str(self.sent).encode()
                pending[value] = partition
                self.producer.produce(
                    TOPIC, value, partition=partition, on_delivery=on_delivery
                )
        self.cluster.wait(obstacle)

    def verify(self) -> None:
        """The topic must have exactly the acknowledged records, at their offsets."""
        read = self.read()
        missing = sorted(self.acknowledged.items() - read.items())
        surplus = sorted(read.items() - self.acknowledged.items())
        if missing or surplus:
            raise Failure(
                f"{len(missing)} records are missing and {len(surplus)} are surplus; "
                f"the first, by partition and offset, are {missing[:5]} and {surplus[:5]}"
            )

    def read(self) -> Records:
        records: Records = {}
        pending = set(self.partitions)
        # librdkafka demands a group, which the consumer never joins.
        own = {
            "group.id": "unused",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
        }
        consumer = Consumer(settings(self.cluster) | own)

        def obstacle() -> str | None:
            for message in consumer.consume(10_000, 0.1):
                if not (error := message.error()):
                    records[message.partition(), message.offset()] = message.value()
                elif error.code() == KafkaError._PARTITION_EOF:
                    pending.discard(message.partition())
                else:
                    raise Failure(
                        f"cannot read partition {message.partition()}: {error}"
                    )
            return f"partitions {sorted(pending)} are not read" if pending else None

        with closing(consumer):
            consumer.assign([TopicPartition(TOPIC, it, 0) for it in self.partitions])
            self.cluster.wait(obstacle)
        return records

"""Reads what transactions have committed, with confluent-kafka."""

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from harness import until


class Committed:
    """The committed values of a topic's first partition."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        self.values: list[str] = []
        self.consumer = Consumer(
            {
                "bootstrap.servers": bootstrap,
                "group.id": "check",
                "enable.auto.commit": False,
                "isolation.level": "read_committed",
            }
        )
        self.consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])

    def up_to(self, last: str) -> list[str]:
        """All values so far, once `last` is among them."""

        def has_last() -> bool:
            records = self.consumer.consume(10_000, 0.1)
            self.values += [
                record.value().decode() for record in records if not record.error()
            ]
            return last in self.values

        until(f"the value {last} is committed", has_last)
        return self.values

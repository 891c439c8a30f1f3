"""tiered.py BOOTSTRAP TOPIC

Writes 40 MB in transactions to partition 0, and prints "OFFSET TIMESTAMP KEY VALUE" for each
record in offset order. The key is the outcome of the record's transaction. Aborted records lie
between the committed ones, and both kinds of transaction span the range from 33 to 39 MB.
"""

import itertools
import random
import sys
import time
from collections.abc import Iterator

from confluent_kafka import KafkaError, Message, Producer

ROUNDS = 40
VALUE_BYTES = 1000
TIMEOUT_SECONDS = 60


class Writer:
    """Ends a transaction after `rounds` calls of `write`."""

    def __init__(self, bootstrap: str, outcome: str, records: int, rounds: int) -> None:
        self.outcome, self.records, self.rounds = outcome, records, rounds
        self.producer = Producer(
            {
                "bootstrap.servers": bootstrap,
                "transactional.id": f"tiered-{outcome}",
                "retry.backoff.ms": 10,
            }
        )
        self.producer.init_transactions(TIMEOUT_SECONDS)

    def write(self, topic: str, number: int, timestamps: Iterator[int]) -> None:
        if number % self.rounds == 0:
            self.producer.begin_transaction()
        for timestamp in itertools.islice(timestamps, self.records):
            self.producer.produce(
                topic,
                key=self.outcome,
                value=random.randbytes(VALUE_BYTES // 2).hex(),
                partition=0,
                timestamp=timestamp,
                on_delivery=print_record,
            )
        assert self.producer.flush(TIMEOUT_SECONDS) == 0
        if (number + 1) % self.rounds != 0:
            return
        if self.outcome == "committed":
            self.producer.commit_transaction(TIMEOUT_SECONDS)
        else:
            self.producer.abort_transaction(TIMEOUT_SECONDS)


def print_record(error: KafkaError | None, record: Message) -> None:
    assert error is None, error
    key, value = record.key().decode(), record.value().decode()
    print(record.offset(), record.timestamp()[1], key, value)


def main() -> None:
    bootstrap, topic = sys.argv[1:]
    # Later than the transaction markers, which a look-up by time would otherwise find.
    timestamps = itertools.count(int(time.time() + 1800) * 1000, 2)
    writers = [
        Writer(bootstrap, "committed", records=1000, rounds=10),
        Writer(bootstrap, "aborted", records=5, rounds=8),
    ]
    for number in range(ROUNDS):
        for writer in writers:
            writer.write(topic, number, timestamps)


if __name__ == "__main__":
    main()

"""The driver of librdkafka. clients.py describes its input and output."""

import os
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

BOOTSTRAP, TOPIC = sys.argv[1:]
CONFIG = {"bootstrap.servers": BOOTSTRAP}
VALUE = os.urandom(2000)
PAUSE_SECONDS = 0.25


def report(name: str, partition: int | None) -> None:
    os.write(1, f"{name} {partition}\n".encode())


def write(name: str, partitions: int) -> None:
    def delivered(error: KafkaError | None, message: Message) -> None:
        if error is None:
            report(name, message.partition())

    producer = Producer(CONFIG)
    while True:
        for partition in range(partitions):
            producer.produce(TOPIC, VALUE, partition=partition, on_delivery=delivered)
        time.sleep(PAUSE_SECONDS)
        producer.poll(0)


def group(name: str, _partitions: int) -> None:
    consumer = Consumer(CONFIG | {"group.id": name})
    consumer.subscribe([TOPIC])
    while True:
        messages = consumer.consume(10_000, PAUSE_SECONDS)
        read = {message.partition() for message in messages if not message.error()}
        try:
            if read:
                consumer.commit(asynchronous=False)
            for partition in read:
                report(name, partition)
        except KafkaException as error:
            print(name, error, file=sys.stderr)


def transaction(name: str, partitions: int) -> None:
    while True:
        try:
            producer = Producer(CONFIG | {"transactional.id": name})
            producer.init_transactions()
            while True:
                producer.begin_transaction()
                for partition in range(partitions):
                    producer.produce(TOPIC, VALUE, partition=partition)
                producer.commit_transaction()
                for partition in range(partitions):
                    report(name, partition)
                time.sleep(PAUSE_SECONDS)
        except KafkaException as error:
            print(name, error, file=sys.stderr)


for line in sys.stdin:
    role, client, count = line.split()
    target = {"write": write, "group": group, "transaction": transaction}[role]
    threading.Thread(target=target, args=(client, int(count)), daemon=True).start()

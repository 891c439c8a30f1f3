"""The teams' cluster with webhooks and quick retention, and the third-party clients that observe it."""

import base64
import itertools
import json
import os
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from typing import Any, NamedTuple

import pika
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from launcher.broker import Settings
from ports import free_port

from ..framework.servers import HOST, wait_until
from ..teams import cluster as teams
from ..teams.cluster import PASSWORD

# The webhooks are paused before their first record, so nothing listens here.
RECEIVER = f"{HOST}:{free_port()}"
TIMEOUT = 60


class Record(NamedTuple):
    partition: int
    offset: int
    time_ms: int
    key: str | None
    value: str


class Cluster(teams.Cluster):
    _canaries = itertools.count()

    def own_settings(self, broker: int) -> Settings:
        return {
            **super().own_settings(broker),
            "rest.enable": "true",
            "webhook.targets": RECEIVER,
            "log.retention.check.interval.ms": 200,
            "log.cleaner.backoff.ms": 200,
            "group.initial.rebalance.delay.ms": 0,
            "offsets.topic.num.partitions": 3,
        }

    def settings_of(self, user: str) -> dict[str, Any]:
        return {
            "bootstrap.servers": f"{HOST}:{self.listeners[1]['kafka']}",
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.username": user,
            "sasl.password": PASSWORD,
            "log_level": 0,
        }

    def producer(self, user: str = "admin", **settings: Any) -> Producer:
        return Producer(self.settings_of(user) | {"linger.ms": 0} | settings)

    def consumer(self, group: str, user: str = "admin") -> Consumer:
        own = {"group.id": group, "enable.auto.commit": False, "fetch.wait.max.ms": 10}
        return Consumer(self.settings_of(user) | own | {"enable.partition.eof": True})

    @contextmanager
    def channel(self, user: str = "admin") -> Iterator[Any]:
        login = pika.PlainCredentials(user, PASSWORD)
        address = pika.ConnectionParameters(HOST, self.listeners[1]["amqp"], "/", login)
        with pika.BlockingConnection(address) as connection:
            yield connection.channel()

    def http(self, listener: str, method: str, path: str, body: Any = None) -> Any:
        """Returns None for status 404."""
        login = base64.b64encode(f"admin:{PASSWORD}".encode()).decode()
        request = urllib.request.Request(
            f"http://{HOST}:{self.listeners[1][listener]}{path}",
            None if body is None else json.dumps(body).encode(),
            {"Authorization": f"Basic {login}", "Content-Type": "application/json"},
            method=method,
        )
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(request, timeout=TIMEOUT) as response:
                return json.loads(response.read() or "{}")
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            raise RuntimeError(f"{method} {path}: {error.read()!r}") from error

    def run_as(self, user: str, *words: str) -> tuple[bool, str]:
        """Returns whether the command has succeeded, and all that it has printed."""
        login = ["--sasl-user", user, "--sasl-password-file", str(self.password_file)]
        login += ["--sasl-mechanism", "SCRAM-SHA-256"]
        bootstrap = f"{HOST}:{self.listeners[1]['kafka']}"
        done = subprocess.run(
            [str(self.binary), *words, *login, "--bootstrap", bootstrap],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
            env={**os.environ, "TIDELOG_PROFILES": os.devnull},
        )
        return done.returncode == 0, done.stdout

    def partitions(self, topics: Iterable[str]) -> list[TopicPartition]:
        known = self.kafka.list_topics(timeout=TIMEOUT).topics
        return [
            TopicPartition(topic, index)
            for topic in topics
            for index in (known[topic].partitions if topic in known else ())
        ]

    def read(self, topics: Iterable[str]) -> dict[str, set[Record]]:
        """Returns the committed records of those topics that exist."""
        partitions = self.partitions(topics)
        found: dict[str, set[Record]] = {it.topic: set() for it in partitions}
        with closing(self.consumer("observer")) as consumer:
            for partition in partitions:
                partition.offset = -2
            consumer.assign(partitions)
            pending = {(it.topic, it.partition) for it in partitions}
            while pending:
                it = consumer.poll(TIMEOUT)
                assert it is not None, f"no end of {pending}"
                topic, index, key = str(it.topic()), it.partition() or 0, it.key()
                if (error := it.error()) is None:
                    place = (index, it.offset() or 0, it.timestamp()[1])
                    value = (it.value() or b"").decode()
                    found[topic].add(
                        Record(*place, key.decode() if key else None, value)
                    )
                elif error.code() == KafkaError._PARTITION_EOF:
                    pending.discard((topic, index))
        return found

    def settle(self) -> None:
        """Waits until the brokers' background work has made several passes, as a topic's retention shows."""
        name = f"canary-{next(self._canaries)}"
        self.command("topic", "create", name, "-p", "1", "-c", "retention.ms=1")
        producer, partition = self.producer(), TopicPartition(name, 0)
        with closing(self.consumer("observer")) as consumer:

            def is_empty() -> bool:
                offsets = consumer.get_watermark_offsets(partition, TIMEOUT)
                return bool(offsets[0] == offsets[1])

            for _ in range(3):
                producer.produce(name, b"")
                producer.flush(TIMEOUT)
                wait_until("retention", is_empty, interval=0.1)

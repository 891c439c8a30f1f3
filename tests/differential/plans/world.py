"""A random state of topics, groups, queues, dead letters, webhooks and ACLs, and what clients see of it."""

import random
import time
from contextlib import closing
from dataclasses import dataclass
from typing import Any

from confluent_kafka import TopicPartition
from pika.exceptions import ChannelClosedByBroker

from ..framework.servers import wait_until
from .cluster import RECEIVER, TIMEOUT, Cluster, Record

HOUR_MS = 3_600_000
TARGETS = ("queue", "exchange", "missing")


@dataclass
class View:
    """What exists, with its records, its committed offsets, or its number of ready messages."""

    topics: dict[str, set[Record]]
    groups: dict[str, dict[tuple[str, int], int]]
    queues: dict[str, int]
    webhooks: set[str]

    def unread(self, group: str, topic: str, from_start: bool) -> set[Record]:
        """What the group would read. `from_start` decides for the partitions in which it has no position."""
        commits, records = self.groups[group], self.topics.get(topic, set())
        return {
            it
            for it in records
            if it.offset
            >= commits.get((topic, it.partition), 0 if from_start else 1 << 62)
        }


class World:
    """The topic `log` has two groups. The queue `jobs` has a topic of its own, and sends its dead letters to `failed`."""

    def __init__(self, cluster: Cluster, seed: int, choice: random.Random) -> None:
        self.cluster, self.choice, self.prefix = cluster, choice, f"s{seed}"
        self.log, self.state, self.jobs, self.failed, self.dlx = self._names(
            "log", "state", "jobs", "failed", "dlx"
        )
        self.billing, self.audit, self.copy, self.hook, self.new = self._names(
            "billing", "audit", "copy", "hook", "new"
        )
        self.hook_queue = f"webhook.{self.hook}"
        self.now_ms = int(time.time() * 1000)
        self.partitions = choice.randint(1, 3)
        self.has_keys = choice.random() < 0.5
        self.target = choice.choice(TARGETS)
        self.user: str = "admin"
        # The names that ACLs hide from `user`.
        self.hidden: set[str] = set()

    def _names(self, *kinds: str) -> list[str]:
        return [f"{self.prefix}{kind}" for kind in kinds]

    def run(self, line: str) -> Any:
        return self.cluster.command(*line.split())

    def build(self) -> None:
        self.create_log()
        self.run(f"topic create {self.state} -p 1 -c cleanup.policy=compact")
        self.produce(self.state, 3, keyed=True)
        self.create_jobs()
        read = self.choice.choice((self.log, self.jobs))
        self.run(f"queue create {self.copy} --topic {read}")
        hook = {"name": self.hook, "topic": self.log, "url": f"http://{RECEIVER}/"}
        self.cluster.http("http", "POST", "/webhooks", hook)
        self.cluster.http("http", "POST", f"/webhooks/{self.hook}/pause", {})
        self.fill_log()
        self.produce(self.jobs, self.choice.randint(8, 14))
        self.commit(self.billing, self.log)
        self.commit(self.billing, self.state)
        self.commit(self.audit, self.choice.choice((self.log, self.jobs)))

    def create_log(self) -> None:
        settings = "-c retention.consumed.ms=0 -c min.cleanable.dirty.ratio=0"
        self.run(f"topic create {self.log} -p {self.partitions} {settings}")

    def create_jobs(self) -> None:
        if self.target != "missing" and self.count(self.failed) is None:
            self.run(f"queue create {self.failed}")
        if self.target == "exchange":
            with self.cluster.channel() as channel:
                channel.exchange_declare(self.dlx, "fanout", durable=True)
                channel.queue_bind(self.failed, self.dlx)
            self.run(f"queue create {self.jobs} -c dead.letter.exchange={self.dlx}")
        else:
            self.run(f"queue create {self.jobs} --dead-letter-queue {self.failed}")

    def fill_log(self) -> None:
        """Old records are followed by new ones, and some of them are in transactions."""
        self.produce(self.log, self.choice.randint(6, 12), age_ms=5 * HOUR_MS)
        producer = self.cluster.producer(**{"transactional.id": self.prefix})
        producer.init_transactions(TIMEOUT)
        for _ in range(self.choice.randint(0, 4)):
            producer.begin_transaction()
            self.produce(self.log, 2, producer=producer)
            is_committed = self.choice.random() < 0.6
            end = (
                producer.commit_transaction
                if is_committed
                else producer.abort_transaction
            )
            end(TIMEOUT)
        self.produce(self.log, self.choice.randint(4, 9))

    def produce(
        self,
        topic: str,
        count: int,
        age_ms: int = 0,
        keyed: bool = False,
        producer: Any = None,
    ) -> None:
        producer = producer or self.cluster.producer()
        for at in range(count):
            has_key = keyed or (topic == self.log and self.has_keys)
            producer.produce(
                topic,
                f"v{self.choice.getrandbits(32)}",
                f"k{self.choice.randrange(4)}" if has_key else None,
                partition=at % self.partitions if topic == self.log else 0,
                timestamp=int(time.time() * 1000) - age_ms,
            )
        assert producer.flush(TIMEOUT) == 0

    def commit(self, group: str, topic: str, offset: int | None = None) -> None:
        """Commits in the first partition, and in some of the others."""
        partitions = self.cluster.partitions([topic])
        chosen = [
            it for it in partitions if not it.partition or self.choice.random() < 0.4
        ]
        for partition in chosen:
            partition.offset = self.choice.randint(0, 2) if offset is None else offset
        with closing(self.cluster.consumer(group)) as consumer:
            consumer.commit(offsets=chosen, asynchronous=False)

    def restrict(self, needed: list[str]) -> None:
        """Makes `user` one who may do everything with the needed names, and with some of the others."""
        self.user = f"{self.prefix}user"
        self.cluster.add_users([self.user])
        others = [self.billing, self.audit, self.copy, self.hook_queue]
        self.hidden = {
            it for it in others if it not in needed and self.choice.random() < 0.6
        }
        names = {
            *others,
            *needed,
            self.log,
            self.state,
            self.jobs,
            self.failed,
            self.dlx,
        }
        names |= {f"{self.log}.dlq", "tidelog-redrive"}
        options = " ".join(f"--topic {it} --group {it}" for it in names - self.hidden)
        self.run(f"acl add --user {self.user} --all {options}")

    def take(self, queue: str, count: int, succeeds: bool) -> list[bytes]:
        bodies = []
        with self.cluster.channel() as channel:
            for _ in range(count):
                method, _, body = wait_until(
                    f"a job of {queue}",
                    lambda: (it := channel.basic_get(queue))[0] and it,
                )
                if succeeds:
                    channel.basic_ack(method.delivery_tag)
                else:
                    channel.basic_reject(method.delivery_tag, requeue=False)
                bodies.append(body)
            channel.queue_declare(queue, passive=True)
        return bodies

    def count(self, queue: str) -> int | None:
        try:
            with self.cluster.channel() as channel:
                return int(
                    channel.queue_declare(queue, passive=True).method.message_count
                )
        except ChannelClosedByBroker as error:
            assert error.reply_code == 404, error
            return None

    def view(self) -> View:
        topics = self.cluster.read(
            (self.log, self.state, self.jobs, self.failed, self.new)
        )
        groups = {}
        for group in (self.billing, self.audit):
            partitions = self.cluster.partitions(topics)
            with closing(self.cluster.consumer(group)) as consumer:
                commits: list[TopicPartition] = consumer.committed(partitions, TIMEOUT)
            groups[group] = {
                (it.topic, it.partition): it.offset for it in commits if it.offset >= 0
            }
        names = (self.log, self.jobs, self.failed, self.copy, self.new)
        queues = {it: count for it in names if (count := self.count(it)) is not None}
        hook = self.cluster.http("http", "GET", f"/webhooks/{self.hook}")
        return View(topics, groups, queues, {self.hook} if hook else set())

    def fate_of_failure(self, queue: str) -> str:
        """Lets a job fail, and says where it is afterwards."""

        def state() -> tuple[int, int, int]:
            (it,) = self.run(f"queue describe {queue}")
            return (
                it["dead_letters"] or 0,
                it["dead_letters_due"] or 0,
                self.count(queue) or 0,
            )

        self.produce(queue, 1)
        self.cluster.settle()
        before = state()
        self.take(queue, 1, succeeds=False)
        self.cluster.settle()
        written, waiting, ready = (
            new - old for new, old in zip(state(), before, strict=True)
        )
        if ready == 0:
            return "returns"
        return "waits" if waiting > 0 else "forwarded" if written > 0 else "discarded"

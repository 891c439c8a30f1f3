"""The cases of interfaces.py. Each yields all samples of its loads."""

import base64
import functools
import os
import shutil
from collections.abc import Callable, Iterator

from .interface_cluster import Comparison, Cost, InterfaceCluster

# Bytes of a value, and the number of records.
RECORDS = [(100, 500_000), (1024, 100_000)]
MESSAGES = [(1024, 30_000), (10_240, 5_000)]
BACKUP_TOPICS = [20, 200]
CONSOLE_RESOURCES = [200, 2000]
PAGE_SAMPLE_SECONDS = 0.3
PROJECT = "projects/bench"


def rounds(
    cluster: InterfaceCluster, sizes: list[tuple[int, int]]
) -> Iterator[tuple[int, int]]:
    for size, count in sizes:
        for _ in range(cluster.options.samples):
            yield size, cluster.scaled(count)


def lines(cluster: InterfaceCluster) -> Iterator[Comparison]:
    """Six partitions. Both producers are idempotent, and the consumers discard their output."""
    file, tidelog, kcat = cluster.scratch / "lines", cluster.tidelog, cluster.kcat
    for size, count in rounds(cluster, RECORDS):
        load = f"{count:,} × {size:,} B"
        file.write_bytes((base64.b64encode(os.urandom(size))[:size] + b"\n") * count)
        topic, other = cluster.new_name(), cluster.new_name()
        for name in (topic, other):
            cluster.run("create", topic=name)
        yield Comparison(
            f"produce {load}",
            cluster.cost(tidelog, "produce", topic, "--file", file),
            cluster.cost(kcat, "-Pt", other, "-Xenable.idempotence=true", "-l", file),
        )
        # With its default limits, librdkafka pauses for a second whenever its queue is full.
        read = ["-Ct", topic, "-c", count, "-Xqueued.min.messages=10000000"]
        read.append("-Xqueued.max.messages.kbytes=2000000")
        yield Comparison(
            f"consume {load}",
            cluster.cost(tidelog, "consume", topic),
            cluster.cost(kcat, *read),
        )
        yield Comparison(
            f"consume {load} as JSON",
            cluster.cost(tidelog, "consume", topic, "--output", "json"),
            cluster.cost(kcat, *read, "-J"),
        )
        for name in (topic, other):
            cluster.run("delete", topic=name)


def pass_messages(
    cluster: InterfaceCluster, name: str, urls: str, size: int, count: int
) -> Cost:
    return cluster.load_cost(
        "pass",
        brokers=urls,
        topic=name,
        partitions=1,
        clients=cluster.nodes,
        size=size,
        records=count,
    )


def through_share_group(cluster: InterfaceCluster, size: int, count: int) -> Cost:
    name = cluster.new_name()
    cluster.run("create", topic=name, partitions=1)
    cost = pass_messages(cluster, name, cluster.bootstrap, size, count)
    cluster.run("delete", topic=name)
    return cost


def through_queue(cluster: InterfaceCluster, urls: str, size: int, count: int) -> Cost:
    name = cluster.new_name()
    cluster.tidelog("queue", "create", name, "--partitions", 1)
    cost = pass_messages(cluster, name, urls, size, count)
    cluster.tidelog("queue", "delete", name)
    return cost


def through_pubsub(cluster: InterfaceCluster, size: int, count: int) -> Cost:
    name = cluster.new_name()
    topic, subscription = f"{PROJECT}/topics/{name}", f"{PROJECT}/subscriptions/{name}"
    cluster.pubsub("PUT", topic)
    cluster.pubsub("PUT", subscription, topic=topic)
    cost = pass_messages(cluster, name, cluster.urls("pubsub", "pubsub"), size, count)
    cluster.pubsub("DELETE", subscription)
    cluster.pubsub("DELETE", topic)
    return cost


def queues(cluster: InterfaceCluster) -> Iterator[Comparison]:
    """Senders write batches to one queue, while three consumers acknowledge every message."""
    stomp, service_bus = cluster.urls("stomp", "stomp"), cluster.urls("sb", "amqp")
    for size, count in rounds(cluster, MESSAGES):
        reference = through_share_group(cluster, size, count)
        for protocol, cost in [
            ("Pub/Sub", through_pubsub(cluster, size, count)),
            ("STOMP", through_queue(cluster, stomp, size, count)),
            ("Service Bus", through_queue(cluster, service_bus, size, count)),
        ]:
            yield Comparison(f"{protocol}, {count:,} × {size:,} B", cost, reference)


def back_up_and_restore(
    cluster: InterfaceCluster,
    load: str,
    references: tuple[Cost, Cost],
    clear: Callable[..., object],
) -> Iterator[Comparison]:
    """`references` are the costs of writing and reading the cluster's contents, which `clear` deletes."""
    directory, (written, read) = cluster.scratch / "backup", references
    saved = cluster.cost(cluster.tidelog, "cluster", "backup", directory)
    clear()
    restored = cluster.cost(cluster.tidelog, "cluster", "restore", directory)
    clear()
    shutil.rmtree(directory)
    yield Comparison(f"back up {load}", saved, read)
    yield Comparison(f"restore {load}", restored, written)


def backup(cluster: InterfaceCluster) -> Iterator[Comparison]:
    """One topic of six partitions. The reference consumer writes no files."""
    for size, count in rounds(cluster, RECORDS):
        name = cluster.new_name()
        cluster.run("create", topic=name)
        references = (
            cluster.load_cost("produce", topic=name, size=size, records=count),
            cluster.load_cost("consume", topic=name, records=count),
        )
        clear = functools.partial(cluster.run, "delete", topic=name)
        load = f"{count:,} × {size:,} B"
        yield from back_up_and_restore(cluster, load, references, clear)


def topics(cluster: InterfaceCluster) -> Iterator[Comparison]:
    """Each topic has one partition, ten records and one consumer group."""
    for size, count in rounds(cluster, [(100, count) for count in BACKUP_TOPICS]):
        flags = {"topic": cluster.new_name(), "topics": count, "partitions": 1}
        references = (
            cluster.load_cost("populate", size=size, records=10, **flags),
            cluster.load_cost("survey", records=10, **flags),
        )
        clear = functools.partial(cluster.run, "clear", **flags)
        yield from back_up_and_restore(cluster, f"{count} topics", references, clear)


def console(cluster: InterfaceCluster) -> Iterator[Comparison]:
    """One client loads the first page of a list. Half of the topics have a consumer group, and half are queues."""
    total = 0
    for wanted in map(cluster.scaled, CONSOLE_RESOURCES):
        added, total = (wanted - total) // 2, wanted
        name = cluster.new_name()
        cluster.run("populate", topic=name, topics=added, partitions=1, records=1)
        amqp, name = cluster.urls("amqp", "amqp"), cluster.new_name()
        cluster.run("declare", brokers=amqp, topic=name, partitions=added, clients=24)
        for _ in range(cluster.options.samples):
            for listed, pages in [
                ("topics", ["", "topics", "topics?sort=size"]),
                ("groups", ["groups", "queues"]),
            ]:
                sample = functools.partial(
                    cluster.load_cost, seconds=PAGE_SAMPLE_SECONDS, http=cluster.http(1)
                )
                reference = sample("list", config=listed)
                for page in pages:
                    cost = sample("get", path=f"/ui/{page}")
                    yield Comparison(f"/ui/{page}, {total:,} topics", cost, reference)


CASES: dict[str, Callable[[InterfaceCluster], Iterator[Comparison]]] = {
    case.__name__: case for case in (lines, queues, backup, topics, console)
}

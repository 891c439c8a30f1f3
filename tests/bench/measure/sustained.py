"""Produce loads that last long enough for every system to write its data to the disk.

Kafka syncs a segment in the background once it is full, and the kernel writes dirty pages back when there are too
many. The segments are therefore small enough to fill several times per sample, and retention deletes only segments
that have been written. What a system has not written when the load ends is synced before its topic is deleted, and
counts towards its bytes written.
"""

import dataclasses
import os
import statistics
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Iterable

from . import cases, disk, disk_limits, java_producer, load, small_batches, space
from .clusters import Cluster
from .report import Row, Samples
from .warmup import Sample

MIB = 1 << 20
RECORD_BYTES = 1024
WARM_UP_SECONDS = 4
# With the default pause of 15 s, the cleaner would miss most samples.
BROKER_SETTINGS = {
    "log.retention.check.interval.ms": 1000,
    "log.cleaner.backoff.ms": 1000,
}


@dataclasses.dataclass(frozen=True)
class Topic:
    partitions: int
    replicas: int
    segment_bytes: int
    retention_bytes: int
    cleanup_policy: str = "delete"

    def most_bytes(self) -> int:
        """Of all replicas, if retention keeps up."""
        per_replica = self.retention_bytes + self.segment_bytes
        return self.partitions * self.replicas * per_replica

    def create(self, cluster: Cluster, case: str) -> str:
        config = {
            "segment.bytes": self.segment_bytes,
            "retention.bytes": self.retention_bytes,
            "cleanup.policy": self.cleanup_policy,
            "min.insync.replicas": self.replicas // 2 + 1,
        }
        return str(
            cases.new_topic(cluster, case, self.partitions, self.replicas, config)
        )


# With large batches, Kafka can outrun the disk until the kernel throttles it at a fifth of the available memory.
# These topics retain about 5 GB, which exceeds that on a machine with 24 GiB.
LARGE = Topic(cases.PARTITIONS, 3, 64 * MIB, 256 * MIB)
# The cleaner bounds this topic, whose keys take 10 MB in each partition.
COMPACTED = dataclasses.replace(LARGE, cleanup_policy="compact")
COMPACTED_KEYS = 60_000
GROUPS = 3
ONE_REPLICA = Topic(1, 1, 256 * MIB, 5120 * MIB)
# With small batches, Kafka is slower than the disk, and would never reach 5 GB.
SMALL = Topic(small_batches.PARTITIONS, 3, 32 * MIB, 32 * MIB)


@dataclasses.dataclass(frozen=True)
class Produced:
    """What a client reports. The time ends with the last acknowledgement."""

    records: int
    seconds: float
    client_cpu_seconds: float


def duration(options: Namespace) -> float:
    seconds = options.sustained_seconds or max(1, 40 * options.scale)
    return float(min(seconds, WARM_UP_SECONDS) if options.warming_up else seconds)


def measure(
    cluster: Cluster, case: str, layout: Topic, produce: Callable[[str], Produced]
) -> Sample:
    space.require(cluster.folder.parent, case, layout.most_bytes())
    topic = layout.create(cluster, case)
    with space.Watch(cluster.folder.parent, cluster.pids) as watch:
        before, cpu_before = disk.counters(cluster.folder), cluster.cpu_seconds()
        produced = produce(topic)
        at_end, cpu = disk.counters(cluster.folder), cluster.cpu_seconds() - cpu_before
        memory = cluster.resident_mib()
        sync_began = time.monotonic()
        os.sync()
        sync_seconds = time.monotonic() - sync_began
    total = produced.records * RECORD_BYTES
    values = {
        "records": produced.records / produced.seconds,
        "bytes": total / produced.seconds,
        "synced_bytes": total / (produced.seconds + sync_seconds),
        "cpu_per_gb": cpu / (total * cases.GB),
        "load_cpu_per_gb": produced.client_cpu_seconds / (total * cases.GB),
        "memory": memory,
        "most_space": watch.highest,
    }
    if before:
        written = disk.counters(cluster.folder)["written"] - before["written"]
        during = at_end["written"] - before["written"]
        values["disk_written"] = during / produced.seconds
        values["written_per_byte"] = written / total
        values["written_later_percent"] = (written - during) / max(written, 1) * 100
    return {f"{case}.{name}": value for name, value in values.items()}


def with_franz_go(
    cluster: Cluster, options: Namespace, case: str, layout: Topic, **flags: int
) -> Sample:
    def produce(topic: str) -> Produced:
        result = load.run(
            "produce",
            cluster.bootstrap,
            topic=topic,
            size=RECORD_BYTES,
            duration=f"{duration(options)}s",
            limit=f"{duration(options) + 600}s",
            **flags,
        )
        if result["failed"]:
            sys.exit(f"{case}: {result['failed']} records were not acknowledged")
        return Produced(
            result["acked"], result["seconds"], result["client_cpu_seconds"]
        )

    return measure(cluster, case, layout, produce)


def large(cluster: Cluster, options: Namespace) -> Sample:
    return with_franz_go(cluster, options, "sustained", LARGE)


def compacted(cluster: Cluster, options: Namespace) -> Sample:
    case = "sustained_compacted"
    return with_franz_go(cluster, options, case, COMPACTED, keys=COMPACTED_KEYS)


def with_groups(cluster: Cluster, options: Namespace) -> Sample:
    """A record counts once every group has read it."""
    flags = {"groups": GROUPS, "partitions": LARGE.partitions}
    return with_franz_go(cluster, options, "sustained_groups", LARGE, **flags)


def one_replica(cluster: Cluster, options: Namespace) -> Sample:
    return with_franz_go(cluster, options, "sustained_rf1", ONE_REPLICA)


def small(cluster: Cluster, options: Namespace) -> Sample:
    batch = small_batches.BATCH_BYTES
    return with_franz_go(cluster, options, "sustained_small", SMALL, batch=batch)


def java(cluster: Cluster, options: Namespace) -> Sample:
    producer = java_producer.shared(options.kafka_version)

    def produce(topic: str) -> Produced:
        before = producer.cpu_seconds()
        records, seconds = producer.produce_for(
            cluster.bootstrap, topic, duration(options), RECORD_BYTES
        )
        return Produced(records, seconds, producer.cpu_seconds() - before)

    # The first of these loads is part of a warm-up, so they are short.
    while producer.completed_loads < small_batches.JAVA_WARM_UP_LOADS - 1:
        measure(cluster, "sustained_java", SMALL, produce)
        cluster.topics.delete_all()
    return measure(cluster, "sustained_java", SMALL, produce)


LOADS = {
    "sustained": large,
    "sustained_compacted": compacted,
    "sustained_groups": with_groups,
    "sustained_small": small,
    "sustained_java": java,
    "sustained_rf1": one_replica,
}


def add_disk_shares(samples: Samples, systems: Iterable[str]) -> None:
    """Relates the disk's rates to its limit: the highest median of `disk_rate` over all systems' samples."""
    systems = list(systems)
    probes = (
        [rate for name in systems for rate in samples.of(name, f"disk_rate.{writers}")]
        for writers in disk_limits.WRITERS
    )
    limit = max((statistics.median(rates) for rates in probes if rates), default=0)
    for name in systems if limit else []:
        for case in LOADS:
            for rate in samples.of(name, f"{case}.disk_written"):
                samples.add(name, {f"{case}.disk_percent": rate / limit * 100})


def rows(case: str, title: str) -> list[Row]:
    return [
        Row(f"{case}.bytes", f"sustained, {title}: MB/s", "{:.0f}", cases.MB),
        Row(f"{case}.synced_bytes", "– including a final sync: MB/s", "{:.0f}", 1e-6),
        Row(f"{case}.disk_percent", "– the disk's rate, % of its limit", "{:.0f}"),
        Row(f"{case}.written_per_byte", "– bytes written per byte produced", "{:.2f}"),
        Row(
            f"{case}.written_later_percent",
            "– of those, written after the load, %",
            "{:.0f}",
            has_ratio=False,
        ),
        Row(f"{case}.cpu_per_gb", "– CPU of all brokers, s per GB"),
        Row(f"{case}.load_cpu_per_gb", "– CPU of the load program, s per GB"),
        Row(f"{case}.memory", "– memory of all brokers, MiB", "{:,.0f}"),
    ]


ROWS = [
    *rows("sustained", "1 KiB in large batches, 6 partitions"),
    *rows("sustained_compacted", f"the same, compacted, {COMPACTED_KEYS:,} keys"),
    *rows(
        "sustained_groups", f"the same, read by {GROUPS} groups at the end of the log"
    ),
    *rows("sustained_small", "1 KiB in batches of 16 KiB, 24 partitions, franz-go"),
    *rows("sustained_java", "1 KiB in Java's default batches, 24 partitions"),
    *rows("sustained_rf1", "1 KiB, one partition, one replica"),
]

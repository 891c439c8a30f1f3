"""The disk's own rate and latency, measured between the loads that they limit.

The brokers are idle meanwhile, so the columns of the systems differ only by the disk's variation. On tmpfs nothing is
measured.
"""

from argparse import Namespace

from . import cases, disk, space
from .clusters import Cluster
from .report import Row
from .warmup import Sample

WRITERS = (1, 8)
TOTAL_BYTES = 10**9
LATENCY_SECONDS = 5
# The cases that are compared with the disk's rate, and how many replicas each writes.
REPLICAS = {"produce1k": 3, "produce1k_rf1": 1}


def rate(cluster: Cluster, options: Namespace) -> Sample:
    if options.warming_up or space.is_tmpfs(cluster.folder):
        return {}
    total = max(int(TOTAL_BYTES * options.scale), max(WRITERS) * disk.WRITE_BYTES)
    space.require(cluster.folder.parent, "disk_rate", total)
    return {
        f"disk_rate.{count}": disk.synced_bytes_per_second(cluster.folder, count, total)
        for count in WRITERS
    }


def latency(cluster: Cluster, options: Namespace) -> Sample:
    if space.is_tmpfs(cluster.folder):
        return {}
    total = cluster.nodes * disk.FILE_BYTES
    space.require(cluster.folder.parent, "disk_latency", total)
    seconds = max(1, LATENCY_SECONDS * options.scale)
    quantiles = disk.small_writes_ms(cluster.folder, cluster.nodes, seconds)
    return {f"disk_latency.{name}": ms for name, ms in quantiles.items()}


def utilization(sample: Sample) -> Sample:
    """The record rate of all replicas, in percent of the disk's highest rate in `sample`."""
    limit = max(sample.get(f"disk_rate.{count}", 0) for count in WRITERS)
    return {
        f"{case}.disk_percent": sample[f"{case}.bytes"] * replicas / limit * 100
        for case, replicas in REPLICAS.items()
        if limit and f"{case}.bytes" in sample
    }


ROWS = [
    Row(
        "disk_rate.1",
        "the disk between the loads, synced writes of 1 MiB: MB/s",
        "{:.0f}",
        cases.MB,
    ),
    Row("disk_rate.8", "– eight at a time: MB/s", "{:.0f}", cases.MB),
    Row(
        "produce1k.disk_percent",
        "– produce 1 KiB, 6 partitions, all three replicas: % of the higher rate",
        "{:.0f}",
    ),
    Row(
        "produce1k_rf1.disk_percent",
        "– produce 1 KiB, one partition, RF 1: % of the higher rate",
        "{:.0f}",
    ),
    Row(
        "disk_latency.p50",
        "the disk between the loads, 3 × 1,000 synced writes/s of 4 KiB: p50, ms",
        "{:.2f}",
    ),
    Row("disk_latency.p99", "– p99, ms", "{:.2f}"),
    Row("disk_latency.p99.9", "– p99.9, ms"),
]

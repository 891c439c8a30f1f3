"""The brokers' CPU time for consumers at the end of the log.

Such consumers need a producer, whose records cost the brokers more than the reads do. The same fixed-rate load
therefore runs twice, without and with consumers, and the difference is charged to the bytes consumed.
"""

import sys
from argparse import Namespace

from . import cases
from .clusters import Cluster
from .report import Row
from .warmup import Sample

CASE = "consume_tail"
# Enough for the difference to exceed the variation of the producer's share.
GROUPS = 8
RECORDS_PER_SECOND = 20_000
RECORD_BYTES = 1024
SECONDS = 6


def added_cpu_per_gb(without_consumers: float, with_consumers: float) -> float:
    """The arguments are CPU seconds per GB produced, and the result is per GB consumed."""
    return (with_consumers - without_consumers) / GROUPS


def run(cluster: Cluster, options: Namespace, groups: int) -> tuple[float, float]:
    """Returns the brokers' CPU seconds per GB produced, and how long after the producer the consumers finished."""
    seconds = max(1, SECONDS * options.scale)
    cases.need_disk(cluster, CASE, seconds * RECORDS_PER_SECOND * RECORD_BYTES)
    result, values = cases.loaded(
        cluster,
        CASE,
        "offer",
        topic=cases.new_topic(cluster, f"{CASE}{groups}", cases.PARTITIONS),
        partitions=cases.PARTITIONS,
        rate=RECORDS_PER_SECOND,
        seconds=seconds,
        size=RECORD_BYTES,
        linger="20ms",
        groups=groups,
    )
    if result["errors"]:
        sys.exit(f"{CASE}: not all records were acknowledged: {result}")
    produced_gb = result["acked"] * RECORD_BYTES * cases.GB
    return values[f"{CASE}.cpu"] / produced_gb, result["groups_lag_seconds"]


def measure(cluster: Cluster, options: Namespace) -> Sample:
    without_consumers, _ = run(cluster, options, 0)
    with_consumers, lag_seconds = run(cluster, options, GROUPS)
    return {
        f"{CASE}.cpu_per_gb": added_cpu_per_gb(without_consumers, with_consumers),
        f"{CASE}.producer_cpu_per_gb": without_consumers,
        f"{CASE}.lag_seconds": lag_seconds,
    }


ROWS = [
    Row(
        f"{CASE}.cpu_per_gb",
        f"consume at the end of the log, {GROUPS} groups at 20 MB/s each: added CPU of all brokers, s per GB",
        "{:.2f}",
    ),
    Row(f"{CASE}.producer_cpu_per_gb", "– CPU for the producer alone, s per GB"),
    Row(f"{CASE}.lag_seconds", "– the consumers' lag at the end, s", "{:.2f}"),
]

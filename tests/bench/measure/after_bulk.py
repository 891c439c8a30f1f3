"""Latency at a low rate, while the brokers and the disk still work off a bulk load."""

import sys
from argparse import Namespace

from . import cases, load
from .clusters import Cluster
from .report import Row
from .warmup import Sample

CASE = "latency_after_bulk"


def latency(cluster: Cluster, options: Namespace) -> Sample:
    """Runs the load of `produce1k`, keeps its topic, and starts the load of `latency` at once."""
    topic = cases.new_topic(cluster, CASE, 1)
    cases.produce1k(cluster, options)
    # No consumer reads, because `offer` would wait a second for it before the first record.
    result = load.run(
        "offer",
        cluster.bootstrap,
        topic=topic,
        rate=1000,
        seconds=max(1, 10 * options.scale),
        size=200,
        linger="0s",
    )
    if result["errors"] or result["refused"]:
        sys.exit(f"{CASE}: not all records were acknowledged: {result}")
    return {f"{CASE}.{name}": ms for name, ms in result["ack_ms"].items()}


ROWS = [
    Row(
        f"{CASE}.p50",
        "1,000 records/s of 200 B right after a bulk load, RF 3, acknowledged: p50, ms",
        "{:.2f}",
    ),
    Row(f"{CASE}.p99", "– p99, ms", "{:.2f}"),
    Row(f"{CASE}.p999", "– p99.9, ms"),
]

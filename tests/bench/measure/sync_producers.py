"""Producers that wait for each record's acknowledgement before they send the next."""

from argparse import Namespace

from . import cases
from .clusters import Cluster
from .report import Row
from .warmup import Sample

PRODUCERS = 64
GROUPS = 3
RECORD_BYTES = 1024
# Ends a load early, so that its data is bounded however fast the brokers are.
MAX_RECORDS = 1_000_000


def many(cluster: Cluster, options: Namespace) -> Sample:
    return measure(
        cluster,
        options,
        "sync_many",
        producers=PRODUCERS,
        groups=GROUPS,
        partitions=cases.PARTITIONS,
        seconds=8,
    )


def one(cluster: Cluster, options: Namespace) -> Sample:
    return measure(
        cluster, options, "sync_one", producers=1, groups=0, partitions=1, seconds=5
    )


def measure(
    cluster: Cluster,
    options: Namespace,
    case: str,
    *,
    producers: int,
    groups: int,
    partitions: int,
    seconds: float,
) -> Sample:
    max_records = cases.records(options, MAX_RECORDS)
    cases.need_disk(cluster, case, max_records * RECORD_BYTES)
    result, values = cases.loaded(
        cluster,
        case,
        "sync",
        topic=cases.new_topic(cluster, case, partitions),
        partitions=partitions,
        clients=producers,
        groups=groups,
        size=RECORD_BYTES,
        records=max_records,
        seconds=max(1, seconds * options.scale),
    )
    load_cpu = result["client_cpu_seconds"]
    return values | {
        f"{case}.records": result["records_per_second"],
        f"{case}.p50": result["ack_ms"]["p50"],
        f"{case}.p99": result["ack_ms"]["p99"],
        f"{case}.cpu_per_million": values[f"{case}.cpu"] / result["acked"] * 1e6,
        f"{case}.load_cpu_per_million": load_cpu / result["acked"] * 1e6,
    }


def rows(case: str, title: str) -> list[Row]:
    return [
        Row(f"{case}.records", f"{title}, RF 3: records/s", "{:,.0f}"),
        Row(f"{case}.p50", "– acknowledged: p50, ms", "{:.2f}"),
        Row(f"{case}.p99", "– p99, ms", "{:.2f}"),
        Row(f"{case}.switches_per_record", "– context switches per record"),
        Row(f"{case}.cpu_per_million", "– CPU of all brokers, s per million", "{:.0f}"),
        Row(
            f"{case}.load_cpu_per_million",
            "– CPU of the load program, s per million",
            "{:.0f}",
        ),
    ]


ROWS = [
    *rows(
        "sync_many",
        f"{PRODUCERS} producers, each one record of 1 KiB at a time, {GROUPS} consumer groups",
    ),
    *rows("sync_one", "one producer, one record of 1 KiB at a time"),
]

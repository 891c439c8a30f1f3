"""Throughput of a share group: the first load of the case `queue`, without RabbitMQ."""

from argparse import Namespace

from . import cases
from .clusters import Cluster
from .report import Row
from .warmup import Sample

RECORDS = 500_000
RECORD_BYTES = 1024


def throughput(cluster: Cluster, options: Namespace) -> Sample:
    """One producer writes while the group's members acquire and acknowledge every record."""
    count = cases.records(options, RECORDS)
    cases.need_disk(cluster, "share", count * RECORD_BYTES)
    result, values = cases.loaded(
        cluster,
        "share",
        "pass",
        topic=cases.new_topic(cluster, "share", cases.PARTITIONS),
        partitions=cases.PARTITIONS,
        clients=cases.WORKERS,
        records=count,
        size=RECORD_BYTES,
    )
    return values | {
        "share.records": result["records_per_second"],
        "share.cpu_per_million": values["share.cpu"] / count * 1e6,
        "share.load_cpu_per_million": result["client_cpu_seconds"] / count * 1e6,
    }


ROWS = [
    Row(
        "share.records",
        "1 KiB through a share group, RF 3, each record acknowledged: records/s",
        "{:,.0f}",
    ),
    Row("share.cpu_per_million", "– CPU of all brokers, s per million"),
    Row("share.load_cpu_per_million", "– CPU of the load program, s per million"),
]

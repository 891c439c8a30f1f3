"""The load of `produce1k` with TLS, with zstd, and with one replica of one partition.

The cases `tls`, `compressed` and `produce_single` measure more, but each warms up clusters of its own.
"""

from argparse import Namespace

from . import cases, load
from .clusters import Cluster
from .report import Row
from .warmup import Sample

RECORDS = 1_000_000
RECORD_BYTES = 1024


def tls(cluster: Cluster, options: Namespace) -> Sample:
    """Only the client's connections are encrypted; replication is not."""
    case, count = "produce1k_tls", cases.records(options, RECORDS)
    flags = {"topic": cases.new_topic(cluster, case, cases.PARTITIONS)}
    flags |= cluster.encrypted()
    return cases.transfer(cluster, case, "produce", count, RECORD_BYTES, **flags)


def zstd(cluster: Cluster, options: Namespace) -> Sample:
    """Half as many records, because compression slows the client down."""
    case, count = "produce1k_zstd", cases.records(options, RECORDS // 2)
    topic = cases.new_topic(cluster, case, cases.PARTITIONS)
    return cases.transfer(
        cluster, case, "produce", count, RECORD_BYTES, topic=topic, compression="zstd"
    )


def one_replica(cluster: Cluster, options: Namespace) -> Sample:
    case, count = "produce1k_rf1", cases.records(options, RECORDS)
    topic = cluster.topics.name(case)
    # Kafka's brokers are configured to require two in-sync replicas.
    config = "min.insync.replicas=1"
    load.run(
        "create", cluster.bootstrap, topic=topic, partitions=1, rf=1, config=config
    )
    return cases.transfer(cluster, case, "produce", count, RECORD_BYTES, topic=topic)


def rows(case: str, title: str) -> list[Row]:
    return [
        Row(f"{case}.bytes", title, "{:.0f}", cases.MB),
        Row(f"{case}.cpu_per_gb", "– CPU of all brokers, s per GB"),
        Row(f"{case}.load_cpu_per_gb", "– CPU of the load program, s per GB"),
    ]


ROWS = [
    *rows("produce1k_tls", "produce 1 KiB over TLS, 6 partitions, RF 3: MB/s"),
    *rows(
        "produce1k_zstd",
        "produce 1 KiB in zstd batches, 6 partitions, RF 3: uncompressed MB/s",
    ),
    *rows("produce1k_rf1", "produce 1 KiB, one partition, RF 1, three brokers: MB/s"),
]

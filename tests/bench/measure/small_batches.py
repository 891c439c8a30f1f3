"""1 KiB records in 24 partitions and batches of 16 KiB, the default of Java's producer."""

from argparse import Namespace

from . import cases, java_producer
from .clusters import Cluster
from .report import Row
from .warmup import Sample

PARTITIONS = 24
BATCH_BYTES = 16 * 1024
RECORDS = 500_000
RECORD_BYTES = 1024
# The client's JVM runs this many loads before any of its results is used.
JAVA_WARM_UP_LOADS = 5


def with_franz_go(cluster: Cluster, options: Namespace) -> Sample:
    case = "small_batches"
    topic = cases.new_topic(cluster, case, PARTITIONS)
    count = cases.records(options, RECORDS)
    return cases.transfer(
        cluster, case, "produce", count, RECORD_BYTES, topic=topic, batch=BATCH_BYTES
    )


def with_java(cluster: Cluster, options: Namespace) -> Sample:
    producer = java_producer.shared(options.kafka_version)
    count = cases.records(options, RECORDS)
    while producer.completed_loads < JAVA_WARM_UP_LOADS:
        java_load(cluster, producer, count)
        cluster.topics.delete_all()
    return java_load(cluster, producer, count)


def java_load(
    cluster: Cluster, producer: java_producer.JavaProducer, count: int
) -> Sample:
    case, total_bytes = "small_batches_java", count * RECORD_BYTES
    cases.need_disk(cluster, case, total_bytes)
    topic = cases.new_topic(cluster, case, PARTITIONS)
    brokers_before, client_before = cluster.cpu_seconds(), producer.cpu_seconds()
    seconds = producer.produce(cluster.bootstrap, topic, count, RECORD_BYTES)
    brokers_cpu = cluster.cpu_seconds() - brokers_before
    client_cpu = producer.cpu_seconds() - client_before
    return {
        f"{case}.records": count / seconds,
        f"{case}.bytes": total_bytes / seconds,
        f"{case}.cpu_per_gb": brokers_cpu / (total_bytes * cases.GB),
        f"{case}.load_cpu_per_gb": client_cpu / (total_bytes * cases.GB),
    }


TITLE = f"produce 1 KiB, {PARTITIONS} partitions, batches of 16 KiB, RF 3"
ROWS = [
    Row("small_batches.bytes", f"{TITLE}, franz-go: MB/s", "{:.0f}", cases.MB),
    Row("small_batches.cpu_per_gb", "– CPU of all brokers, s per GB"),
    Row("small_batches.load_cpu_per_gb", "– CPU of the load program, s per GB"),
    Row("small_batches_java.bytes", f"{TITLE}, Java: MB/s", "{:.0f}", cases.MB),
    Row("small_batches_java.cpu_per_gb", "– CPU of all brokers, s per GB"),
    Row("small_batches_java.load_cpu_per_gb", "– CPU of the load program, s per GB"),
]

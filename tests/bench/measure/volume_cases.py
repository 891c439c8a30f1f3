"""The loads of volumes.py. Each gets a running cluster without topics, and returns one sample."""

import dataclasses
import sys
import time
from argparse import Namespace
from collections.abc import Callable
from typing import Any

from . import disk, load, volume
from .report import Row
from .volume_clusters import OnVolumes, Tidelog
from .warmup import Sample

KIB = 1024
MB = 1e6
SMALL_BATCH = 16 * KIB
LARGE_BATCH = 128 * KIB
# A throughput load sends as much as this share of the volume's bandwidth carries in --seconds.
THROUGHPUT_SHARE = 0.8
# The same for the data on which a background job works.
BACKLOG_SHARE = 0.5
BACKLOG_PARTITIONS = 12
# Compaction needs closed segments, which have at least 1 MiB.
MIN_BACKLOG_RECORDS = BACKLOG_PARTITIONS * 3000
# Compaction that takes longer is measured only until each broker has finished its current partition.
COMPACTION_SECONDS = 15
JOB_TIMEOUT_SECONDS = 300
# The producers have connected after this time.
HEAD_START_SECONDS = 0.5

DEVICE_ROWS = [
    Row("written_per_byte", "bytes written per byte", "{:.2f}"),
    Row("operations", "operations/s", "{:.0f}"),
    Row("device", "device MB/s", "{:.1f}"),
    Row("journal_operations", "journal volume: operations/s", "{:.0f}"),
    Row("journal_device", "journal volume: MB/s", "{:.1f}"),
]
LATENCY_ROWS = [Row("p50", "p50, ms"), Row("p99", "p99, ms")]


@dataclasses.dataclass(frozen=True)
class Case:
    title: str
    measure: Callable[[Any, Namespace], Sample]
    rows: list[Row]
    # In the other cases, the processors would limit Kafka, and not the volume.
    runs_on_kafka: bool = False
    settings: tuple[str, ...] = ()


class Meter:
    """Counts what the volumes do from its creation on."""

    def __init__(self, cluster: OnVolumes) -> None:
        self.cluster = cluster
        volume.sync(cluster.volumes)
        self.data = volume.total(cluster.data_volumes.values())
        self.journal = volume.total(cluster.journal_volumes.values())

    def rates(self, seconds: float) -> Sample:
        """The mean of the brokers, if all work was done in `seconds`."""
        cluster, sample = self.cluster, {}
        for prefix, volumes, before in (
            ("", cluster.data_volumes, self.data),
            ("journal_", cluster.journal_volumes, self.journal),
        ):
            if volumes:
                done = volume.total(volumes.values()) - before
                moved = done.read_bytes + done.written_bytes
                volume_seconds = seconds * len(volumes)
                sample[f"{prefix}operations"] = done.operations / volume_seconds
                sample[f"{prefix}device"] = moved / MB / volume_seconds
        return sample

    def sync(self) -> float:
        """Writes the page cache back, and returns the seconds that this took."""
        began = time.monotonic()
        volume.sync(self.cluster.volumes)
        return time.monotonic() - began

    def finish(self, seconds: float, produced_bytes: float) -> Sample:
        """Syncs after a load of `seconds`. The result's `seconds` include the sync."""
        seconds += self.sync()
        done = volume.total(self.cluster.volumes) - self.data - self.journal
        per_byte = done.written_bytes / self.cluster.nodes / produced_bytes
        return self.rates(seconds) | {"written_per_byte": per_byte, "seconds": seconds}


def new_topic(cluster: OnVolumes, purpose: str, partitions: int) -> dict[str, Any]:
    """Returns the load program's flags for the topic."""
    topic = cluster.topics.name(purpose)
    cluster.create(topic, partitions)
    return {"topic": topic, "partitions": partitions}


def records_for(options: Namespace, share: float) -> int:
    return int(options.seconds * share * options.mb_per_second * MB / KIB)


def produce(cluster: OnVolumes, **flags: Any) -> dict[str, Any]:
    result = load.run("produce", cluster.bootstrap, size=KIB, linger="5ms", **flags)
    if result["failed"]:
        sys.exit(f"{result['failed']} records were not acknowledged")
    return result


def latencies(result: dict[str, Any]) -> Sample:
    if result.get("errors") or result.get("refused"):
        sys.exit(f"records failed: {result['refused']} refused, {result['errors']}")
    return {name: result["ack_ms"][name] for name in ("p50", "p99")}


def throughput(title: str, partitions: int, clients: int, batch: int) -> Case:
    def measure(cluster: OnVolumes, options: Namespace) -> Sample:
        topic = new_topic(cluster, "throughput", partitions)
        records = records_for(options, THROUGHPUT_SHARE)
        meter = Meter(cluster)
        result = produce(
            cluster, records=records, clients=clients, batch=batch, **topic
        )
        sample = meter.finish(result["seconds"], records * KIB)
        return sample | {"rate": records * KIB / MB / sample["seconds"]}

    rows = [Row("rate", "MB/s"), *DEVICE_ROWS]
    return Case(title, measure, rows, runs_on_kafka=True)


def offered(
    title: str, rate: Callable[[Namespace], float], partitions: int, size: int
) -> Case:
    def measure(cluster: OnVolumes, options: Namespace) -> Sample:
        topic = new_topic(cluster, "offered", partitions)
        meter = Meter(cluster)
        result = load.run(
            "offer",
            cluster.bootstrap,
            rate=rate(options),
            seconds=options.seconds,
            size=size,
            batch=SMALL_BATCH,
            linger="0",
            buffer=1 << 30,
            connect=True,
            read=True,
            **topic,
        )
        seconds = result["ended"] - result["began"] + result["drained_seconds"]
        return latencies(result) | meter.finish(seconds, result["acked"] * size)

    return Case(title, measure, LATENCY_ROWS + DEVICE_ROWS)


def share_of_bandwidth(percent: int) -> Case:
    size = 4 * KIB
    return offered(
        f"{percent} % of the bandwidth, records of 4 KiB, batches of up to 16 KiB, 24 partitions",
        lambda options: options.mb_per_second * MB * percent / 100 / size,
        partitions=24,
        size=size,
    )


def synchronous(cluster: OnVolumes, options: Namespace) -> Sample:
    topic = new_topic(cluster, "sync", 6)
    meter = Meter(cluster)
    result = load.run(
        "sync",
        cluster.bootstrap,
        clients=64,
        groups=3,
        size=KIB,
        seconds=options.seconds,
        records=records_for(options, THROUGHPUT_SHARE),
        **topic,
    )
    sample = meter.finish(result["seconds"], result["acked"] * KIB)
    rates = {
        "rate": result["acked"] / sample["seconds"],
        "acknowledged": result["records_per_second"],
    }
    return sample | latencies(result) | rates


# Prepares a job on a topic of so many records. The job runs to its end, and returns the bytes that it has processed.
Preparation = Callable[[Tidelog, str, int], Callable[[], float]]


def compaction(cluster: Tidelog, topic: str, _records: int) -> Callable[[], float]:
    def runs() -> float:
        time.sleep(0.1)
        return cluster.metric("tidelog_cleaner_runs_total")

    def job() -> float:
        policy = "cleanup.policy=compact"
        cluster.administer("topic", "alter", topic, "--config", policy)
        wanted = BACKLOG_PARTITIONS * cluster.nodes
        deadline = time.monotonic() + COMPACTION_SECONDS
        while (done := runs()) < wanted and time.monotonic() < deadline:
            pass
        # The counters advance only at the end of a partition.
        wanted = min(wanted, (done // cluster.nodes + 1) * cluster.nodes)
        volume.await_condition(
            "compaction", lambda: runs() >= wanted, seconds=JOB_TIMEOUT_SECONDS
        )
        counters = (f"tidelog_cleaner_bytes_{way}_total" for way in ("read", "written"))
        return sum(map(cluster.metric, counters)) / cluster.nodes

    return job


def rebuild(cluster: Tidelog, _topic: str, records: int) -> Callable[[], float]:
    broker = cluster.nodes
    cluster.erase(broker)

    def is_done() -> bool:
        time.sleep(0.1)
        return cluster.is_ready(broker)

    def job() -> float:
        cluster.processes[broker - 1] = cluster.exec_one(broker)
        volume.await_condition("the rebuild", is_done, seconds=JOB_TIMEOUT_SECONDS)
        return records * KIB

    return job


def cold_read(cluster: Tidelog, topic: str, records: int) -> Callable[[], float]:
    def job() -> float:
        limit = f"{JOB_TIMEOUT_SECONDS}s"
        load.run(
            "consume", cluster.bootstrap, topic=topic, records=records, limit=limit
        )
        return records * KIB

    return job


def scrub(cluster: Tidelog, _topic: str, _records: int) -> Callable[[], float]:
    """A pass is so slow beside producers that only its first part is measured."""

    def remaining() -> float:
        return cluster.metric("tidelog_scrub_remaining_bytes") / cluster.nodes

    def job() -> float:
        cluster.administer("cluster", "scrub")
        volume.await_condition(
            "the pass", lambda: remaining() > 0, seconds=JOB_TIMEOUT_SECONDS
        )
        before = remaining()
        time.sleep(cluster.options.seconds / 2)
        if not (after := remaining()):
            sys.exit("the pass has ended during the measurement")
        return before - after

    return job


def beside(name: str, unit: str, prepare: Preparation) -> Case:
    def measure(cluster: Tidelog, options: Namespace) -> Sample:
        records = max(MIN_BACKLOG_RECORDS, records_for(options, BACKLOG_SHARE))
        per_partition = records // BACKLOG_PARTITIONS
        # Compaction leaves the last segment alone, and keeps two thirds of the other records.
        segment_bytes = max(1 << 20, per_partition * KIB // 5)
        backlog = cluster.topics.name("backlog")
        cluster.create(backlog, BACKLOG_PARTITIONS, f"segment.bytes={segment_bytes}")
        produce(cluster, topic=backlog, records=records, keys=per_partition)
        if prepare is compaction:
            # Segments that were written once are compacted only after a checkpoint.
            cluster.restart()
        producers = new_topic(cluster, "beside", 6) | {
            "rate": options.beside_rate,
            "size": KIB,
            "linger": "0",
            "connect": True,
        }
        volume.sync(cluster.volumes)
        seconds = options.seconds / 2
        alone = load.run("offer", cluster.bootstrap, seconds=seconds, **producers)
        job = prepare(cluster, backlog, records)
        disk.forget_cached(cluster.folder)
        seconds = 2 * JOB_TIMEOUT_SECONDS
        with load.Background(
            "offer", cluster.bootstrap, seconds=seconds, **producers
        ) as offer:
            meter = Meter(cluster)
            time.sleep(HEAD_START_SECONDS)
            began = time.monotonic()
            processed = job()
            seconds = time.monotonic() - began
            rates = meter.rates(seconds)
            result = offer.finish()
        return {
            **{f"alone_{key}": value for key, value in latencies(alone).items()},
            **latencies(result),
            **rates,
            "job_rate": processed / MB / seconds,
            "job_seconds": seconds,
        }

    rows = [
        Row("alone_p50", "alone: p50, ms"),
        Row("alone_p99", "alone: p99, ms"),
        *LATENCY_ROWS,
        Row("job_rate", f"MB/s {unit}"),
        Row("job_seconds", "seconds of the job"),
        *DEVICE_ROWS,
    ]
    settings = ("log.cleaner.backoff.ms=100",)
    return Case(f"producers beside {name}", measure, rows, settings=settings)


CASES = {
    "lone": offered("200 records/s, 6 partitions", lambda _: 200, 6, KIB),
    "sync": Case(
        "64 synchronous producers and 3 groups, 6 partitions",
        synchronous,
        [
            Row("rate", "records/s", "{:,.0f}"),
            Row("acknowledged", "records/s without the final sync", "{:,.0f}"),
            *LATENCY_ROWS,
            *DEVICE_ROWS,
        ],
    ),
    "small": throughput(
        "one producer, 16 KiB batches, 24 partitions", 24, 1, SMALL_BATCH
    ),
    "small16": throughput(
        "16 producers, 16 KiB batches, 24 partitions", 24, 16, SMALL_BATCH
    ),
    "many": throughput(
        "16 producers, 16 KiB batches, 300 partitions", 300, 16, SMALL_BATCH
    ),
    "large": throughput(
        "one producer, 128 KiB batches, 6 partitions", 6, 1, LARGE_BATCH
    ),
    "load30": share_of_bandwidth(30),
    "load60": share_of_bandwidth(60),
    "compaction": beside("compaction", "read and written per broker", compaction),
    "rebuild": beside("the rebuild of a broker", "copied", rebuild),
    "cold": beside("a cold reader", "consumed", cold_read),
    "scrub": beside("a scrub", "verified per broker", scrub),
}

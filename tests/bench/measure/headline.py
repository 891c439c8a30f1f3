"""`--cases headline`: the comparison with Kafka that the README shows, in about 40 minutes."""

from . import sustained, tail_reads
from .cases import MB
from .report import Row

CASES = (
    "produce1k",
    "consume",
    "disk_rate",
    "sync_many",
    "sync_one",
    "latency",
    "sustained",
    "sustained_compacted",
    "sustained_groups",
    "sustained_java",
    "sustained_rf1",
    "consume_tail",
)
# The warm-up repeats shorter loads, so that each of them has several turns within the limit.
WARM_UP_SCALE = 0.25
WARM_UP_LIMIT_SECONDS = 900


def sustained_rows(case: str) -> list[Row]:
    figures = (
        "bytes",
        "synced_bytes",
        "disk_percent",
        "written_per_byte",
        "cpu_per_gb",
    )
    keys = {f"{case}.{figure}" for figure in figures}
    return [row for row in sustained.ROWS if row.key in keys]


def single_record_rows(case: str, title: str) -> list[Row]:
    return [
        Row(f"{case}.records", f"{title}: records/s", "{:,.0f}"),
        Row(f"{case}.switches_per_record", "– context switches per record"),
    ]


ROWS = [
    *(row for case in sustained.LOADS for row in sustained_rows(case)),
    Row("produce1k.bytes", "short burst, 1 KiB in large batches: MB/s", "{:.0f}", MB),
    Row(
        "produce1k.disk_written",
        "– the disk writes meanwhile, MB/s",
        "{:.0f}",
        MB,
        has_ratio=False,
    ),
    Row("produce1k.cpu_per_gb", "– CPU of all brokers, s per GB"),
    *single_record_rows("sync_many", "64 synchronous producers, 3 consumer groups"),
    *single_record_rows("sync_one", "one synchronous producer"),
    tail_reads.ROWS[0],
    Row("consume.bytes", "consume older data from the cache: MB/s", "{:,.0f}", MB),
    Row("consume.cpu_per_gb", "– CPU of all brokers, s per GB", "{:.2f}"),
    Row("latency.p50", "1,000 records/s of 200 B, acknowledged: p50, ms", "{:.2f}"),
    Row("latency.p99", "– p99, ms", "{:.2f}"),
    Row(
        "disk_rate.1",
        "the disk alone, synced writes of 1 MiB: MB/s",
        "{:.0f}",
        MB,
        has_ratio=False,
    ),
    Row("disk_rate.8", "– eight at a time: MB/s", "{:.0f}", MB, has_ratio=False),
    Row("loads.memory", "memory of all brokers, highest after a load: MiB", "{:,.0f}"),
]

"""The cases that compare.py offers: their order, the clusters that they share, and their rows."""

from argparse import Namespace
from collections.abc import Callable, Collection, Iterator

from . import (
    after_bulk,
    cases,
    disk_limits,
    headline,
    java_producer,
    share_group,
    small_batches,
    sustained,
    sync_producers,
    tail_reads,
    variants,
)
from .cases import FreshScene, WarmScene
from .clusters import Cluster
from .report import Row
from .warmup import Sample

Load = Callable[[Cluster, Namespace], Sample]

# `--cases common` selects these. They share one cluster per system, so each JVM is warmed up only once.
COMMON: dict[str, Load] = {
    "produce1k": cases.produce1k,
    "consume": cases.consume,
    "disk_rate": disk_limits.rate,
    "produce1k_rf1": variants.one_replica,
    "produce1k_tls": variants.tls,
    "produce1k_zstd": variants.zstd,
    "small_batches": small_batches.with_franz_go,
    "small_batches_java": small_batches.with_java,
    "produce100": cases.produce100,
    "sync_many": sync_producers.many,
    "sync_one": sync_producers.one,
    "share": share_group.throughput,
    "disk_latency": disk_limits.latency,
    "latency": cases.latency,
    "latency_after_bulk": after_bulk.latency,
}
LOADS: dict[str, Load] = {
    **COMMON,
    **sustained.LOADS,
    "consume_tail": tail_reads.measure,
    **cases.LOADED,
}
GROUPS: dict[str, Collection[str]] = {"common": COMMON, "headline": headline.CASES}
STABLE = (
    *(f"{case}.bytes" for case in sustained.LOADS),
    "produce1k.bytes",
    "consume.bytes",
    "produce1k_rf1.bytes",
    "produce1k_tls.bytes",
    "produce1k_zstd.cpu_per_gb",
    "small_batches.bytes",
    "small_batches_java.bytes",
    "produce100.records",
    "sync_many.records",
    "sync_one.records",
    "share.records",
    "latency.p50",
    "latency_after_bulk.p50",
    "consume_tail.producer_cpu_per_gb",
    "beside.p50",
    "many_new.records",
    "many_written.records",
)
ROWS = [
    *sustained.ROWS,
    *cases.ROWS,
    *small_batches.ROWS,
    *variants.ROWS,
    *sync_producers.ROWS,
    *share_group.ROWS,
    *after_bulk.ROWS,
    *tail_reads.ROWS,
    Row("loads.memory", "memory of all brokers, highest after a load: MiB", "{:,.0f}"),
    *disk_limits.ROWS,
]


def sample_loads(
    cluster: Cluster, options: Namespace, chosen: list[str]
) -> Iterator[Sample]:
    sample: Sample = {}
    for before, case in zip([None, *chosen], chosen):
        if before not in cases.CONTINUING.get(case, ()):
            cluster.topics.delete_all()
        values = LOADS[case](cluster, options)
        sample |= values
        yield values
    if utilization := disk_limits.utilization(sample):
        yield utilization
    if memory := [mib for key, mib in sample.items() if key.endswith(".memory")]:
        yield {"loads.memory": max(memory)}


def all_scenes(chosen: Collection[str]) -> list[WarmScene | FreshScene]:
    # The brokers get a TLS listener only if a load uses it.
    cluster = {"tls": "SSL"} if "produce1k_tls" in chosen else {}
    main = WarmScene(tuple(LOADS), sample_loads, stable=STABLE, cluster=cluster)
    return [main, *cases.SCENES]


def scenes(chosen: Collection[str]) -> list[WarmScene | FreshScene]:
    """The scenes that measure at least one of the `chosen` cases."""
    return [scene for scene in all_scenes(chosen) if set(scene.cases) & set(chosen)]


def names() -> list[str]:
    return [case for scene in all_scenes([]) for case in scene.cases]


def expand(chosen: Collection[str]) -> list[str]:
    """Replaces groups with their cases, and adds the disk's limit to sustained loads."""
    expanded = [case for name in chosen for case in GROUPS.get(name, [name])]
    if is_sustained(expanded) and "disk_rate" not in expanded:
        expanded.append("disk_rate")
    return expanded


def is_sustained(chosen: Collection[str]) -> bool:
    return any(case in sustained.LOADS for case in chosen)


def install(options: Namespace) -> None:
    """Builds the additional clients that the chosen cases need."""
    if {"small_batches_java", "sustained_java"} & set(options.cases):
        java_producer.install(options.kafka_version)

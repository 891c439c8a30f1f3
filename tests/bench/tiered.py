#!/usr/bin/env python3
"""Tiered storage beside the same load without it, in alternating samples.

produce    1.5 GB to 6 partitions with 3 replicas, while they are uploaded to a directory
read       a consumer reads 1 GB from an S3 server that delays each request by 50 ms
consumers  100 consumers read the same 300 MB from that server
move       a partition of 5 GB with one replica, of which 100 MB are local, is reassigned

Prints a Markdown table of medians and ranges. A ratio is the tiered median divided by the
baseline's, except for the time of a move, where it is the inverse. Every sample of `read` and
`consumers` begins with restarted brokers, and so with an empty chunk cache; their baseline
without tiering reads from the page cache. Needs 17 GB on disk and 6 GB on tmpfs.
"""

import argparse
import dataclasses
import functools
import os
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

from measure import load, options, processes, space
from measure.tiering import Settings, TieredCluster, memory_growth, wait_until

MB, GB, MIB = 10**6, 10**9, 1 << 20
RECORD_BYTES = 1024
# With small records, 100 consumers on the brokers' machine would mostly measure themselves.
LARGE_RECORD_BYTES = 16 * 1024
CONSUMERS = 100
DIRECT_DOWNLOADS = 4
# Below this share, the produce case would not measure the cost of uploading.
UPLOADED_SHARE_MIN = 0.5
TIERED: Settings = {"remote.storage.enable": "true"}

Sample = dict[str, float]


@dataclasses.dataclass(frozen=True)
class Row:
    """A figure of the variant `tiered`, beside the same figure of the variant `baseline`."""

    title: str
    figure: str
    baseline: str | None = "plain"
    target: str = ""
    is_inverse: bool = False


def alternate(
    args: argparse.Namespace, variants: dict[str, Callable[[], Sample]], rows: list[Row]
) -> None:
    """Samples the variants in turns, reversing their order each time, and prints the rows."""
    samples: dict[str, list[Sample]] = {name: [] for name in variants}
    order = list(variants)
    for _ in range(args.samples):
        for name in order:
            samples[name].append(variants[name]())
            figures = (f"{k} {v:.2f}" for k, v in samples[name][-1].items())
            options.say(f"  {name}: {', '.join(figures)}")
        order.reverse()
    for row in rows:
        tiered = [sample[row.figure] for sample in samples["tiered"]]
        baseline = ratio = ""
        if row.baseline:
            values = [sample[row.figure] for sample in samples[row.baseline]]
            baseline = summary(values)
            pair = statistics.median(tiered), statistics.median(values)
            dividend, divisor = reversed(pair) if row.is_inverse else pair
            ratio = f"{dividend / divisor:.2f}×" if divisor else ""
        cells = (row.title, summary(tiered), baseline, ratio, row.target)
        print(f"| {' | '.join(cells)} |", flush=True)


def summary(values: list[float]) -> str:
    median = statistics.median(values)
    digits = 0 if median >= 100 else 1 if median >= 10 else 2
    return f"{median:,.{digits}f} ({min(values):,.{digits}f}–{max(values):,.{digits}f})"


def segment_bytes(args: argparse.Namespace, full_size: int) -> Settings:
    return {"segment.bytes": max(MIB, int(full_size * min(args.scale, 1)))}


def produce(args: argparse.Namespace) -> None:
    size = 1.5 * GB * args.scale
    space.require(args.work, "produce", 3 * size)
    space.require(args.store, "produce", size)

    def sample(is_tiered: bool) -> Sample:
        with TieredCluster(args, nodes=3) as cluster:
            cluster.restart(cluster.directory_settings() if is_tiered else {})
            config = segment_bytes(args, 32 * MIB) | (TIERED if is_tiered else {})
            cluster.create("load", config, partitions=6, replicas=3)
            before = cluster.cpu_seconds()
            result = cluster.run("produce", records=int(size / RECORD_BYTES))
            figures = {
                "rate": result["bytes_per_second"] / MB,
                "cpu": (cluster.cpu_seconds() - before) / (size / GB),
            }
            if is_tiered:
                share = cluster.metric("remote_uploaded_bytes_total") / size
                if share < UPLOADED_SHARE_MIN:
                    sys.exit(f"produce: only {share:.0%} was uploaded during the load")
                figures["uploaded"] = 100 * share
            return figures

    rows = [
        Row("produce while uploading, MB/s", "rate", target="≥ 0.85×"),
        Row("produce: brokers' CPU seconds per GB", "cpu"),
        Row("produce: uploaded when the load ends, %", "uploaded", baseline=None),
    ]
    alternate(
        args, {"plain": lambda: sample(False), "tiered": lambda: sample(True)}, rows
    )


def fill(
    cluster: TieredCluster, config: Settings, tiering: Settings, records: int, size: int
) -> None:
    """Writes the same amount to the topics `tiered` and `plain`, with one replica each."""
    cluster.restart(cluster.directory_settings())
    for topic, own in (("tiered", TIERED | tiering), ("plain", {})):
        cluster.create(topic, config | own)
        cluster.run("produce", topic=topic, records=records, size=size, batch=1_000_000)


def fill_store(
    cluster: TieredCluster, args: argparse.Namespace, records: int, size: int
) -> None:
    """As `fill`, and waits until `tiered` has no local records."""
    space.require(args.work, "reading", 2 * records * size)
    space.require(args.store, "reading", records * size)
    fill(
        cluster,
        segment_bytes(args, 128 * MIB),
        {"local.retention.ms": 0},
        records,
        size,
    )
    wait_until(
        "the local segments to be dropped",
        lambda: (
            cluster.metric("remote_bytes") >= records * size
            and cluster.metric("remote_local_bytes") == 0
        ),
    )
    os.sync()


def consume(cluster: TieredCluster, topic: str, records: int, clients: int) -> Sample:
    cluster.restart(cluster.s3_settings())
    cluster.run("led", topic=topic, partitions=1)
    with memory_growth(cluster.pids[0]) as growth:
        result = cluster.run("consume", topic=topic, records=records, clients=clients)
    downloads = cluster.metric("remote_downloaded_bytes_total") / cluster.stored_bytes()
    if topic == "tiered" and downloads < 0.99:
        sys.exit(
            f"the consumers read only {downloads:.0%} of the records from the store"
        )
    return {"rate": result["bytes_per_second"] / MB, "downloads": downloads, **growth}


def consumer_variants(
    cluster: TieredCluster, records: int, clients: int
) -> dict[str, Callable[[], Sample]]:
    return {
        topic: functools.partial(consume, cluster, topic, records, clients)
        for topic in ("plain", "tiered")
    }


def read(args: argparse.Namespace) -> None:
    records = int(GB * args.scale / RECORD_BYTES)
    with TieredCluster(args, nodes=1) as cluster, cluster.slow_store():

        def direct() -> Sample:
            result = cluster.run(
                "download",
                directory=cluster.store,
                port=cluster.store_port,
                clients=DIRECT_DOWNLOADS,
            )
            return {"rate": result["bytes_per_second"] / MB}

        fill_store(cluster, args, records, RECORD_BYTES)
        rows = [
            Row(
                "read from offset 0, beside direct downloads, MB/s",
                "rate",
                "direct",
                "≥ 0.7×",
            ),
            Row("read from offset 0, beside local records, MB/s", "rate"),
        ]
        alternate(
            args, consumer_variants(cluster, records, 1) | {"direct": direct}, rows
        )


def consumers(args: argparse.Namespace) -> None:
    records = int(300 * MB * args.scale / LARGE_RECORD_BYTES)
    with TieredCluster(args, nodes=1) as cluster, cluster.slow_store():
        fill_store(cluster, args, records, LARGE_RECORD_BYTES)
        rows = [
            Row(
                f"{CONSUMERS} consumers: downloads per chunk",
                "downloads",
                None,
                "about 1",
            ),
            Row(
                f"{CONSUMERS} consumers: peak growth of resident memory, MiB",
                "VmRSS",
                target="≤ 256 more",
            ),
            Row(
                f"{CONSUMERS} consumers: the same without mapped files, MiB", "RssAnon"
            ),
            Row(f"{CONSUMERS} consumers: MB/s in all", "rate"),
        ]
        alternate(args, consumer_variants(cluster, records, CONSUMERS), rows)


def move_partition(cluster: TieredCluster, topic: str) -> Sample:
    """Moves the partition to broker 2 if it is on broker 1, and otherwise to broker 1."""

    def directories(broker: int) -> list[Path]:
        walk = os.walk(cluster.folder / str(broker))
        return [Path(path) for path, _, _ in walk if Path(path).name == f"{topic}-0"]

    # Otherwise the brokers would still be freeing the blocks of the last move.
    cluster.restart(cluster.directory_settings())
    os.sync()
    (source,) = cluster.replicas(topic)
    target = 2 if source == 1 else 1
    began = time.monotonic()
    cluster.tidelog("topic", "move", topic, "--to", str(target))
    wait_until("the reassignment", lambda: cluster.replicas(topic) == [target])
    seconds = time.monotonic() - began
    cluster.run("consume", topic=topic, records=1)
    wait_until("the old replica's removal", lambda: not directories(source))
    (directory,) = directories(target)
    copied = sum(path.stat().st_size for path in directory.glob("*.log"))
    return {"seconds": seconds, "local": copied / MB}


def move(args: argparse.Namespace) -> None:
    size, local_bytes = 5 * GB * args.scale, int(100 * MB * args.scale)
    space.require(args.work, "move", 3 * size)
    space.require(args.store, "move", size)
    config = segment_bytes(args, 32 * MIB)
    # A segment is dropped once the local retention follows it. It may exceed its size by a batch.
    local_bytes_max = local_bytes + int(config["segment.bytes"]) + MIB
    with TieredCluster(args, nodes=3) as cluster:
        records = int(size / LARGE_RECORD_BYTES)
        fill(
            cluster,
            config,
            {"local.retention.bytes": local_bytes},
            records,
            LARGE_RECORD_BYTES,
        )
        wait_until(
            "the local segments to be dropped",
            lambda: (
                cluster.metric("remote_bytes") >= size - local_bytes_max
                and cluster.metric("remote_local_bytes") <= local_bytes_max
            ),
        )
        variants: dict[str, Callable[[], Sample]] = {
            topic: functools.partial(move_partition, cluster, topic)
            for topic in ("plain", "tiered")
        }
        rows = [
            Row(
                "move a partition, seconds",
                "seconds",
                target="≥ 10× faster",
                is_inverse=True,
            ),
            Row("move: size of the new replica, MB", "local"),
        ]
        alternate(args, variants, rows)


CASES = {case.__name__: case for case in (produce, read, consumers, move)}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--tidelog",
        type=Path,
        default=load.REPO / "target/release/tidelog",
        metavar="FILE",
        help="the program; default target/release/tidelog",
    )
    parser.add_argument(
        "--tidelog-set",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a setting for all brokers; may be given several times",
    )
    parser.add_argument(
        "--cases",
        type=options.named(CASES),
        default=list(CASES),
        metavar="NAME,...",
        help="default: all",
    )
    parser.add_argument(
        "--samples",
        type=options.number(int, 1),
        default=3,
        help="of each variant; default 3",
    )
    parser.add_argument(
        "--scale",
        type=options.number(float, 0.01),
        default=1.0,
        help="multiplies the amounts of data; default 1",
    )
    parser.add_argument(
        "--base-port",
        type=options.number(int, 1024, 64000),
        default=25092,
        metavar="PORT",
        help="of the first broker; ports up to 400 above are taken too; default 25092",
    )
    parser.add_argument(
        "--work",
        type=Path,
        default=load.BUILT / "brokers",
        metavar="DIR",
        help="for the brokers' data; default target/bench/brokers",
    )
    parser.add_argument(
        "--store",
        type=Path,
        default=Path("/dev/shm"),
        metavar="DIR",
        help="for the objects; default /dev/shm",
    )
    args = parser.parse_args()
    args.work, args.store = args.work.absolute(), args.store.absolute()
    return args


def main() -> None:
    args = parse()
    processes.end_on_signals()
    TieredCluster.install(args)
    load.build()
    args.work.mkdir(parents=True, exist_ok=True)
    print("| | Tiered | Baseline | Ratio | Target |\n|---|---|---|---|---|", flush=True)
    for name in args.cases:
        options.say(name)
        began = time.monotonic()
        CASES[name](args)
        options.say(f"  {name} took {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main()

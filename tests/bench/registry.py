#!/usr/bin/env python3
"""The schema registry beside comparable work without it, on three brokers, in alternating samples.

lookup    look-ups by id among 100,000 schemas, beside /healthz on the same broker
register  new schemas, one at a time, beside single records to a topic with three replicas
start     a killed follower of `_schemas` starts and serves the last of 100,000 ids, beside
          the time until it is ready with the registry off
produce   topics without and with schema id validation, beside brokers with the registry off

Prints a Markdown table of medians and ranges, and the ratio of the medians. The schemas are of
all three formats, and have 300 to 450 bytes. A run takes about five minutes.

  registry.py --baseline FILE   produces to an older build for comparison
  registry.py --scale 0.01 --samples 1
                                to try the program
"""

import argparse
import dataclasses
import functools
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

from measure import load, options, processes, report, space
from measure.registry import SCHEMAS_TOPIC, RegistryCluster

SCHEMAS = 100_000
SAMPLE_SECONDS = 5
CONNECTIONS = 32
# Applications mostly ask for a few ids, which stay in the processor's caches.
FREQUENT_IDS = 100
# About the size of a record in `_schemas`.
SINGLE_RECORD_BYTES = 600
# The number of records by their size.
PRODUCED = {1024: 600_000, 100: 3_000_000}

Sample = dict[str, float]


@dataclasses.dataclass(frozen=True)
class Row:
    """A figure of one variant, beside the same figure of the variant `baseline`."""

    title: str
    variant: str
    figure: str
    target: str = ""
    form: str = "{:,.0f}"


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
        pair = [[s[row.figure] for s in samples[n]] for n in (row.variant, "baseline")]
        own, baseline = map(statistics.median, pair)
        shown = (report.cell(values, report.Row("", "", row.form)) for values in pair)
        ratio = f"{own / baseline:.2f}×" if baseline else ""
        print(f"| {' | '.join((row.title, *shown, ratio, row.target))} |", flush=True)


def schema_count(args: argparse.Namespace) -> int:
    return int(SCHEMAS * args.scale)


def requests(
    cluster: RegistryCluster, pids: list[int], mode: str, **flags: object
) -> Sample:
    """The rate of a load, and the microseconds of CPU that one request takes."""
    seconds = SAMPLE_SECONDS * max(0.1, min(cluster.options.scale, 1))
    before = processes.cpu_seconds(pids)
    result = cluster.run(mode, seconds=seconds, **flags)
    return {
        "rate": result["acked"] / result["seconds"],
        "cpu": 1e6 * (processes.cpu_seconds(pids) - before) / result["acked"],
        "client": 1e6 * result["client_cpu_seconds"] / result["acked"],
    }


def request_rows(title: str, variant: str, target: str) -> list[Row]:
    return [
        Row(f"{title}, per second", variant, "rate", target),
        Row("… brokers' CPU per request, µs", variant, "cpu", form="{:,.1f}"),
        Row("… client's CPU per request, µs", variant, "client", form="{:,.1f}"),
    ]


def lookup(args: argparse.Namespace) -> None:
    count = schema_count(args)
    with RegistryCluster(args, args.tidelog, is_enabled=True) as cluster:
        cluster.load_schemas(count)
        get = functools.partial(
            requests,
            cluster,
            cluster.pids[:1],
            "get",
            http=cluster.http(1),
            clients=CONNECTIONS,
        )
        alternate(
            args,
            {
                "baseline": lambda: get(path="/healthz"),
                "frequent": lambda: get(path="/schemas/ids/N", records=FREQUENT_IDS),
                "all": lambda: get(path="/schemas/ids/N", records=count),
            },
            request_rows(f"look-ups of {FREQUENT_IDS} ids", "frequent", "≥ 0.7×")
            + request_rows(f"look-ups of {count:,} ids", "all", "≥ 0.7×"),
        )


def register(args: argparse.Namespace) -> None:
    with RegistryCluster(args, args.tidelog, is_enabled=True) as cluster:
        cluster.load_schemas(1)
        cluster.run("create", topic="single", partitions=1)
        run = functools.partial(requests, cluster, cluster.pids)
        alternate(
            args,
            {
                "baseline": lambda: run(
                    "sync", topic="single", partitions=1, size=SINGLE_RECORD_BYTES
                ),
                "leader": lambda: run("register", http=cluster.http(cluster.leader())),
                "follower": lambda: run(
                    "register", http=cluster.http(cluster.follower())
                ),
            },
            request_rows(
                f"registrations through the leader of `{SCHEMAS_TOPIC}`",
                "leader",
                "≥ 0.33×",
            )
            + request_rows("registrations through a follower", "follower", "≥ 0.33×"),
        )


def start(args: argparse.Namespace) -> None:
    count = schema_count(args)
    with RegistryCluster(args, args.tidelog, is_enabled=True) as cluster:
        cluster.load_schemas(count)

        def sample(is_enabled: bool) -> Sample:
            broker = cluster.follower()
            processes.kill([cluster.processes[broker - 1]])
            cluster.set_enabled(is_enabled)
            began = time.monotonic()
            cluster.processes[broker - 1] = cluster.exec_one(broker)
            cluster.await_ok(
                broker, f"/schemas/ids/{count}" if is_enabled else "/readyz"
            )
            seconds = time.monotonic() - began
            cluster.await_ok(broker, "/readyz")
            mib = processes.resident_mib([cluster.pids[broker - 1]])
            return {"seconds": seconds, "memory": mib}

        title = f"start with {count:,} schemas, seconds"
        alternate(
            args,
            {"baseline": lambda: sample(False), "registry": lambda: sample(True)},
            [
                Row(title, "registry", "seconds", "≤ 3 s", "{:.2f}"),
                Row("… resident memory of that broker, MiB", "registry", "memory"),
            ],
        )


def produce(args: argparse.Namespace) -> None:
    counts = {size: int(count * args.scale) for size, count in PRODUCED.items()}
    space.require(args.work, "produce", 3 * sum(s * n for s, n in counts.items()))

    def sample(program: Path, is_enabled: bool, is_validated: bool) -> Sample:
        figures = {}
        with RegistryCluster(args, program, is_enabled) as cluster:
            if is_enabled:
                cluster.load_schemas(1)
            config = "confluent.value.schema.validation=true" if is_validated else ""
            # The subject of id 1 belongs to this topic.
            cluster.run("create", topic="orders-1", config=config)
            for size, count in counts.items():
                before = cluster.cpu_seconds()
                result = cluster.run(
                    "produce", topic="orders-1", records=count, size=size, schema=1
                )
                figures[f"rate{size}"] = result["bytes_per_second"] / 1e6
                spent = cluster.cpu_seconds() - before
                figures[f"cpu{size}"] = spent / (size * count / 1e9)
        return figures

    rows = []
    for variant, target in (("without", "1×"), ("with", "")):
        for size in counts:
            title = f"produce {size:,} B {variant} validation, MB/s"
            rows += [
                Row(title, variant, f"rate{size}", target, "{:,.1f}"),
                Row("… brokers' CPU per GB, s", variant, f"cpu{size}", form="{:.2f}"),
            ]
    variants = {
        "baseline": lambda: sample(args.baseline or args.tidelog, False, False),
        "without": lambda: sample(args.tidelog, True, False),
        "with": lambda: sample(args.tidelog, True, True),
    }
    alternate(args, variants, rows)


CASES = {case.__name__: case for case in (lookup, register, start, produce)}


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
        "--baseline",
        type=Path,
        metavar="FILE",
        help="an older build, for the case produce; default: the program itself",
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
        type=options.number(float, 0.001),
        default=1.0,
        help="multiplies the numbers of schemas and records; below 1 it also shortens the samples; default 1",
    )
    parser.add_argument(
        "--base-port",
        type=options.number(int, 1024, 64000),
        default=25092,
        metavar="PORT",
        help="of the first broker; ports up to 202 above are taken too; default 25092",
    )
    parser.add_argument(
        "--work",
        type=Path,
        default=load.BUILT / "brokers",
        metavar="DIR",
        help="for the brokers' data; default target/bench/brokers",
    )
    args = parser.parse_args()
    args.work = args.work.absolute()
    return args


def main() -> None:
    args = parse()
    processes.end_on_signals()
    RegistryCluster.install(args)
    if args.baseline and not args.baseline.is_file():
        sys.exit(f"--baseline: no file {args.baseline}")
    load.build()
    args.work.mkdir(parents=True, exist_ok=True)
    print("| | Registry | Baseline | Ratio | Target |\n|---|---|---|---|---|")
    for name in args.cases:
        options.say(name)
        began = time.monotonic()
        CASES[name](args)
        options.say(f"  {name} took {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Times commands, protocols and console pages at two sizes, each beside a reference, on three brokers.

  lines       `tidelog produce` and `consume` beside kcat
  queues      Pub/Sub, STOMP and Service Bus beside a Kafka share group
  backup      backup and restore of many records, beside a Kafka consumer and producer
  topics      backup and restore of many topics and groups, beside batched Kafka requests
  console     the console's lists beside the Kafka request that lists the same names

Each case has a new cluster, and alternates between Tidelog's interface and the reference. Prints a Markdown table of
medians and ranges. The ratio is one of elapsed times, so lower is better. A run takes under four minutes, and needs kcat.
"""

import argparse
import shutil
import statistics
from collections import defaultdict
from pathlib import Path

from measure import load, options, processes, report
from measure.interface_cases import CASES
from measure.interface_cluster import Comparison, Cost, InterfaceCluster

HEADS = [
    "Load",
    "ms",
    "Reference, ms",
    "Ratio",
    "Brokers' CPU, ms",
    "Client's CPU, ms",
]
MILLISECONDS = report.Row("", "", "{:,.0f}", 1000)
SHORT_MILLISECONDS = report.Row("", "", "{:.1f}", 1000)
SHORT_SECONDS = 0.02


def cell(seconds: list[float]) -> str:
    is_short = statistics.median(seconds) < SHORT_SECONDS
    return report.cell(seconds, SHORT_MILLISECONDS if is_short else MILLISECONDS)


def row(title: str, samples: list[Comparison]) -> str:
    own = [sample.own for sample in samples]
    reference = [sample.reference for sample in samples]

    def elapsed(costs: list[Cost]) -> list[float]:
        return [cost.seconds for cost in costs]

    def cpu(field: str) -> str:
        medians = (
            statistics.median(getattr(cost, field) for cost in costs)
            for costs in (own, reference)
        )
        return " against ".join(cell([median]) for median in medians)

    cells = [
        title,
        cell(elapsed(own)),
        cell(elapsed(reference)),
        report.ratio(elapsed(own), elapsed(reference), ".2f"),
        cpu("broker_cpu_seconds"),
        cpu("client_cpu_seconds"),
    ]
    return f"| {' | '.join(cells)} |"


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for name, kind, default, text in [
        ("--binary", Path, load.REPO / "target/release/tidelog", "the program"),
        ("--cases", options.named(CASES), ",".join(CASES), "separated by commas"),
        ("--samples", options.number(int, 1), 3, "of each load"),
        ("--scale", options.number(float, 0.05, 10), 1, "multiplies every count"),
        ("--base-port", options.number(int, 1024, 64000), 25392, "of the first broker"),
        ("--work", Path, load.BUILT / "brokers", "for the brokers' data"),
    ]:
        parser.add_argument(
            name, type=kind, default=default, help=f"{text}; default %(default)s"
        )
    parser.set_defaults(tidelog_set=[])
    args = parser.parse_args()
    if not args.binary.is_file():
        parser.error(f"no {args.binary}: run `cargo build --release`, or use --binary")
    if "lines" in args.cases and not shutil.which("kcat"):
        parser.error("the case `lines` needs kcat: install it, or use --cases")
    return args


def main() -> None:
    args = parse()
    processes.end_on_signals()
    load.build()
    print(f"| {' | '.join(HEADS)} |\n|{'---|' * len(HEADS)}")
    for name in args.cases:
        samples = defaultdict(list)
        with InterfaceCluster(args) as cluster:
            for comparison in CASES[name](cluster):
                samples[comparison.title].append(comparison)
        for title, comparisons in samples.items():
            print(row(title, comparisons), flush=True)


if __name__ == "__main__":
    main()

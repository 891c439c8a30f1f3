"""Measures how long clients with default settings stall while a fault of broker 1 stays in place.

Prints each sample, and then the median and the range of each measure. Times are in seconds, and "never" means not
within the observation. Needs root, iproute2, cc, /dev/net/tun and loop devices. The logs stay in target/availability.

Each broker leads one partition with three replicas and min.insync.replicas=2, and the clients reach all brokers. Two
producers write four records of 2 kB a second to each of their partitions, and two groups read and commit. One of each
depends on broker 1. New clients start 6 s into the fault. To get the directory of jars for --kafka, run:
mvn -f tests/compare/pom.xml dependency:copy-dependencies -DoutputDirectory="$PWD/target/kafka"
"""

import argparse
import math
import os
import signal
import statistics
import subprocess
import sys
from collections import defaultdict
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from brokers import Cluster, Product
from clients import BUILT, CLIENTS, REPO, install
from faults import FAULTS
from network import Network
from sample import PAIR_SETTINGS, Figures, Sample, Workload


def shown(value: float) -> str:
    return "never" if value == math.inf else f"{round(value, 1):g}"


def print_sample(title: str, figures: Figures) -> None:
    lines = defaultdict(list)
    for (client, measure), value in figures.items():
        lines[client].append(f"{measure} {shown(value)}")
    print(
        "\n".join(
            [
                title,
                *(f"  {client}: {', '.join(parts)}" for client, parts in lines.items()),
            ]
        ),
        flush=True,
    )


def run_cluster(
    product: Product, workload: Workload, size: int, faults: list[str], logs: Path
) -> list[Figures]:
    """Takes a sample of each fault in turn, up to the first error. Needs a process of its own."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    logs.mkdir()
    samples: list[Figures] = []
    try:
        with ExitStack() as stack:
            cluster = Cluster(
                stack, Network(stack, logs.parent / "wire", size + 1), logs
            )
            if "volume" in faults:
                cluster.mount_volume()
            cluster.start(
                product,
                PAIR_SETTINGS if "pair" in faults and not product.is_kafka else {},
            )
            for number, fault in enumerate(faults):
                samples.append(
                    Sample(cluster, workload, fault, f"{fault}-{number}").run()
                )
                print_sample(f"{fault}, {size} brokers ({logs})", samples[-1])
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"FAIL {logs}: {error}", flush=True)
    return samples


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/availability/run", description=__doc__)
    product = parser.add_mutually_exclusive_group(required=True)
    product.add_argument("--binary", type=Path, help="of tidelog")
    product.add_argument(
        "--kafka", type=Path, metavar="DIR", help="with Apache Kafka's jars"
    )
    parser.add_argument(
        "--brokers", type=int, nargs="+", choices=(3, 5), default=[3], help="default 3"
    )
    parser.add_argument(
        "--faults", nargs="+", choices=FAULTS, default=list(FAULTS), help="default all"
    )
    parser.add_argument(
        "--clients",
        nargs="+",
        choices=CLIENTS,
        default=["librdkafka"],
        help="default librdkafka",
    )
    parser.add_argument(
        "--transactions", action="store_true", help="also run transactional producers"
    )
    for flag, default, meaning in (
        ("--samples", 1, "of each fault and number of brokers"),
        ("--jobs", 1, "clusters that run at the same time"),
        ("--seconds", 60, "the longest observation"),
    ):
        parser.add_argument(
            flag, type=int, default=default, help=f"{meaning}; default {default}"
        )
    parser.add_argument(
        "--check",
        action="store_true",
        help="fail if a client has not resumed within the observation",
    )
    options = parser.parse_args()
    if options.kafka and "tidelog" in options.clients:
        parser.error("the client tidelog needs --binary")
    return options


def main() -> None:
    options = parse_options()
    logs = BUILT / f"run-{os.getpid()}"
    logs.mkdir(parents=True)
    subprocess.run(
        ["cc", "-O2", "-o", logs / "wire", REPO / "jepsen/src/run/liveness/wire.c"],
        check=True,
    )
    product = Product((options.binary or options.kafka).resolve(), bool(options.kafka))
    workload = Workload(
        {client: install(client, product.path) for client in options.clients},
        ["write", "group"] + ["transaction"] * options.transactions,
        options.seconds,
    )
    all_faults = options.faults * options.samples
    # Kafka takes long to start, so one cluster serves all samples.
    batches = [all_faults] if product.is_kafka else [[fault] for fault in all_faults]
    plans = [(size, faults) for faults in batches for size in options.brokers]
    results, missing = defaultdict(list), 0
    with ProcessPoolExecutor(options.jobs, max_tasks_per_child=1) as pool:
        try:
            runs = [
                pool.submit(run_cluster, product, workload, *plan, logs / str(n))
                for n, plan in enumerate(plans)
            ]
            for (size, faults), run in zip(plans, runs, strict=True):
                missing += len(faults) - len(run.result())
                for fault, figures in zip(faults, run.result(), strict=False):
                    for (client, measure), value in figures.items():
                        results[f"{fault} | {size} | {client} | {measure}"].append(
                            value
                        )
        finally:
            pool.shutdown(cancel_futures=True)
    print(
        "\n| Fault | Brokers | Client | Measure | Median | Range | Samples |\n"
        + "|---" * 7
        + "|"
    )
    for row, values in results.items():
        median, low, high = map(
            shown, (statistics.median(values), min(values), max(values))
        )
        print(f"| {row} | {median} | {low} to {high} | {len(values)} |")
    if missing:
        sys.exit(f"{missing} samples could not be taken")
    stuck = [
        row
        for row, values in results.items()
        if math.inf in values and not row.endswith("new leader")
    ]
    if options.check and stuck:
        sys.exit("these clients have not resumed:\n" + "\n".join(stuck))


if __name__ == "__main__":
    main()

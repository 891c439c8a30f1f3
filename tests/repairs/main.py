"""Measures how fast brokers copy what they lack, on the models of a network and of a cloud volume.

Prints each sample, and then the median and the range of each measure. The limit is the missing bytes divided by the
bandwidth that the live load leaves. CPU is the use of the whole machine: near 100 %, the processors were the
bottleneck. Needs root, iproute2, cc and /dev/net/tun. The volumes need FUSE, loop devices and up to 10 GB of memory for
each job.

cases.py describes the cases. A repair lasts from the start of the process until all brokers are ready and all replicas
are in sync. The bytes sent per byte are the IP packets that reach the broker, or that leave a link's source, divided by
the missing and the live bytes. The sources' growth is the largest rise of one source's anonymous memory. The p99 is that
of the live load, from the time at which a record was due. The program fails if a transfer does not end.
"""

import argparse
import asyncio
import json
import math
import multiprocessing
import os
import shutil
import signal
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from multiprocessing.connection import wait
from pathlib import Path

from cases import CASES
from hosts import Hosts
from measure import volume
from watch import Figures

REPO = Path(__file__).resolve().parents[2]


def shown(value: float) -> str:
    if value == math.inf:
        return "never"
    return f"{value:.0f}" if value >= 100 else f"{value:.3g}"


def summary(values: list[float]) -> str:
    if not values:
        return "-"
    median, low, high = map(
        shown, (statistics.median(values), min(values), max(values))
    )
    return median if low == high else f"{median} ({low} to {high})"


def print_table(results: dict[str, list[Figures]]) -> None:
    measures = list({name: None for samples in results.values() for name in samples[0]})
    print(
        f"\n| Case | Samples | {' | '.join(measures)} |\n{'|---' * (len(measures) + 2)}|"
    )
    for case, samples in sorted(results.items()):
        cells = (
            summary([each[name] for each in samples if name in each])
            for name in measures
        )
        print(f"| {case} | {len(samples)} | {' | '.join(cells)} |")


def take_sample(options: argparse.Namespace, case: str, logs: Path) -> None:
    """Writes figures.json. Needs a process of its own, because it enters a network namespace."""
    # Ctrl-C must reach only the main process, which ends this one with a single signal.
    os.setsid()
    logs.mkdir()
    began = time.monotonic()
    try:
        with ExitStack() as stack:
            try:
                figures = asyncio.run(CASES[case](Hosts(stack, options, logs)))
            finally:
                signal.signal(signal.SIGTERM, lambda *_: None)
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"FAIL {logs}: {error!r}")
    (logs / "figures.json").write_text(json.dumps(figures))
    text = "; ".join(f"{name}: {shown(value)}" for name, value in figures.items())
    print(f"{logs.name} ({time.monotonic() - began:.0f} s with its setup): {text}")


def take_samples(options: argparse.Namespace, plan: dict[Path, str]) -> None:
    context = multiprocessing.get_context("fork")
    try:
        for logs, case in plan.items():
            while len(running := context.active_children()) >= options.jobs:
                wait([process.sentinel for process in running])
            context.Process(target=take_sample, args=(options, case, logs)).start()
        for process in context.active_children():
            process.join()
    except (KeyboardInterrupt, SystemExit):
        for process in context.active_children():
            process.terminate()
            process.join()


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/repairs/run", description=__doc__)
    add = parser.add_argument
    add("--binary", type=Path, required=True, help="of tidelog")
    add(
        "--cases",
        nargs="+",
        choices=CASES,
        default=list(CASES),
        metavar="CASE",
        help=f"default all: {' '.join(CASES)}",
    )
    amounts = (
        ("samples", 1, "of each case"),
        ("jobs", 1, "samples that are taken at the same time"),
        (
            "scale",
            1.0,
            "multiplies the missing bytes, and the 1,000 or 10,000 partitions",
        ),
        (
            "patience",
            3.0,
            "abandon a transfer after this many times its limit, plus 20 s",
        ),
    )
    for name, default, meaning in amounts:
        add(
            f"--{name}",
            type=type(default),
            default=default,
            help=f"{meaning}; default {default:g}",
        )
    add(
        "--set",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a setting for all brokers",
    )
    add(
        "--data",
        type=Path,
        metavar="DIR",
        help="for the brokers' data; default: the temporary directory",
    )
    add("--timeline", action="store_true", help="print the progress every two seconds")
    add(
        "--keep-logs",
        action="store_true",
        help="in target/repairs, also if every transfer has ended",
    )
    options = parser.parse_args()
    for name, _, _ in amounts:
        if not 0 < getattr(options, name) < math.inf:
            parser.error(f"--{name} must be above 0")
    options.binary = options.binary.resolve()
    if not shutil.which(options.binary):
        parser.error(f"--binary: {options.binary} is not a program")
    return options


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    if any(case.startswith("volume") for case in options.cases):
        volume.install(["ext4"])
    logs = REPO / f"target/repairs/run-{os.getpid()}"
    logs.mkdir(parents=True)
    subprocess.run(
        ["cc", "-O2", "-o", logs / "wire", REPO / "jepsen/src/run/liveness/wire.c"],
        check=True,
    )
    plan = {
        logs / f"{case}.{number + 1}": case
        for number in range(options.samples)
        for case in options.cases
    }
    take_samples(options, plan)
    results, ended = defaultdict(list), 0
    for directory, case in plan.items():
        if (file := directory / "figures.json").exists():
            results[case].append(json.loads(file.read_text()))
            ended += results[case][-1]["Seconds"] < math.inf
    if results:
        print_table(results)
    if ended < len(plan):
        sys.exit(
            f"{len(plan) - ended} of {len(plan)} transfers have not ended; the logs are in {logs}"
        )
    if options.keep_logs:
        print(f"the logs are in {logs}")
    else:
        shutil.rmtree(logs)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Takes each kind of state to a usual size and to ten times that, and compares the broker's costs.

Each kind has its own broker, and only one broker is under load at a time. At ten times the size, an operation on one
item may cost twice the CPU time and written bytes. An operation on all items, a restart after kill -9 and ten idle
seconds may cost twelve times as much, and an idle broker may write 10 kB/s. An operation's costs are the minimum of its
samples, because other work only adds to them. Each row also has the longest wait of an unrelated client.

The named cases in states/report.py also have absolute limits on the median; idle-producers needs a machine with 6 GiB.
Exits with 1 if a cost exceeds its limit.

The benchmark does not grow the number of brokers or their settings, the signing keys, the histories of users, routes
and recoveries, or the states of Service Bus's sessions. To add a kind, subclass Kind in states/, and list it in its
module's KINDS.
"""

import argparse
import resource
import shutil
import sys
import tempfile
import traceback
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from states import (
    catalog,
    coordinators,
    messaging,
    metadata,
    partitions,
    report,
    sampling,
)
from states.broker import PORTS, Broker

TARGET = Path(__file__).resolve().parents[2] / "target"
KINDS = {
    kind.name: kind
    for module in (partitions, metadata, coordinators, catalog, messaging)
    for kind in module.KINDS
}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add(
        "--binary",
        type=Path,
        default=TARGET / "release" / "tidelog",
        help="default: the release build",
    )
    add(
        "--kinds",
        nargs="+",
        choices=[*KINDS, *report.CASES],
        default=list(KINDS),
        metavar="NAME",
        help="kinds or named cases, by default all: %(choices)s",
    )
    add("--scale", type=float, default=1, help="multiplies all sizes")
    add("--samples", type=int, default=3, help="samples of each operation; default 3")
    add(
        "--jobs",
        type=int,
        default=10,
        help="kinds whose idle times may overlap; default 10",
    )
    add(
        "--base-port",
        type=int,
        default=22000,
        help=f"the first of {2 * PORTS * len(KINDS)} ports; default 22000",
    )
    add(
        "--work",
        type=Path,
        default=TARGET / "growth",
        help="a directory on a disk; default target/growth",
    )
    add(
        "--report-only",
        action="store_true",
        help="fail only if a kind cannot be measured, and not for a limit",
    )
    options = parser.parse_args()
    if min(options.scale, options.samples, options.jobs) <= 0:
        parser.error("--scale, --samples and --jobs must be positive")
    if not options.binary.is_file():
        parser.error(f"{options.binary} does not exist; set --binary")
    return options


def run(
    name: str, options: argparse.Namespace, work: Path
) -> list[sampling.Measurement]:
    # A kind may start a second broker.
    port = options.base_port + 2 * PORTS * list(KINDS).index(name)
    kind = KINDS[name](Broker(options.binary.resolve(), work / name, port))
    measurements = sampling.measure(kind, options.scale, options.samples, work / "lock")
    shutil.rmtree(work / name)
    print(f"measured {name}", file=sys.stderr)
    return measurements


def main() -> int:
    options = parse_options()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    options.work.mkdir(parents=True, exist_ok=True)
    work = Path(tempfile.mkdtemp(dir=options.work)).resolve()
    names = (
        report.CASES[name].kind if name in report.CASES else name
        for name in options.kinds
    )
    results: report.Results = {}
    failures = []
    pool = ProcessPoolExecutor(options.jobs)
    try:
        jobs = {
            name: pool.submit(run, name, options, work) for name in dict.fromkeys(names)
        }
        for name, job in jobs.items():
            if error := job.exception():
                traceback.print_exception(error)
                failures.append(f"{name}: {error!r}; see {work / name}")
            else:
                results[name] = job.result()
    finally:
        pool.shutdown(cancel_futures=True)
    if not failures:
        shutil.rmtree(work)
    excesses = report.print_costs(results)
    report.print_memory(results)
    excesses += report.print_cases(results)
    if options.report_only:
        for excess in excesses:
            print(f"above its limit: {excess}")
    else:
        failures += excesses
    for failure in failures:
        print(f"FAILED: {failure}")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())

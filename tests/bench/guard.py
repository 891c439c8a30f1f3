#!/usr/bin/env python3
"""Guards the rows for 10,000 partitions of docs/reference/benchmarks.md against regressions.

Measures two Tidelog programs alternately, each sample on a new cluster, and prints a Markdown table. Exits with 1 if
the median of a row is worse than the baseline's by more than the tolerance. Single samples can vary twofold, so a
noisy machine needs more --samples.

The loads are those of the documented curves.py command. The idle periods are shorter, so the idle rows may differ from
the documented ones; --settle 30 --idle 10 restores them.

  guard.py --tidelog NEW --baseline OLD                  all rows; about eight minutes
  guard.py --tidelog NEW --baseline OLD --no-failover    without the last two rows; about six minutes
"""

import argparse
import os
import statistics
import sys
from collections.abc import Sequence
from pathlib import Path

import curves
from measure import clusters, load, options, processes
from measure.report import Row, Samples, table

PARTITIONS = 10_000
# The remaining arguments of the documented curves.py command.
LOADS = {"records": 300_000, "warm_up": 2, "failover_rate": 20_000, "writes": 0}
ROWS = [
    Row("create", "create the partitions and elect leaders, s"),
    Row("idle_memory", "idle: memory, MiB", "{:,.0f}"),
    Row("idle_cpu_percent", "idle: CPU, % of a core"),
    Row("records", "produce 1 KiB: records/s", "{:,.0f}"),
    Row("memory", "produce 1 KiB: memory afterwards, MiB", "{:,.0f}"),
    Row("small_records", "produce 200 B: records/s", "{:,.0f}"),
    Row("led", "kill -9 of one broker: until all partitions have leaders, s"),
    Row("failover", "kill -9 of one broker: until each acknowledges a record, s"),
]
HIGHER_IS_BETTER = {"records", "small_records"}


def has_regressed(
    new: Sequence[float],
    baseline: Sequence[float],
    *,
    tolerance: float,
    higher_is_better: bool,
) -> bool:
    """`tolerance` is a fraction of the baseline's median."""
    ours, theirs = statistics.median(new), statistics.median(baseline)
    if higher_is_better:
        return ours < theirs * (1 - tolerance)
    return ours > theirs * (1 + tolerance)


def regressions(samples: Samples, tolerance: float) -> list[Row]:
    return [
        row
        for row in ROWS
        if samples.of("new", row.key)
        and has_regressed(
            samples.of("new", row.key),
            samples.of("baseline", row.key),
            tolerance=tolerance,
            higher_is_better=row.key in HIGHER_IS_BETTER,
        )
    ]


def parse() -> argparse.Namespace:
    parser = options.parser(__doc__, systems="tidelog")
    parser.add_argument(
        "--baseline",
        type=Path,
        required=True,
        metavar="FILE",
        help="the program that --tidelog is compared with",
    )
    parser.add_argument(
        "--samples", type=options.number(int, 1), default=3, help="rounds; default 3"
    )
    parser.add_argument(
        "--tolerance",
        type=options.number(float, 0, 100),
        default=20,
        metavar="PERCENT",
        help="of the baseline's median; default 20",
    )
    parser.add_argument(
        "--no-failover",
        dest="failover",
        action="store_false",
        help="leave out the rows that kill a broker",
    )
    parser.add_argument(
        "--settle",
        type=options.number(float, 0),
        default=5,
        metavar="SECONDS",
        help="before idle brokers are measured; default 5",
    )
    parser.add_argument(
        "--idle",
        type=options.number(float, 1),
        default=5,
        metavar="SECONDS",
        help="how long idle brokers are measured; default 5",
    )
    parser.add_argument(
        "--json",
        type=Path,
        default=load.BUILT / "guard.json",
        metavar="FILE",
        help="default target/bench/guard.json",
    )
    parser.set_defaults(**LOADS)
    arguments: argparse.Namespace = parser.parse_args()
    if arguments.systems != ["tidelog"]:
        parser.error("--systems must be tidelog; curves.py measures other systems")
    for name in ("tidelog", "baseline"):
        # Otherwise a name without a directory would be looked up in PATH.
        program = getattr(arguments, name).absolute()
        if not program.is_file() or not os.access(program, os.X_OK):
            parser.error(f"--{name}: {program} is not an executable file")
        setattr(arguments, name, program)
    return arguments


def take_samples(arguments: argparse.Namespace) -> Samples:
    samples = Samples(arguments.json, vars(arguments))
    programs = [("baseline", arguments.baseline), ("new", arguments.tidelog)]
    for number in range(1, arguments.samples + 1):
        for name, program in programs:
            options.say(f"round {number}: {name}: {program}")
            own = argparse.Namespace(**vars(arguments) | {"tidelog": program})
            values = curves.with_partitions(clusters.Tidelog, own, PARTITIONS)
            options.say(f"  {values}")
            samples.add(name, values)
            if values["failed"]:
                sys.exit(f"{program} did not acknowledge {values['failed']} records")
        # A machine that slows down during the run must not always affect the same program.
        programs.reverse()
    return samples


def main() -> int:
    arguments = parse()
    processes.end_on_signals()
    options.install(arguments)
    samples = take_samples(arguments)
    print(table(ROWS, samples, [("new", "new"), ("baseline", "baseline")]))
    worse = regressions(samples, arguments.tolerance / 100)
    criterion = f"worse by more than {arguments.tolerance:g} %"
    print(f"\nRows that are {criterion}: {len(worse) or 'none'}")
    for row in worse:
        print(f"- {row.title}")
    return 1 if worse else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)

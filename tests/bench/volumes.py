#!/usr/bin/env python3
"""Three brokers with a model of a cloud volume each: rates, latencies, and what the volumes do for them.

Every sample of Tidelog has new volumes and new brokers. A rate includes the final sync, so that the page cache hides
nothing, and the device's figures are the mean of the brokers. Needs root, Go, libfuse3-dev, e2fsprogs and xfsprogs.
Warm Kafka up until its rate on unlimited volumes is well above 25 MB/s, because the processors limit it otherwise.

  volumes.py --kafka                                     all cases on ext4 and XFS, beside a warm Kafka
  volumes.py --fs ext4 --cases small,load60 --journal-dir both
  volumes.py --tidelog old=FILE --tidelog new=FILE,journal.reference.bytes=8192
"""

import dataclasses
import itertools
import sys
import time
from argparse import Namespace
from pathlib import Path

from measure import (
    builds,
    clusters,
    load,
    options,
    processes,
    report,
    volume,
    volume_cases,
    volume_clusters,
    volume_options,
    warmup,
)
from measure.volume_cases import CASES

# Space for the journal's files and the file system itself.
FIXED_MIB = 1024
KAFKA_MIB = 1500
# Fills more journal files than a checkpoint waits for.
AGEING_RECORDS = 330_000


def parse() -> Namespace:
    parser = volume_options.parser(__doc__, CASES)
    add, number = parser.add_argument, options.number
    add("--samples", type=number(int, 1), default=3, help="of each case; default 3")
    add("--seconds", type=number(float, 1), default=10, help="per sample; default 10")
    add(
        "--journal-dir",
        choices=("no", "yes", "both"),
        default="no",
        help="give each journal a second volume; default no",
    )
    add(
        "--aged",
        action="store_true",
        help="measure brokers that reuse journal files, instead of new ones that still initialize them",
    )
    add(
        "--beside-rate",
        type=number(float, 1, 2000),
        default=200,
        metavar="RECORDS",
        help="of 1 KiB a second, beside a background job; default 200",
    )
    add(
        "--kafka",
        nargs="?",
        choices=("also", "only"),
        const="also",
        help="run the throughput cases on Kafka, also or only",
    )
    add("--kafka-version", default="4.4.0", metavar="VERSION", help="default 4.4.0")
    add(
        "--warm-up",
        type=number(float, 0),
        default=60,
        metavar="SECONDS",
        help="of Kafka, on volumes without limits; default 60",
    )
    add(
        "--json",
        type=Path,
        default=load.BUILT / "volumes.json",
        metavar="FILE",
        help="default target/bench/volumes.json",
    )
    parser.set_defaults(kafka_heap="1g")
    return parser.parse_args()


def sized_model(arguments: Namespace, file_system: str) -> volume.Model:
    """No case produces more than the volume's bandwidth carries in --seconds. Compaction makes a second copy."""
    mib = FIXED_MIB + int(2 * arguments.seconds * arguments.mb_per_second)
    return dataclasses.replace(volume_options.model(arguments, file_system), mib=mib)


def record(
    samples: report.Samples, system: str, case: str, sample: warmup.Sample
) -> None:
    shown = (
        f"{row.title} {row.form.format(sample[row.key])}"
        for row in CASES[case].rows
        if row.key in sample
    )
    options.say(f"{case} | {system} | {'; '.join(shown)}")
    samples.add(system, {f"{case}.{key}": value for key, value in sample.items()})


def age(cluster: volume_clusters.Tidelog) -> None:
    """Writes until journal files are reused. The restart discards what the brokers have measured of their disks."""
    with cluster.unlimited():
        topic = volume_cases.new_topic(cluster, "ageing", 1)
        volume_cases.produce(cluster, records=AGEING_RECORDS, **topic)
        cluster.topics.delete_all()
        processes.stop(cluster.processes)
    cluster.overrides.clear()
    cluster.exec()
    cluster.wait()


def sample_tidelog(
    arguments: Namespace,
    case: volume_cases.Case,
    variant: builds.Variant,
    model: volume.Model,
    has_journal_volumes: bool,
) -> warmup.Sample:
    volume.require_memory(3 * model.mib)
    variant = volume_clusters.with_settings(variant, *case.settings)
    cluster = volume_clusters.Tidelog(arguments, variant)
    if arguments.aged:
        cluster.overrides["journal.reference.bytes"] = 0
    with volume_clusters.running(cluster, model, has_journal_volumes):
        if arguments.aged:
            age(cluster)
        return case.measure(cluster, arguments)


def run_tidelog(arguments: Namespace, samples: report.Samples) -> None:
    layouts = {"no": [False], "yes": [True], "both": [False, True]}
    for _, case, file_system, variant, has_journal_volumes in itertools.product(
        range(arguments.samples),
        arguments.cases,
        arguments.fs,
        arguments.tidelog,
        layouts[arguments.journal_dir],
    ):
        model = sized_model(arguments, file_system)
        sample = sample_tidelog(
            arguments, CASES[case], variant, model, has_journal_volumes
        )
        layout = ", journal.dir" if has_journal_volumes else ""
        record(samples, f"{variant.name}, {file_system}{layout}", case, sample)


def run_kafka(arguments: Namespace, samples: report.Samples, file_system: str) -> None:
    """One cluster takes all samples, because a JVM is slow until it is warm."""
    cases = [case for case in arguments.cases if CASES[case].runs_on_kafka]
    if not cases:
        return
    model = sized_model(arguments, file_system)
    volume.require_memory(3 * (model.mib + KAFKA_MIB))
    cluster = volume_clusters.Kafka(arguments, 3)
    with volume_clusters.running(cluster, model):
        with cluster.unlimited():
            warm_up(cluster, arguments, cases)
        for _, case in itertools.product(range(arguments.samples), cases):
            sample = CASES[case].measure(cluster, arguments)
            record(samples, f"kafka, {file_system}", case, sample)
            with cluster.unlimited():
                cluster.topics.delete_all()


def warm_up(
    cluster: volume_clusters.Kafka, arguments: Namespace, cases: list[str]
) -> None:
    """The rates show whether Kafka is fast enough for the volume to be its limit."""
    deadline = time.monotonic() + arguments.warm_up
    for case in itertools.cycle(cases):
        if time.monotonic() >= deadline:
            return
        rate = CASES[case].measure(cluster, arguments)["rate"]
        options.say(f"warming Kafka up: {case} without limits, {rate:.0f} MB/s")
        cluster.topics.delete_all()


def table(samples: report.Samples, cases: list[str]) -> str:
    systems = list(samples.found)
    lines = [["Load", *systems], ["---"] * (len(systems) + 1)]
    for case in cases:
        prefix = f"**{CASES[case].title}**: "
        for row in CASES[case].rows:
            values = (samples.of(system, f"{case}.{row.key}") for system in systems)
            cells = [report.cell(found, row) for found in values]
            if any(cells):
                lines.append([prefix + row.title, *cells])
                prefix = "– "
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def main() -> None:
    arguments = parse()
    processes.end_on_signals()
    if arguments.kafka == "only":
        arguments.tidelog = []
    volume_options.install(arguments)
    if arguments.kafka:
        clusters.Kafka.install(arguments)
    samples = report.Samples(arguments.json, vars(arguments))
    try:
        run_tidelog(arguments, samples)
        for file_system in arguments.fs if arguments.kafka else []:
            run_kafka(arguments, samples, file_system)
    finally:
        if samples.found:
            print(table(samples, arguments.cases))


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)

#!/usr/bin/env python3
"""What one broker asks of its disk: the device's operations, bytes and flushes for each kind of work.

Each case runs twice on a new model of a cloud volume. The operations and bytes are those of a volume without a
volatile cache. The flushes are those of a volume with one, on which the kernel would also count each flush as a write.
Needs root, Go, libfuse3-dev, e2fsprogs and xfsprogs.

  disk_operations.py
  disk_operations.py --fs xfs --cases lone,roll --tidelog old=FILE --tidelog new=FILE
"""

import dataclasses
import itertools
import sys
import time
from argparse import Namespace
from collections.abc import Callable

from measure import load, options, processes, volume, volume_clusters, volume_options
from measure.builds import Variant
from measure.volume import Counters
from measure.volume_clusters import Tidelog

KIB = 1024
TOPIC = "operations"
PARTITIONS = 24
LONE_RECORDS = 200
BATCHES = 64
BATCH_RECORDS = 128
# The work has ended once the device is idle for this long.
QUIET_SECONDS = 0.3

# What the device did, and for how many units of work.
Cost = tuple[Counters, float]


@dataclasses.dataclass(frozen=True)
class Case:
    unit: str
    measure: Callable[[Tidelog], Cost]
    # The cost of the same load without the work in question, which is subtracted.
    control: Callable[[Tidelog], Cost] | None = None
    settings: tuple[str, ...] = ()


def when_quiet(broker: Tidelog) -> Counters:
    counters = volume.total(broker.volumes)
    for _ in range(100):
        time.sleep(QUIET_SECONDS)
        before, counters = counters, volume.total(broker.volumes)
        if counters == before:
            return counters
    sys.exit("the broker does not stop using its disk")


def cost_of(broker: Tidelog, work: Callable[[], object]) -> Counters:
    """Excludes what the kernel writes back later by itself."""
    volume.sync(broker.volumes)
    before = when_quiet(broker)
    work()
    return when_quiet(broker) - before


def prepare(broker: Tidelog, partitions: int, config: str = "") -> None:
    """Creates the topic and its first segments, and lets the broker reserve producer ids."""
    broker.create(TOPIC, partitions, config)
    load.run("first", broker.bootstrap, topic=TOPIC, partitions=partitions)


def send_records(broker: Tidelog, clients: int, records: int) -> None:
    flags = {"topic": TOPIC, "partitions": 1, "size": KIB, "seconds": 60}
    # The load program adds one record for each client.
    load.run(
        "sync", broker.bootstrap, clients=clients, records=records - clients, **flags
    )


def send_batches(broker: Tidelog) -> None:
    """One at a time: each run of the load program sends a single batch."""
    for _ in range(BATCHES):
        flags = {"records": BATCH_RECORDS, "batch": 512 * KIB, "linger": "1s"}
        load.run("produce", broker.bootstrap, topic=TOPIC, size=KIB, **flags)


def lone_record(broker: Tidelog) -> Cost:
    prepare(broker, 1)
    return cost_of(broker, lambda: send_records(broker, 1, LONE_RECORDS)), LONE_RECORDS


def loaded_journal(broker: Tidelog) -> Cost:
    prepare(broker, 1)
    syncs = "tidelog_journal_sync_seconds_count"
    before = broker.metric(syncs)
    cost = cost_of(broker, lambda: send_records(broker, 64, 6400))
    return cost, broker.metric(syncs) - before


def written_once(broker: Tidelog) -> Cost:
    prepare(broker, 1)
    cost = cost_of(broker, lambda: send_batches(broker))
    referenced = broker.metric("tidelog_journal_referenced_bytes_total")
    if referenced < BATCHES * BATCH_RECORDS * KIB:
        options.say(f"only {referenced / KIB:.0f} KiB of the batches were written once")
    return cost, BATCHES


def checkpoint(broker: Tidelog) -> Cost:
    """A clean stop takes a checkpoint of every partition. The segments exist, and have a record to sync."""
    prepare(broker, PARTITIONS)
    broker.restart()
    volume.sync(broker.volumes)
    load.run("first", broker.bootstrap, topic=TOPIC, partitions=PARTITIONS)
    before = when_quiet(broker)
    processes.stop(broker.processes)
    return when_quiet(broker) - before, PARTITIONS


def rolls(segment_bytes: int) -> Callable[[Tidelog], Cost]:
    """Includes a checkpoint, to which a roll may leave its syncs."""

    def measure(broker: Tidelog) -> Cost:
        def work() -> None:
            send_batches(broker)
            processes.stop(broker.processes)

        prepare(broker, 1, f"segment.bytes={segment_bytes}")
        cost = cost_of(broker, work)
        return cost, len(list(broker.data_dir(1).rglob(f"{TOPIC}-*/*.log"))) - 1

    return measure


def creation(topics: int, partitions: int) -> Callable[[Tidelog], Cost]:
    def measure(broker: Tidelog) -> Cost:
        def work() -> None:
            for number in range(topics):
                broker.create(f"new{number}", partitions)

        prepare(broker, 1)
        return cost_of(broker, work), topics * partitions

    return measure


ONCE = ("journal.reference.bytes=65536",)
TWICE = ("journal.reference.bytes=0",)
CASES = {
    "lone": Case("a lone record of 1 KiB", lone_record),
    "loaded": Case(
        "a journal write for 64 synchronous producers", loaded_journal, settings=TWICE
    ),
    "once": Case("a written-once batch of 128 KiB", written_once, settings=ONCE),
    "checkpoint": Case(f"a partition in a checkpoint of {PARTITIONS}", checkpoint),
    "roll": Case("a roll", rolls(1 << 20), rolls(1 << 30), TWICE),
    # The batch that causes the roll may take another path than in the control, so figures can be negative.
    "roll-once": Case(
        "a roll between written-once batches", rolls(1 << 20), rolls(1 << 30), ONCE
    ),
    "create": Case("a new topic of one partition", creation(10, 1)),
    "create-many": Case(
        f"a partition in a new topic of {PARTITIONS}", creation(1, PARTITIONS)
    ),
}


def cost_on(
    model: volume.Model, arguments: Namespace, variant: Variant, case: Case
) -> Cost:
    def run(measure: Callable[[Tidelog], Cost]) -> Cost:
        configured = volume_clusters.with_settings(variant, *case.settings)
        broker = Tidelog(arguments, configured, nodes=1)
        with volume_clusters.running(broker, model):
            return measure(broker)

    cost, units = run(case.measure)
    return (cost - run(case.control)[0] if case.control else cost), units


def main() -> None:
    arguments = volume_options.parser(__doc__, CASES).parse_args()
    processes.end_on_signals()
    volume_options.install(arguments)
    print("| For | Build | File system | Operations | KiB | Flushes |")
    print("|---" * 6 + "|", flush=True)
    for name, file_system, variant in itertools.product(
        arguments.cases, arguments.fs, arguments.tidelog
    ):
        case, model = CASES[name], volume_options.model(arguments, file_system)
        cost, units = cost_on(model, arguments, variant, case)
        cached = dataclasses.replace(model, takes_flushes=True)
        cached_cost, cached_units = cost_on(cached, arguments, variant, case)
        kib = (cost.read_bytes + cost.written_bytes) / KIB
        print(
            f"| {case.unit} | {variant.name} | {file_system} | {cost.operations / units:.2f} "
            f"| {kib / units:.1f} | {cached_cost.flushes / cached_units:.2f} |",
            flush=True,
        )


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)

#!/usr/bin/env python3
"""Tidelog beside Apache Kafka, in turn and in one run: the table of docs/reference/benchmarks.md.

Every system gets one cluster. Each JVM is warmed up once, with the loads to be measured, for five to ten minutes: until
the medians of two consecutive groups of three samples agree within 10 %.
Other systems run the loads once. Then the clusters are sampled in turn,
so that a slow period of the machine affects all of them, and topics are deleted between samples. The cases idle_empty,
idle_many, start and recovery measure brokers that have just started, so each of their samples gets a new cluster.

The load is one franz-go client (tests/bench/load), idempotent with acks=all; the cases ending in _java use Kafka's
own producer (tests/bench/java). CPU and memory are those of all brokers together, from /proc. The data stays below
20 GB on a disk and 8 GB on tmpfs.

The sustained cases send for 40 s while retention deletes old segments, so that every system writes to the disk. The
other produce cases are short bursts. The disk's figures are those of the whole device, so nothing else should use it.

With 64 synchronous producers, a record counts once every consumer group has read it. Older data is measured on its second
read, and exceeds the cache of recent batches. Memory is resident memory, including mapped page cache. Kafka leaves its
socket buffers to the kernel, because its fixed defaults stall small batches on loopback, and removes the files of deleted
topics after half a second. Its offsets and share state topics have one partition per broker, so that they add little to
the follower fetches of other loads.

Prints a Markdown table with the median and the range of all rounds, and keeps the samples as JSON.

  compare.py                                     all cases; three to four hours
  compare.py --cases headline                    the README's loads, with shorter ones as the warm-up; 40 minutes
  compare.py --cases sustained --variant old=FILE --variant new=FILE,journal.direct.io=false
                                                 builds or settings of Tidelog, without Kafka
  compare.py --cases common                      the common loads, after one warm-up per JVM; up to an hour
  compare.py --cases produce1k,latency           some of them
  compare.py --systems tidelog,kafka,kafka-fsync also beside Kafka that syncs before it acknowledges
  compare.py --systems tidelog --baseline FILE   beside another build of Tidelog
  compare.py --cases produce1k --work /dev/shm/b with all systems' data on tmpfs
  compare.py --cases queue                       share groups, and RabbitMQ's quorum queues beside them
  compare.py --scale 0.01 --samples 1 --warm-up 0 --warm-up-limit 0 --settle 2 --recovery-gb 0.1 --waiting 10000
                                                 to try the program
"""
import pathlib
import shutil
import sys

from measure import builds, cases, catalog, headline, load, options, processes, rounds, space, sustained
from measure.baseline import Baseline
from measure.report import Samples, table, table_against


def parse():
    parser = options.parser(__doc__)
    parser.add_argument("--cases", type=options.named([*catalog.names(), *catalog.GROUPS]), default=catalog.names(),
                        metavar="NAME,...", help=f"of {', '.join(catalog.names())}; default all. common stands for "
                                                 f"{', '.join(catalog.COMMON)}, and headline for {', '.join(headline.CASES)}")
    parser.add_argument("--baseline", type=pathlib.Path, metavar="FILE",
                        help="another build of Tidelog, measured as an additional system")
    parser.add_argument("--variant", type=builds.parse, action="append", default=[], metavar=builds.SYNTAX,
                        help="a build of Tidelog as an additional system, with broker settings and, in capitals, "
                             "environment variables; may be given several times. Without --systems, only the variants "
                             "run. Ratios are to Kafka, or else to the first system")
    parser.add_argument("--sustained-seconds", type=options.number(float, 1), metavar="SECONDS",
                        help="how long a sustained load sends; default 40 times --scale")
    parser.add_argument("--samples", type=options.number(int, 1), default=3, help="rounds; default 3")
    parser.add_argument("--scale", type=options.number(float, 0.0001, 100), default=1, metavar="FACTOR",
                        help="of how many records are written and read; default 1")
    parser.add_argument("--warm-up", type=options.number(float, 0), default=300, metavar="SECONDS",
                        help="the shortest warm-up of a JVM; default 300")
    parser.add_argument("--warm-up-limit", type=options.number(float, 0), metavar="SECONDS",
                        help="ends a warm-up whose samples still disagree, which the output reports; default 600, "
                             f"with --cases headline {headline.WARM_UP_LIMIT_SECONDS}")
    parser.add_argument("--settle", type=options.number(float, 0), default=30, metavar="SECONDS",
                        help="before idle brokers are looked at; default 30")
    parser.add_argument("--recovery-gb", type=options.number(float, 0.001), metavar="GB",
                        help="on the disk of each broker when all are killed; default 5, on tmpfs 2")
    parser.add_argument("--waiting", type=options.number(int, 1000), default=1_000_000, metavar="JOBS",
                        help="in a queue when its memory is looked at; default 1,000,000")
    parser.add_argument("--json", type=pathlib.Path, default=load.BUILT / "compare.json", metavar="FILE",
                        help="default target/bench/compare.json")
    default_systems = parser.get_default("systems").split(",")
    parser.set_defaults(systems=None)
    arguments = parser.parse_args()
    if arguments.systems is None:
        arguments.systems = [] if arguments.variant else default_systems
    names = [*arguments.systems, *(variant.name for variant in arguments.variant)]
    names += [Baseline.name] if arguments.baseline else []
    if len(set(names)) < len(names) or len(names) > rounds.MAX_SYSTEMS:
        parser.error(f"at most {rounds.MAX_SYSTEMS} systems can run, and their names must differ: {', '.join(names)}")
    arguments.headline = "headline" in arguments.cases
    if arguments.headline:
        arguments.warm_up_scale = headline.WARM_UP_SCALE
    if arguments.warm_up_limit is None:
        arguments.warm_up_limit = max(headline.WARM_UP_LIMIT_SECONDS, arguments.warm_up) if arguments.headline else 600
    arguments.cases = catalog.expand(arguments.cases)
    if catalog.is_sustained(arguments.cases):
        arguments.broker_settings = sustained.BROKER_SETTINGS
    if arguments.warm_up_limit < arguments.warm_up:
        parser.error("--warm-up-limit must not be less than --warm-up")
    if arguments.baseline:
        arguments.baseline = arguments.baseline.absolute()
        if not shutil.which(arguments.baseline):
            parser.error(f"--baseline: {arguments.baseline} is not an executable file")
    if arguments.recovery_gb is None:
        arguments.recovery_gb = 2 if space.is_tmpfs(arguments.work) else 5
    return arguments


def main():
    arguments = parse()
    processes.end_on_signals()
    options.install(arguments)
    catalog.install(arguments)
    systems = options.systems(arguments) + [builds.system(variant) for variant in arguments.variant]
    systems += [Baseline] if arguments.baseline else []
    scenes = catalog.scenes(arguments.cases)
    guests = [guest for scene in scenes if isinstance(scene, cases.WarmScene) for guest in scene.beside]
    for guest in guests:
        guest.install(arguments)
    samples = Samples(arguments.json, vars(arguments))
    warm_ups = []
    for scene in scenes:
        if isinstance(scene, cases.WarmScene):
            warm_ups += rounds.on_warm_clusters(scene, [*systems, *scene.beside], arguments, samples)
        else:
            rounds.on_fresh_clusters(scene, systems, arguments, samples)
    sustained.add_disk_shares(samples, (system.name for system in systems))
    columns = [(system.name, system.title) for system in [*systems, *guests]]
    reference = "kafka" if "kafka" in arguments.systems else systems[0].name
    if arguments.headline:
        print(table_against(reference, headline.ROWS, samples, columns), end="\n\nAll figures:\n\n")
    if arguments.headline or arguments.variant:
        print(table_against(reference, catalog.ROWS, samples, columns))
    else:
        print(table(catalog.ROWS, samples, columns))
    for summary in warm_ups:
        print(f"\n{summary}")


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)

#!/usr/bin/env python3
"""What records cost as there are more partitions, and as they get larger, on Tidelog and on Apache Kafka in turn.

For each number of partitions fresh brokers get a topic of RF 3: how long until all have a leader, what idle brokers
take, producing to all of them, and, with --failover, how long after a broker's death every partition has a leader
and acknowledges again. For each size of records: producing to six partitions. CPU and memory are those of all brokers.

Keeps all as JSON; plot.py makes pictures of it.

  curves.py                                        10, 100 and 1,000 partitions; 100 B to 1 MiB
  curves.py --partitions 10000 --failover --sizes ''    10,000 partitions alone
  curves.py --partitions 10,50 --sizes 100,1024 --records 20000 --gb 0.02 --settle 1 --warm-up 1    to try it
"""
import contextlib
import pathlib
import sys
import time
import typing

from measure import clusters, load, options, processes, report

SIZED_PARTITIONS = 6
# More would take minutes with small records.
MOST_RECORDS = 5_000_000
PARTITION_RECORD_BYTES = 1024


def parse():
    parser = options.parser(__doc__)
    parser.add_argument("--partitions", type=options.numbers(int, 1), default="10,100,1000", metavar="N,...", help="default 10,100,1000")
    parser.add_argument("--sizes", type=options.numbers(int, 1), default="100,1024,10240,102400,1048576", metavar="BYTES,...",
                        help="default 100,1024,10240,102400,1048576")
    parser.add_argument("--records", type=options.number(int, 1), default=1_000_000,
                        help="of 1 KiB, to each number of partitions; default 1000000")
    parser.add_argument("--gb", type=options.number(float, 0.001), default=1, help="of each size; default 1")
    parser.add_argument("--samples", type=options.number(int, 1), default=3, help="rounds; default 3")
    parser.add_argument("--settle", type=options.number(float, 0), default=30, metavar="SECONDS",
                        help="before idle brokers are looked at; default 30")
    parser.add_argument("--idle", type=options.number(float, 1), default=10, metavar="SECONDS",
                        help="how long idle brokers are measured; default 10")
    parser.add_argument("--warm-up", type=options.number(float, 0), default=30, metavar="SECONDS",
                        help="of load before anything counts; default 30")
    parser.add_argument("--writes", type=options.number(int, 0), default=0,
                        help="small batches to each partition after that, to see whether memory grows; default 0")
    parser.add_argument("--failover", action="store_true", help="kill a broker after the load on partitions")
    parser.add_argument("--failover-rate", type=options.number(int, 0), default=0, metavar="RECORDS",
                        help="of 200 B a second, to all partitions, while it is killed; default 0")
    parser.add_argument("--json", type=pathlib.Path, default=load.BUILT / "curves.json", metavar="FILE",
                        help="default target/bench/curves.json")
    return parser.parse_args()


def started(cluster, arguments):
    cluster.exec()
    cluster.wait()
    load.run("create", cluster.bootstrap, topic="warm-up", partitions=SIZED_PARTITIONS, rf=cluster.nodes)
    if arguments.warm_up:
        load.run("offer", cluster.bootstrap, topic="warm-up", rate=2000, seconds=arguments.warm_up, size=200)


def produce(cluster, records, size, **flags):
    before = cluster.cpu_seconds()
    told = load.run("produce", cluster.bootstrap, records=records, size=size, limit="1h", **flags)
    spent = cluster.cpu_seconds() - before
    return {"records": told["records_per_second"], "bytes": told["bytes_per_second"], "failed": told["failed"],
            "cpu_per_gb": spent / (records * size / 1e9)}


def with_partitions(system, arguments, count):
    with system(arguments) as cluster:
        started(cluster, arguments)
        created = load.run("create", cluster.bootstrap, topic="curve", partitions=count, rf=cluster.nodes)
        time.sleep(arguments.settle)
        before = cluster.cpu_seconds()
        time.sleep(arguments.idle)
        point = {"create": created["seconds"], "idle_memory": cluster.resident_mib(),
                 "idle_cpu_percent": (cluster.cpu_seconds() - before) / arguments.idle * 100}
        point |= produce(cluster, arguments.records, PARTITION_RECORD_BYTES, topic="curve", linger="20ms")
        point["memory"] = cluster.resident_mib()
        point["small_records"] = produce(cluster, arguments.records, 200, topic="curve", linger="20ms")["records"]
        if arguments.writes:
            point |= written_often(cluster, count, arguments.writes)
        if arguments.failover:
            with going_on(cluster, arguments.failover_rate):
                point |= failover(cluster, count)
    return point


def written_often(cluster, partitions, writes):
    """The memory of the largest broker after each fifth of the writes."""
    point, step = {}, max(1, writes // 5)
    for done in range(step, writes + 1, step):
        # No two of these records fit into a batch.
        produce(cluster, partitions * step, 230, topic="curve", linger="0s", batch=512)
        point[f"memory_after_{done}"] = max(processes.resident_mib([pid]) for pid in cluster.pids)
        options.say(f"  {point}")
    return point


@contextlib.contextmanager
def going_on(cluster: clusters.Cluster, rate: int) -> typing.Iterator[None]:
    """Producers write `rate` records a second meanwhile, and have for a while."""
    with contextlib.ExitStack() as loads:
        if rate:
            flags = {"topic": "curve", "rate": rate, "seconds": 120, "size": 200, "linger": "20ms"}
            loads.enter_context(load.Background("offer", cluster.bootstrap, **flags))
            time.sleep(3)
        yield


def failover(cluster, partitions):
    """From the death of the last broker, which led a third, until others lead, and acknowledge a record in each."""
    victim, last = cluster.processes.pop(), cluster.nodes
    left = ",".join(cluster.bootstrap.split(",")[:-1])
    died = time.time()
    processes.kill([victim])
    led = load.run("led", left, topic="curve", partitions=partitions, without=last)
    told = load.run("first", left, topic="curve", partitions=partitions, size=200)
    return {"led": led["led"] - died, "failover": told["all"] - died}


def with_sizes(system, arguments):
    with system(arguments) as cluster:
        started(cluster, arguments)
        for size in arguments.sizes:
            topic = f"size-{size}"
            # The record's own fields and the batch around it come on top.
            room = size + 4096
            load.run("create", cluster.bootstrap, topic=topic, partitions=SIZED_PARTITIONS, rf=cluster.nodes,
                     config=f"max.message.bytes={max(1 << 20, room)}")
            records = max(1, min(int(arguments.gb * 1e9 / size), MOST_RECORDS))
            yield size, produce(cluster, records, size, topic=topic, batch=max(128 << 10, room))


def main():
    arguments = parse()
    processes.end_on_signals()
    options.install(arguments)
    samples = report.Samples(arguments.json, vars(arguments))

    def keep(system, curve, at, point):
        options.say(f"{system.title}: {curve} {at}: {point}")
        samples.add(system.name, {f"{curve}/{at}/{name}": value for name, value in point.items()})

    for _ in range(arguments.samples):
        for count in arguments.partitions:
            for system in options.systems(arguments):
                keep(system, "partitions", count, with_partitions(system, arguments, count))
        for system in options.systems(arguments) if arguments.sizes else []:
            for size, point in with_sizes(system, arguments):
                keep(system, "size", size, point)
    print(f"kept in {arguments.json}; plot.py {arguments.json} docs/plots makes pictures of it")


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)

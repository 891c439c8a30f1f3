#!/usr/bin/env python3
"""AMQP 0-9-1: three Tidelog brokers beside quorum queues on three RabbitMQ 4 nodes.

RabbitMQ's PerfTest drives both, with persistent messages of 1 KiB, confirms and acknowledgements. Both clusters stay
up, are warmed up until their rates are level, and are sampled in turn. Prints Markdown tables, and keeps the samples as
JSON. Needs Go, a JDK, Maven and micromamba.

A message counts once it is confirmed and received, and the first two seconds of a sample are skipped. Each queue has one
producer and one consumer, with the windows in THROUGHPUT. Consumers acknowledge a tenth of their window at a time, or each
message in the case `latency`. A temporary queue is exclusive, and carries one message.

  one, many    the rate through one queue, and through 100
  latency      at 1,000 messages/s
  temporary    declare, use and delete a temporary queue, beside 10,000 queues
  backlog      memory while ten million messages of 100 B wait (Tidelog alone)
  failover     the first delivery after kill -9 of the leader of a priority queue with a million messages (Tidelog alone)
  kafka        Kafka's producers, beside the build that --baseline names (Tidelog alone)

  amqp.py                                                       about a quarter of an hour
  amqp.py --scale 0.01 --samples 1 --seconds 4 --warm-up-limit 0    to try it
"""

import argparse
import contextlib
import functools
import json
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from measure import clusters, load, options, peer, processes, warmup
from measure.amqp_servers import RabbitMQ, Servers, Tidelog
from measure.cases import PARTITIONS, new_topic, transfer
from measure.perf_test import PerfTest, Run
from measure.report import Row, Samples, table
from measure.warmup import Sample

CASES = ["one", "many", "latency", "temporary", "backlog", "failover", "kafka"]
QUORUM = "x-queue-type=quorum"
# Queues, and the unconfirmed and unacknowledged messages of each.
THROUGHPUT = {"one": (1, 2000), "many": (100, 100)}
IDLE_QUEUES = 10_000
TEMPORARY_CLIENTS = (1, 12)
BACKLOG_MESSAGES, BACKLOG_STEPS = 10_000_000, 5
LOOK_AHEAD_MESSAGES = 1_000_000
# Records by their size.
KAFKA_RECORDS = {1024: 300_000, 100: 1_500_000}

COMPARED_ROWS = [
    Row("one.rate", "one queue: messages/s", "{:,.0f}"),
    Row("one.cpu", "– servers' CPU per message, µs", "{:.0f}", 1e6),
    Row("one.client", "– PerfTest's CPU per message, µs", "{:.0f}", 1e6),
    Row("many.rate", "100 queues: messages/s", "{:,.0f}"),
    Row("many.cpu", "– servers' CPU per message, µs", "{:.0f}", 1e6),
    Row("many.client", "– PerfTest's CPU per message, µs", "{:.0f}", 1e6),
    Row("consumer.p50", "1,000 messages/s, until delivery: p50, ms"),
    Row("consumer.p99", "– p99, ms"),
    Row("confirm.p99", "– until the confirm: p99, ms"),
    Row("declare", "declare the idle queues, s"),
    Row("temporary.1", "temporary queues/s: one connection", "{:,.0f}"),
    Row("temporary.12", "– 12 connections", "{:,.0f}"),
]
OWN_ROWS = [
    *(
        Row(
            f"backlog.{step}",
            f"anonymous memory with {step}/{BACKLOG_STEPS} of the backlog, MiB",
            "{:.0f}",
        )
        for step in range(BACKLOG_STEPS + 1)
    ),
    Row("failover.short", "failover with 1,000 messages, s", "{:.2f}"),
    Row("failover.full", "failover with a full look-ahead, s", "{:.2f}"),
]
KAFKA_ROWS = [
    Row("kafka1024.bytes", "produce 1 KiB: MB/s", "{:.1f}", 1e-6),
    Row("kafka1024.cpu_per_gb", "– CPU s per GB", "{:.2f}"),
    Row("kafka100.bytes", "produce 100 B: MB/s", "{:.1f}", 1e-6),
    Row("kafka100.cpu_per_gb", "– CPU s per GB", "{:.2f}"),
]


def declare(servers: Servers, name: str, count: int, arguments: str) -> float:
    """Creates or purges the queues NAME-1 to NAME-COUNT. Returns the seconds it took."""
    flags = {"topic": name, "partitions": count, "config": arguments, "clients": 12}
    return float(load.run("declare", ",".join(servers.uris), **flags)["seconds"])


class Benchmark:
    def __init__(self, arguments: argparse.Namespace, perf_test: PerfTest) -> None:
        self.arguments, self.perf_test = arguments, perf_test
        self.samples = Samples(arguments.json, vars(arguments))
        self.notes: list[str] = []

    def scaled(self, count: int) -> int:
        return max(1, int(count * self.arguments.scale))

    def record(self, system: str, values: Sample) -> None:
        shown = ", ".join(f"{key} {value:.4g}" for key, value in values.items())
        options.say(f"{time.strftime('%X')} {system}: {shown}")
        self.samples.add(system, values)

    def alternate(
        self, systems: Sequence[Servers], sample: Callable[[Servers, int], Sample]
    ) -> None:
        for number in range(self.arguments.samples):
            # A machine that slows down during the run must not always affect the same system.
            for servers in reversed(systems) if number % 2 else systems:
                self.record(servers.name, sample(servers, number))

    def drive(
        self, servers: Servers, name: str, queues: int, node: int, flags: str
    ) -> Run:
        """The clients of a single queue connect to `node`, and those of many to any node."""
        uris = servers.uris if queues > 1 else [servers.uris[node % len(servers.uris)]]
        common = (
            f"--uris {','.join(uris)} --predeclared --flag persistent --producers {queues} "
            f"--queue-pattern {name}-%d --queue-pattern-from 1 --queue-pattern-to {queues}"
        )
        return self.perf_test.run([common, flags], servers.pids)

    def throughput(self, case: str, servers: Servers, node: int) -> Sample:
        queues, window = THROUGHPUT[case]
        declare(servers, case, queues, QUORUM)
        flags = (
            f"--consumers {queues} --size 1024 --confirm {window} --qos {window} "
            f"--multi-ack-every {window // 10} --time {self.arguments.seconds}"
        )
        figures = self.drive(servers, case, queues, node, flags).throughput()
        return {f"{case}.{name}": value for name, value in figures.items()}

    def warm_up(self, case: str, servers: Servers) -> None:
        def sample() -> Sample:
            values = self.throughput(case, servers, 0)
            self.record(f"{servers.name} warm-up", values)
            return values

        limit = self.arguments.warm_up_limit
        outcome = warmup.until_stable(sample, [f"{case}.rate"], 0, limit)
        self.notes.append(f"{servers.title} ({case}): {outcome.summary()}")

    def latency(self, servers: Servers, node: int) -> Sample:
        declare(servers, "latency", 1, QUORUM)
        flags = (
            "--consumers 1 --size 1024 --rate 1000 --confirm 1000 --qos 1000 "
            f"--time {self.arguments.seconds}"
        )
        run = self.drive(servers, "latency", 1, node, flags)
        figures: Sample = {}
        for kind in ("consumer", "confirm"):
            figures[f"{kind}.p50"], figures[f"{kind}.p99"] = run.latency_ms(kind)
        return figures

    def temporary(self, servers: Servers, _number: int) -> Sample:
        uris, seconds = ",".join(servers.uris), self.arguments.seconds / 3
        return {
            f"temporary.{clients}": load.run(
                "temporary", uris, clients=clients, seconds=seconds
            )["per_second"]
            for clients in TEMPORARY_CLIENTS
        }

    def compare(self, systems: Sequence[Servers]) -> None:
        cases = self.arguments.cases
        for case in (case for case in THROUGHPUT if case in cases):
            for servers in systems:
                self.warm_up(case, servers)
            self.alternate(systems, functools.partial(self.throughput, case))
        if "latency" in cases:
            self.alternate(systems, self.latency)
        if "temporary" in cases:
            kind = f"x-queue-type={self.arguments.idle_queue_type}"
            for servers in systems:
                seconds = declare(servers, "idle", self.scaled(IDLE_QUEUES), kind)
                self.record(servers.name, {"declare": seconds})
            for servers in systems:
                self.record(f"{servers.name} warm-up", self.temporary(servers, 0))
            self.alternate(systems, self.temporary)

    def fill(self, cluster: Tidelog, name: str, messages: int, more: str = "") -> None:
        flags = (
            f"--consumers 0 --size 100 --confirm 10000 --pmessages {messages} {more}"
        )
        self.drive(cluster, name, 1, 0, flags.strip())

    def backlog(self, cluster: Tidelog) -> None:
        declare(cluster, "backlog", 1, QUORUM)
        step_messages = self.scaled(BACKLOG_MESSAGES // BACKLOG_STEPS)
        for step in range(BACKLOG_STEPS + 1):
            if step:
                self.fill(cluster, "backlog", step_messages)
            self.record(cluster.name, {f"backlog.{step}": cluster.anonymous_mib()})
        flags = {"topic": "backlog", "partitions": 1, "config": QUORUM}
        waiting = load.run("declare", cluster.uris[0], **flags)["purged"]
        self.notes.append(f"The backlog had {waiting:,} messages.")

    def failover(self, cluster: Tidelog) -> None:
        depths = {"short": 1000, "full": self.scaled(LOOK_AHEAD_MESSAGES)}
        for name, messages in depths.items():
            declare(cluster, name, 1, "x-max-priority=9")
            self.fill(cluster, name, messages, "--message-properties priority=5")
            for _ in range(self.arguments.samples):
                seconds = kill_leader(cluster, f"{name}-1")
                self.record(cluster.name, {f"failover.{name}": seconds})

    def kafka(self) -> None:
        """Both builds run without AMQP listeners, which the baseline may not know."""
        programs = {"new": self.arguments.tidelog, "baseline": self.arguments.baseline}
        with contextlib.ExitStack() as running:
            builds = []
            for index, (name, program) in enumerate(programs.items()):
                own = vars(self.arguments) | {
                    "tidelog": program.absolute(),
                    "base_port": self.arguments.base_port + 10 * index,
                    "work": self.arguments.work / name,
                }
                cluster = clusters.Tidelog(argparse.Namespace(**own))
                start(running, cluster)
                self.record(f"{name} warm-up", self.produce(cluster))
                builds.append((name, cluster))
            for _ in range(self.arguments.kafka_samples):
                for name, cluster in builds:
                    self.record(name, self.produce(cluster))
                builds.reverse()

    def produce(self, cluster: clusters.Tidelog) -> Sample:
        figures: Sample = {}
        for size, count in KAFKA_RECORDS.items():
            case, records = f"kafka{size}", self.scaled(count)
            topic = new_topic(cluster, case, PARTITIONS)
            values = transfer(cluster, case, "produce", records, size, topic=topic)
            figures |= {
                key: values[key] for key in (f"{case}.bytes", f"{case}.cpu_per_gb")
            }
        cluster.topics.delete_all()
        return figures


def kill_leader(cluster: Tidelog, queue: str) -> float:
    """Returns the seconds until another broker delivers a message. Restarts the killed broker."""

    def partition() -> dict[str, object]:
        describe = [cluster.options.tidelog, "topic", "describe", queue]
        flags = ["--bootstrap", cluster.bootstrap, "--output", "json"]
        return dict(json.loads(peer.tool([*describe, *flags]))["partitions"][0])

    def is_in_sync() -> bool:
        replicas = partition()["in_sync"]
        return isinstance(replicas, list) and len(replicas) == cluster.nodes

    peer.await_true(is_in_sync, f"all replicas of {queue} in sync")
    leader = int(str(partition()["leader"]))
    survivor = cluster.uris[leader % cluster.nodes]
    load.run("receive", survivor, topic=queue, limit="60s")
    killed_at = time.time()
    processes.kill([cluster.processes[leader - 1]])
    received_at = load.run("receive", survivor, topic=queue, limit="60s")["at"]
    cluster.processes[leader - 1] = cluster.exec_one(leader)
    cluster.wait()
    return float(received_at - killed_at)


def start(running: contextlib.ExitStack, servers: clusters.Tidelog | RabbitMQ) -> None:
    running.enter_context(servers)
    servers.exec()
    servers.wait()


def parse() -> argparse.Namespace:
    parser = options.parser(__doc__, systems="tidelog")
    add, number = parser.add_argument, options.number
    add("--cases", type=options.named(CASES), default=CASES, metavar="NAME,...")
    add("--samples", type=number(int, 1), default=3, help="rounds; default 3")
    add("--kafka-samples", type=number(int, 1), default=5, help="default 5")
    add("--seconds", type=number(int, 4), default=10, help="of a sample; default 10")
    add(
        "--warm-up-limit",
        type=number(float, 0),
        default=60,
        metavar="SECONDS",
        help="for each system and case; default 60",
    )
    add(
        "--scale",
        type=number(float, 0.001, 100),
        default=1,
        help="of the numbers of idle queues, waiting messages and Kafka records",
    )
    add(
        "--idle-queue-type",
        choices=["classic", "quorum"],
        default="classic",
        help="Tidelog replicates both; default classic",
    )
    add("--no-rabbitmq", action="store_true", help="measure only Tidelog")
    add("--baseline", type=Path, metavar="FILE", help="without it, kafka is left out")
    add("--json", type=Path, default=load.BUILT / "amqp.json", metavar="FILE")
    arguments: argparse.Namespace = parser.parse_args()
    if arguments.systems != ["tidelog"]:
        parser.error("--systems must be tidelog")
    arguments.tidelog = arguments.tidelog.absolute()
    return arguments


def measure(benchmark: Benchmark) -> None:
    arguments = benchmark.arguments
    if {"one", "many", "latency", "temporary"} & set(arguments.cases):
        systems: list[Servers] = [Tidelog(arguments)]
        if not arguments.no_rabbitmq:
            RabbitMQ.install()
            systems.append(RabbitMQ(arguments))
        with contextlib.ExitStack() as running:
            for servers in systems:
                start(running, servers)
            benchmark.compare(systems)
    own_cases = {"backlog": benchmark.backlog, "failover": benchmark.failover}
    for case in (case for case in own_cases if case in arguments.cases):
        with contextlib.ExitStack() as running:
            cluster = Tidelog(arguments)
            start(running, cluster)
            own_cases[case](cluster)
    if "kafka" in arguments.cases and arguments.baseline:
        benchmark.kafka()


def main() -> None:
    arguments = parse()
    processes.end_on_signals()
    options.install(arguments)
    with PerfTest() as perf_test:
        benchmark = Benchmark(arguments, perf_test)
        measure(benchmark)
    tidelog = (Tidelog.name, Tidelog.title)
    for rows, columns in [
        (COMPARED_ROWS, [tidelog, (RabbitMQ.name, RabbitMQ.title)]),
        (OWN_ROWS, [tidelog]),
        (KAFKA_ROWS, [("new", "new"), ("baseline", "baseline")]),
    ]:
        if any(benchmark.samples.of(columns[0][0], row.key) for row in rows):
            print(table(rows, benchmark.samples, columns), end="\n\n")
    print("\n".join(benchmark.notes))


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)

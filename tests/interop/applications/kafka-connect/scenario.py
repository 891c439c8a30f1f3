"""A worker copies a file through a topic into another file, while a broker and then the worker are killed."""

import json

from committed import Committed
from connect_worker import Worker
from harness import check, expect, until
from kafka_clusters import tidelog_cluster

SETTINGS = {"exactly.once.source.support": "enabled", "offset.flush.interval.ms": 1000}

with tidelog_cluster() as cluster:
    cluster.add_user("connect")
    cluster.run(
        "acl",
        "add",
        "--user=connect",
        "--all",
        "--topic=*",
        "--group=*",
        "--transactional-id=*",
    )
    cluster.run("topic", "create", "lines")
    source, sink = cluster.directory / "source.txt", cluster.directory / "sink.txt"
    sink.touch()
    topic, lines = Committed(cluster.plain, "lines"), []

    def append() -> str:
        """Adds lines for many transactions, and returns the first."""
        new = [str(len(lines) + number) for number in range(600)]
        lines.extend(new)
        with source.open("a") as file:
            file.write("\n".join(new) + "\n")
        return new[0]

    with (
        check(
            "Kafka Connect: the source writes each line once, while a broker is killed"
        ),
        Worker(cluster, SETTINGS) as worker,
    ):
        first = append()
        worker.put_connector(
            "source",
            {
                "connector.class": "LineSource",
                "file": str(source),
                "topic": "lines",
                "exactly.once.support": "required",
            },
        )
        worker.put_connector(
            "sink",
            {
                "connector.class": "LineSink",
                "file": str(sink),
                "topics": "lines",
                "consumer.override.isolation.level": "read_committed",
                "consumer.override.session.timeout.ms": 10_000,
            },
        )
        topic.up_to(first)
        leader = json.loads(cluster.run("topic", "describe", "lines", "--json"))[
            "partitions"
        ][0]["leader"]
        topic.up_to(append())
        cluster.brokers[leader].child.kill()
        expect(topic.up_to(lines[-1]), lines)
        topic.up_to(append())
        worker.child.kill()

    with Worker(cluster, SETTINGS):
        with check(
            "Kafka Connect: a new worker continues behind the last transaction of a killed one"
        ):
            append()
            expect(topic.up_to(lines[-1]), lines)
        with check("Kafka Connect: the sink receives every line"):
            until(
                "the sink has all lines",
                lambda: set(sink.read_text().split()) >= set(lines),
            )

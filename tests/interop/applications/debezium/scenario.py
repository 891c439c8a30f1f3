"""Debezium relays an outbox in PostgreSQL, with the SQL and the connector of docs/patterns/outbox.md."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterator

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from connect_worker import Worker
from guides import example
from harness import REPOSITORY, check, expect, free_port, output, until
from kafka_clusters import tidelog_cluster

PAGE = "../patterns/outbox"
PORT = free_port()
ADDRESS = ["--host=127.0.0.1", f"--port={PORT}"]
TOPICS = ["shop.orders", "shop.payments"]
SETTINGS = {"offset.flush.interval.ms": 1000}

# The topic, key, type and payload by id, in the order of their first appearance.
Events = dict[str, tuple[str, ...]]
committed: Events = {}
received: Events = {}


def sql(statements: str, user: str = "shop") -> str:
    return output("psql", *ADDRESS, "-XAt", "-U", user, "-c", statements).strip()


@contextlib.contextmanager
def postgresql() -> Iterator[None]:
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.getuid() == 0 else None
    with tempfile.TemporaryDirectory() as data:
        if user:
            shutil.chown(data, user)
        options = {"user": user, "cwd": data, "stdout": sys.stderr}
        create = ["initdb", "--no-sync", "-Atrust", "-Upostgres", "-EUTF8", data]
        subprocess.run(create, check=True, **options)
        start = ["postgres", "-D", data, "-k", data, "-h127.0.0.1", f"-p{PORT}"]
        with subprocess.Popen([*start, "--wal_level=logical"], **options) as server:
            try:
                ready = ["pg_isready", "-q", "-Upostgres", *ADDRESS]
                until("PostgreSQL is ready", lambda: subprocess.call(ready) == 0)
                sql("CREATE USER shop REPLICATION PASSWORD 'secret'", "postgres")
                sql("CREATE DATABASE shop OWNER shop", "postgres")
                yield
            finally:
                server.send_signal(signal.SIGQUIT)


def insert(ending: str = "COMMIT") -> None:
    rows = []
    for number in range(100):
        id, key = str(uuid.uuid4()), f"order-{number % 7}"
        event = (TOPICS[number % 2], key, "OrderPlaced", json.dumps({"id": id}))
        rows.append(repr((id, *event)))
        if ending.endswith("COMMIT"):
            committed[id] = event
    sql(f"BEGIN; INSERT INTO outbox VALUES {', '.join(rows)}; {ending}")


def expect_committed(consumer: Consumer) -> None:
    """Exactly the committed rows arrive, and those of each topic and key in order."""

    def has_all() -> bool:
        for record in consumer.consume(500, 0.2):
            expect(record.error(), None)
            headers = dict(record.headers())
            fields = (record.key(), headers["type"], record.value())
            event = (record.topic(), *(field.decode() for field in fields))
            expect(received.setdefault(headers["id"].decode(), event), event)
        return received.keys() >= committed.keys()

    def by_key(events: Events) -> list[tuple[str, ...]]:
        return sorted(events.values(), key=lambda event: event[:2])

    until("all committed rows arrive", has_all)
    expect(by_key(received), by_key(committed))


with postgresql(), tidelog_cluster() as cluster:
    cluster.add_user("connect")
    cluster.run("acl", "add", "--user=connect", "--all", "--topic=*", "--group=*")
    cluster.run("apply", REPOSITORY / "docs/examples/shop/shop.toml", "--execute")
    sql(example(PAGE, "sql"))
    connector = json.loads(example(PAGE, "json")) | {"database.port": str(PORT)}
    reader = Consumer({"bootstrap.servers": cluster.plain, "group.id": "reader"})
    reader.assign(
        [TopicPartition(it, p, OFFSET_BEGINNING) for it in TOPICS for p in range(3)]
    )

    with Worker(cluster, SETTINGS) as worker:
        with check("Debezium: existing rows reach their topics, with keys and headers"):
            insert()
            worker.put_connector("shop-outbox", connector)
            expect_committed(reader)
        with check("Debezium: deleted rows arrive, and rolled-back rows do not"):
            insert("ROLLBACK")
            insert("DELETE FROM outbox; COMMIT")
            expect_committed(reader)
        with check("Debezium: every row arrives in order, while a broker is killed"):
            topic = json.loads(cluster.run("topic", "describe", TOPICS[0], "--json"))
            insert()
            cluster.brokers[topic["partitions"][0]["leader"]].child.kill()
            insert()
            expect_committed(reader)
        insert()
        worker.child.kill()

    insert()
    with (
        check("Debezium: a new worker sends the rows that a killed one has missed"),
        Worker(cluster, SETTINGS),
    ):
        expect_committed(reader)
    reader.close()

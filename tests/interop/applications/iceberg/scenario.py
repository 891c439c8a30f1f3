"""The sink with the settings and ACLs of docs/guides/iceberg.md, on Tidelog and on Apache Kafka."""

import contextlib
import json
import sqlite3
import time

import guides
from confluent_kafka import Producer
from connect_worker import Worker
from harness import check, expect, until
from kafka_clusters import Cluster, apache_kafka, tidelog_cluster
from pyiceberg.table import StaticTable


class Pipeline:
    def __init__(self, cluster: Cluster) -> None:
        self.catalog = cluster.directory / "catalog.db"
        self.producer = Producer(
            {"bootstrap.servers": cluster.plain, "transactional.id": "events"}
        )
        self.producer.init_transactions()
        self.committed: list[int] = []
        self.next_id = 0
        self.snapshot: tuple[str, list[int]] = ("", [])

    def write(self, transactions: int) -> None:
        """Every third transaction is aborted."""
        for transaction in range(transactions):
            ids = range(self.next_id, self.next_id + 30)
            self.next_id = ids.stop
            self.producer.begin_transaction()
            for number in ids:
                self.producer.produce(
                    "events", json.dumps({"id": number}), partition=number % 3
                )
            self.producer.flush()
            if transaction % 3 == 1:
                self.producer.abort_transaction()
            else:
                self.producer.commit_transaction()
                self.committed += ids

    def rows(self) -> list[int]:
        try:
            with contextlib.closing(
                sqlite3.connect(f"file:{self.catalog}?mode=ro", uri=True)
            ) as catalog:
                found = catalog.execute(
                    "SELECT metadata_location FROM iceberg_tables"
                ).fetchone()
        except sqlite3.OperationalError:
            # The sink has not created the catalog yet.
            return []
        if found and found[0] != self.snapshot[0]:
            table = StaticTable.from_metadata(found[0]).scan().to_arrow()
            self.snapshot = found[0], sorted(table["id"].to_pylist())
        return self.snapshot[1]

    def check_idle_topic(self) -> None:
        """The last records must reach the table although no others follow."""
        began = time.monotonic()
        until(
            "the table has the last records",
            lambda: set(self.rows()) >= set(self.committed),
        )
        print(
            f"{len(self.committed)} rows after {time.monotonic() - began:.0f} s without a write"
        )
        expect(self.rows(), self.committed)


def run(name: str, cluster: Cluster) -> None:
    cluster.add_user("connect")
    for command in guides.commands("iceberg"):
        cluster.run(*command)
    settings = json.loads(
        guides.example("iceberg", "json").replace(
            "/srv/iceberg", str(cluster.directory)
        )
    )
    settings["iceberg.control.commit.interval-ms"] = "2000"
    pipeline = Pipeline(cluster)
    with Worker(cluster, {"offset.flush.interval.ms": 1000}) as worker:
        worker.put_connector("events", settings)
        with check(
            f"Iceberg on {name}: the table gets every committed record once, also from an idle topic"
        ):
            pipeline.write(12)
            pipeline.check_idle_topic()
        if len(cluster.brokers) == 1:
            return
        with check(
            f"Iceberg on {name}: the same while the leader of the control topic is killed"
        ):
            control = json.loads(
                cluster.run("topic", "describe", "control-iceberg", "--json")
            )
            pipeline.write(12)
            cluster.brokers[control["partitions"][0]["leader"]].child.kill()
            # A duplicate could also arrive with a later commit.
            for _ in range(2):
                pipeline.write(12)
                pipeline.check_idle_topic()


for system, start in (("Tidelog", tidelog_cluster), ("Apache Kafka", apache_kafka)):
    with start() as started:
        run(system, started)

"""A job copies a topic exactly once, while it fails and while a broker is killed."""

from committed import Committed
from confluent_kafka import Producer
from harness import Process, check, cluster, expect, java, leader_first, tidelog

with cluster("registry") as brokers:
    bootstrap = ",".join(broker.kafka for broker in brokers)
    tidelog(brokers[0], "topic", "create", "input", "output", "--partitions=1")
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    output, values = Committed(bootstrap, "output"), []

    def write(last: str) -> str:
        for value in [*(f"{last}-{number}" for number in range(5000)), last]:
            values.append(value)
            producer.produce("input", value)
        producer.flush()
        return last

    with Process(*java("Copy"), bootstrap):
        with check(
            "Flink: a job that recovers from a checkpoint writes each record once"
        ):
            output.up_to(write("first"))
            expect(output.up_to(write("fail")), values)
        with check("Flink: each record is written once while a broker is killed"):
            doomed = leader_first(brokers, "output")[0]
            write("before")
            doomed.kill()
            expect(output.up_to(write("after")), values)

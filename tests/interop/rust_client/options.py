"""Runs the client's options against three brokers in three racks, and kills one of them."""

import os
import subprocess

from clusters import TIMEOUT, Cluster, Kafka, Tidelog
from report import check, expect

RACK_AWARE = {
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"
}


class Racks:
    def own_settings(self, broker: int) -> dict[str, str]:
        return {"broker.rack": f"rack-{broker}"}


class KafkaInRacks(Racks, Kafka):
    pass


class TidelogInRacks(Racks, Tidelog):
    pass


def run(cluster: Cluster) -> None:
    command = [os.environ["CLIENT_SUITE"], cluster.bootstrap, "failover"]
    name = type(cluster).__name__
    with (
        cluster,
        check(f"{name}: properties, patterns, racks and streams while a broker dies"),
        subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as program,
    ):
        assert program.stdin and program.stdout
        request = program.stdout.readline()
        assert request.startswith("kill "), "the program has failed before the kill"
        cluster.kill(int(request.split()[1]))
        print(file=program.stdin, flush=True)
        expect(program.wait(3 * TIMEOUT), 0)

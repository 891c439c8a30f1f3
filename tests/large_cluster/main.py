"""Checks that many seed brokers form a cluster, take records, and survive a kill of the controller.

Prints the time of each stage and the cost of the idle brokers. No time fails the test, except --timeout.
The failover time includes librdkafka's search for new leaders. The brokers have the default settings, except for
journal files of 4 MiB.
The logs stay in target/large-cluster/BASE_PORT until the next run, and the data is deleted at the end.
"""

import argparse
import logging
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from bench.measure import processes
from brokers import Cluster, Failure
from confluent_kafka import KafkaException
from cost import print_cost

from client import TOPIC, Client

CHECKOUT = Path(__file__).resolve().parents[2]
PARTITIONS_PER_BROKER = 3
REPLICAS = 3


@contextmanager
def stage(cluster: Cluster, name: str, since: float | None = None) -> Iterator[None]:
    """Prints the time of a stage, or exits with the reason for its failure."""
    began = since or time.monotonic()
    try:
        yield
        cluster.check_running()
    except (Failure, KafkaException, OSError, subprocess.TimeoutExpired) as error:
        print(f"FAIL {name}: {error}")
        cluster.print_readiness()
        sys.exit(1)
    print(f"pass {name}: {time.monotonic() - began:.2f} s")


def run(cluster: Cluster, idle_seconds: int) -> None:
    partitions = PARTITIONS_PER_BROKER * cluster.size
    with stage(cluster, f"{cluster.size} seed brokers form a cluster"):
        cluster.start(*cluster.ids)
        cluster.wait_ready(cluster.timeout_seconds)
    with stage(cluster, f"{partitions} partitions are created"):
        layout = ("-p", str(partitions), "-r", str(REPLICAS))
        if error := cluster.command_error("topic", "create", TOPIC, *layout):
            raise Failure(error)
    with stage(cluster, "every broker leads a partition"):
        client = Client(cluster, partitions)
        client.wait_settled()
    with stage(cluster, "every partition takes writes"):
        client.write()
    with stage(cluster, "the idle cost is measured"):
        print_cost(cluster, idle_seconds)
    with stage(cluster, "the controller is killed"):
        controller = client.wait_settled()
        killed_at = time.monotonic()
        cluster.kill(controller)
    with stage(
        cluster, "failover, from the kill to writes on every partition", killed_at
    ):
        client.write()
    with stage(cluster, "a new controller then changes the metadata"):
        change = ("topic", "alter", TOPIC, "--config", "retention.ms=-1")
        cluster.wait(lambda: cluster.command_error(*change))
    with stage(cluster, f"broker {controller} returns"):
        cluster.start(controller)
        cluster.wait_ready(cluster.timeout_seconds)
    with stage(cluster, "it leads again, and every partition takes writes"):
        client.wait_settled()
        client.write()
    with stage(cluster, f"all {client.sent} acknowledged records are read back"):
        client.verify()
    with stage(cluster, "no broker has panicked"):
        cluster.check_no_panic()


def setting(text: str) -> tuple[str, str]:
    name, value = text.split("=", 1)
    return name, value


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/large_cluster/run", description=__doc__)
    parser.add_argument("--binary", type=Path, required=True, help="of tidelog")
    for flag, default, meaning in (
        ("--brokers", 30, "all of which are seed brokers"),
        ("--base-port", 2400, "the first port; each broker takes three"),
        ("--timeout", 300, "seconds for each wait"),
        ("--idle-seconds", 20, "the length of the measurement of the idle cost"),
    ):
        parser.add_argument(
            flag, type=int, default=default, help=f"{meaning}; default {default}"
        )
    parser.add_argument(
        "--set",
        type=setting,
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a setting for every broker",
    )
    options = parser.parse_args()
    if not options.binary.is_file():
        parser.error(f"{options.binary} does not exist")
    if options.brokers < REPLICAS:
        parser.error(f"--brokers must be at least {REPLICAS}")
    if min(options.timeout, options.idle_seconds, options.base_port) < 1:
        parser.error("--timeout, --idle-seconds and --base-port must be at least 1")
    if options.base_port + 3 * options.brokers > 32768:
        parser.error("all ports must be below 32768, where the ephemeral ports begin")
    return options


def main() -> None:
    options = parse_options()
    processes.end_on_signals()
    cluster = Cluster(
        binary=options.binary.absolute(),
        size=options.brokers,
        base_port=options.base_port,
        directory=CHECKOUT / "target" / "large-cluster" / str(options.base_port),
        settings=dict(options.set),
        timeout_seconds=options.timeout,
    )
    with stage(cluster, "the machine has enough ports, descriptors and disk space"):
        cluster.prepare()
    print(f"logs: {cluster.directory}")
    logging.basicConfig(
        filename=cluster.directory / "client.log",
        format="%(asctime)s %(message)s",
        level=logging.INFO,
    )
    with closing(cluster):
        run(cluster, options.idle_seconds)


if __name__ == "__main__":
    main()

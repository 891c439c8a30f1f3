"""What the scenarios of Azure's SDKs share: a cluster whose CA they trust, and a driver for programs."""

import contextlib
import os
from collections.abc import Iterator

from harness import BINARY, Broker, Process, leader_first, tidelog
from tidelog import Cluster

# The variables through which Go, Node.js and Python's `requests` trust another CA.
TRUST = ("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS", "REQUESTS_CA_BUNDLE")


@contextlib.contextmanager
def cluster() -> Iterator[list[Broker]]:
    """Three brokers of `tidelog dev`. The programs that start within the block trust their CA."""
    with Cluster(enable=["amqp"], binary=BINARY) as started:
        os.environ.update(dict.fromkeys(TRUST, started.ca))
        yield started.brokers


def connection_string(broker: Broker) -> str:
    key = "SharedAccessKeyName=any;SharedAccessKey=any"
    return f"Endpoint=sb://{broker.endpoints['amqp']};{key};UseDevelopmentEmulator=true"


def drive(brokers: list[Broker], *command: object) -> None:
    """Runs a program whose arguments are the connection strings, until it prints `done`.

    The queue `plain` and the hub `hub` exist. The program reports its checks as the harness does. After `leader QUEUE` it
    reads the connection strings, beginning with that of the queue's leader. After `kill` it reads one line when that
    leader is dead.
    """
    tidelog(brokers[0], "queue", "create", "plain")
    tidelog(brokers[0], "topic", "create", "hub", "--partitions", 2)
    with Process(*command, *map(connection_string, brokers)) as program:
        while (line := program.line()) != "done":
            if line.startswith("leader "):
                brokers = leader_first(brokers, line.split()[1])
                program.send(" ".join(map(connection_string, brokers)))
            elif line == "kill":
                brokers[0].kill()
                program.send("killed")
            else:
                print(line, flush=True)

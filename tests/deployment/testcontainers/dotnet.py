"""Starts the development image as Testcontainers for .NET 4.17.0 does with `KafkaVendor.ApacheSoftwareFoundation`.

The variables and the script follow that module's KafkaBuilder.cs and ApacheConfiguration.cs. Prints the container's
address, and stops the container at the end of the input.
"""

import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from commands import run, until

VARIABLES = {
    "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
    "KAFKA_BROKER_ID": "1",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
    "KAFKA_LISTENERS": "PLAINTEXT://:9092,BROKER://:9093,CONTROLLER://:9094",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": "9223372036854775807",
    "KAFKA_NODE_ID": "1",
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
    "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
}
COMMAND = (
    "while [ ! -s /testcontainers.ready ]; do sleep 0.1; done;"
    " true > /testcontainers.ready; exec /testcontainers.sh"
)
SCRIPT = """#!/bin/bash
export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://{address},BROKER://{ip}:9093
exec /etc/kafka/docker/run
"""
READY = "Transitioning from RECOVERY to RUNNING"


def copy(container: str, target: str, content: str, mode: int) -> None:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "file")
        path.write_text(content)
        path.chmod(mode)
        run("podman", "cp", "--archive=false", path, f"{container}:{target}")


def main(image: str) -> None:
    container = run(
        *("podman", "run", "--detach", "--publish=9092", "--publish=9093"),
        *(f"--env={name}={value}" for name, value in VARIABLES.items()),
        *("--entrypoint=/bin/sh", image, "-c", COMMAND),
    ).strip()
    port = run("podman", "port", container, "9092").strip().rpartition(":")[2]
    address = f"127.0.0.1:{port}"
    ip = run("podman", "inspect", "-f{{.NetworkSettings.IPAddress}}", container).strip()
    copy(container, "/testcontainers.sh", SCRIPT.format(address=address, ip=ip), 0o755)
    copy(container, "/testcontainers.ready", "\x01", 0o666)
    until("the broker is ready", lambda: READY in run("podman", "logs", container))
    print(address, flush=True)
    sys.stdin.read()
    run("podman", "stop", container)


if __name__ == "__main__":
    main(sys.argv[1])

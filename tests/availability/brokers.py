"""A cluster of Tidelog or Apache Kafka, with each broker on a host of its own."""

import subprocess
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from network import Network, address
from protocol import PORT

PEER_PORT, HTTP_PORT = 19192, 19292
FAULTY = 1
KAFKA_CLUSTER_ID = "YXZhaWxhYmlsaXR5LXJ1bg"
SHARED_SETTINGS = {"group.initial.rebalance.delay.ms": "0", "min.insync.replicas": "2"}


@dataclass
class Product:
    """A binary of Tidelog, or the directory with Kafka's jars."""

    path: Path
    is_kafka: bool


class Cluster:
    """`stack` stops the brokers, and deletes all but their logs."""

    def __init__(self, stack: ExitStack, network: Network, logs: Path) -> None:
        self.stack, self.network, self.logs = stack, network, logs
        self.ids = list(network.hosts)[:-1]
        self.bootstrap = ",".join(f"{address(broker)}:{PORT}" for broker in self.ids)
        self.peers = ",".join(
            f"{broker}@{address(broker)}:{PEER_PORT}" for broker in self.ids
        )
        self.data = Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="availability-"))
        )
        self.volume = self.data / str(FAULTY)

    def mount_volume(self) -> None:
        """Gives the faulty broker a file system that can be frozen."""
        image = self.data / "volume.img"
        self.volume.mkdir()
        subprocess.run(["truncate", "-s", "8G", image], check=True)
        subprocess.run(["mkfs.ext4", "-q", image], check=True)
        subprocess.run(["mount", "-o", "loop", image, self.volume], check=True)
        self.stack.callback(subprocess.run, ["umount", str(self.volume)])

    def start(self, product: Product, settings: dict[str, str]) -> None:
        for broker in self.ids:
            prepare = self._kafka if product.is_kafka else self._tidelog
            command = prepare(product.path, broker, SHARED_SETTINGS | settings)
            with (self.logs / f"broker-{broker}.log").open("w") as log:
                process = subprocess.Popen(
                    self.network.on(broker, *command), stdout=log, stderr=log
                )
            self.stack.enter_context(process)
            self.stack.callback(process.kill)

    def _tidelog(
        self, binary: Path, broker: int, settings: dict[str, str]
    ) -> list[str]:
        settings = settings | {
            "broker.id": str(broker),
            "listeners": f"{address(broker)}:{PORT}",
            "peer.listener": f"{address(broker)}:{PEER_PORT}",
            "http.listener": f"127.0.0.1:{HTTP_PORT}",
            "data.dir": f"{self.data}/{broker}/data",
            "seed.brokers": self.peers,
            "cluster.formation.enable": "true",
        }
        return [
            str(binary),
            "start",
            *(f"--set={name}={value}" for name, value in settings.items()),
        ]

    def _kafka(self, jars: Path, broker: int, settings: dict[str, str]) -> list[str]:
        host = address(broker)
        settings = settings | {
            "process.roles": "broker,controller",
            "node.id": str(broker),
            "controller.quorum.voters": self.peers,
            "listeners": f"PLAINTEXT://{host}:{PORT},CONTROLLER://{host}:{PEER_PORT}",
            "controller.listener.names": "CONTROLLER",
            "log.dirs": f"{self.data}/{broker}/data",
            "offsets.topic.num.partitions": "16",
            "transaction.state.log.num.partitions": "16",
            "log.cleaner.dedupe.buffer.size": str(8 << 20),
            # The cluster is used again, so the coordinators must return after a fault.
            "leader.imbalance.check.interval.seconds": "10",
        }
        config = self.data / f"{broker}.properties"
        config.write_text(
            "".join(f"{name}={value}\n" for name, value in settings.items())
        )
        java = [
            "java",
            "-Xmx384m",
            "-XX:+UseSerialGC",
            "-XX:TieredStopAtLevel=1",
            "-cp",
            f"{jars}/*",
        ]
        format_storage = [
            "kafka.tools.StorageTool",
            "format",
            "-t",
            KAFKA_CLUSTER_ID,
            "-c",
            str(config),
        ]
        subprocess.run(java + format_storage, check=True, capture_output=True)
        return [*java, "kafka.Kafka", str(config)]

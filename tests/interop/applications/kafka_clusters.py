"""Tidelog and Apache Kafka with SCRAM and ACLs, for scenarios that compare them. Every password is `secret`."""

import contextlib
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from harness import BINARY, Process, free_port, java, output, until
from launcher.broker import free, member_settings, start_command
from launcher.processes import listens

AUTHORIZATION = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "sasl.enabled.mechanisms": "SCRAM-SHA-512",
}
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"


@dataclass
class Cluster:
    # Clients of these addresses are super users.
    plain: str
    sasl: str
    brokers: list[Process]
    directory: Path

    def run(self, *arguments: object) -> str:
        return output(BINARY, *arguments, "-b", self.plain)

    def add_user(self, name: str) -> None:
        password = self.directory / "password"
        password.write_text("secret")
        self.run("user", "add", name, "--password-file", password)

    def java_settings(self, user: str) -> dict[str, str]:
        return {
            "bootstrap.servers": self.sasl,
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.jaas.config": f'{SCRAM} username="{user}" password="secret";',
        }


def write_properties(path: Path, settings: dict[str, object]) -> Path:
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return path


def addresses(count: int) -> list[str]:
    return [f"127.0.0.1:{free_port()}" for _ in range(count)]


@contextlib.contextmanager
def tidelog_cluster() -> Iterator[Cluster]:
    """Three brokers, whose ids are their positions."""
    ports, sasl = free(range(3)), addresses(3)
    plain = [f"127.0.0.1:{it.kafka}" for it in ports.values()]
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster = Cluster(",".join(plain), ",".join(sasl), [], directory)
        for broker in range(3):
            settings = member_settings(broker, ports, directory / str(broker))
            settings |= AUTHORIZATION | {
                "audit.log.file": directory / f"{broker}.audit",
                "listeners": f"PLAINTEXT://{plain[broker]},SASL_PLAINTEXT://{sasl[broker]}",
                "delegation.token.secret.key": "the access keys are derived from this test value",
            }
            process = Process(*start_command(BINARY, settings))
            cluster.brokers.append(stack.enter_context(process))
        cluster.run("cluster", "status", "--wait", 100)
        yield cluster


@contextlib.contextmanager
def apache_kafka() -> Iterator[Cluster]:
    """One broker, from `kafka_2.13` in the application's pom.xml."""
    plain, sasl, controller = addresses(3)
    with tempfile.TemporaryDirectory() as directory:
        settings = AUTHORIZATION | {
            "process.roles": "broker,controller",
            "node.id": 1,
            "log.dirs": f"{directory}/data",
            "listeners": f"PLAINTEXT://{plain},SASL_PLAINTEXT://{sasl},CONTROLLER://{controller}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config": f"{SCRAM};",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@{controller}",
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "transaction.state.log.num.partitions": 1,
        }
        path = write_properties(Path(directory, "server.properties"), settings)
        output(
            *java("kafka.tools.StorageTool"),
            "format",
            "-t",
            "dGlkZWxvZy1jb21wYXJlZA",
            "-c",
            path,
        )
        with Process(*java("kafka.Kafka"), path) as broker:
            ports = [int(address.split(":")[1]) for address in (plain, sasl)]
            until("Apache Kafka listens", lambda: all(map(listens, ports)))
            yield Cluster(plain, sasl, [broker], Path(directory))

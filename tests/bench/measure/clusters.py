"""Clusters on this machine, each broker a process: Tidelog, and Apache Kafka with and without fsync."""
import os
import shutil
import subprocess
import sys
import time

from launcher.broker import consecutive, member_settings, start_command

from . import load, processes
from .maven import maven
from .topics import Topics

# From a broker's client port to its others.
PEER_PORT, HTTP_PORT, TLS_PORT = 100, 200, 300
START_SECONDS = 120
# Who may log in.
USER, PASSWORD = "bench", "secret"
JAAS = f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{USER}="{PASSWORD}";'


class Cluster:
    """Brokers 1 to `nodes` with empty folders. Leaving the `with` ends them and removes their data."""

    has_console = False
    is_jvm = False

    def __init__(self, options, nodes=3, tls=None):
        """With `tls`, "SSL" or "SASL_SSL", clients may also come in encrypted, by `encrypted()`."""
        self.options, self.nodes, self.tls = options, nodes, tls
        self.folder = options.work / self.name
        self.bootstrap = ",".join(f"127.0.0.1:{self.port(broker)}" for broker in self.brokers())
        self.processes = []
        self.started = None
        self.topics = Topics(self)

    def brokers(self):
        return range(1, self.nodes + 1)

    def port(self, broker):
        return self.options.base_port + broker - 1

    @property
    def pids(self):
        return [process.pid for process in self.processes]

    def listeners(self, broker):
        plain = f"PLAINTEXT://127.0.0.1:{self.port(broker)}"
        return f"{plain},{self.tls}://127.0.0.1:{self.port(broker) + TLS_PORT}" if self.tls else plain

    def tls_settings(self):
        if not self.tls:
            return {}
        logins = {"sasl.enabled.mechanisms": "PLAIN"} if self.tls == "SASL_SSL" else {}
        return {"ssl.keystore.type": "PEM", "ssl.keystore.location": self.folder / "broker.pem", **logins}

    def encrypted(self):
        """Flags of the load program, for the same brokers over TLS."""
        addresses = (f"127.0.0.1:{self.port(broker) + TLS_PORT}" for broker in self.brokers())
        told = {"brokers": ",".join(addresses), "ca": self.folder / "broker.pem"}
        return told | ({"user": USER, "password": PASSWORD} if self.tls == "SASL_SSL" else {})

    def prepare(self):
        """What has to be done once before brokers start."""

    def command(self, broker):
        raise NotImplementedError

    def exec(self):
        """Starts the brokers without waiting for them."""
        self.started = time.time()
        self.processes = [self.exec_one(broker) for broker in self.brokers()]

    def exec_one(self, broker):
        return processes.start(self.command(broker), self.folder / f"{broker}.log")

    def wait(self):
        load.run("wait", self.bootstrap, nodes=self.nodes, limit=f"{START_SECONDS}s")

    def make_queue(self, name, partitions):
        load.run("create", self.bootstrap, topic=name, partitions=partitions, rf=self.nodes)

    def kill(self):
        processes.kill(self.processes)

    def cpu_seconds(self):
        return processes.cpu_seconds(self.pids)

    def resident_mib(self):
        return processes.resident_mib(self.pids)

    def __enter__(self):
        for broker in self.brokers():
            for port in (self.port(broker), self.port(broker) + PEER_PORT, self.port(broker) + HTTP_PORT):
                if processes.listens(port):
                    sys.exit(f"port {port} is taken; choose others with --base-port")
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(parents=True)
        if self.tls:
            certify(self.folder / "broker.pem")
        self.prepare()
        # What others have left in the page cache would be written beside the brokers' data.
        os.sync()
        return self

    def __exit__(self, failure, *_):
        processes.stop(self.processes)
        for broker in self.brokers():
            shutil.rmtree(self.folder / str(broker), ignore_errors=True)
        if failure:
            print(f"the brokers' logs are in {self.folder}", file=sys.stderr)


class Tidelog(Cluster):
    name = "tidelog"
    title = "Tidelog"
    has_console = True
    properties = {}

    def command(self, broker):
        settings = {
            "listeners": self.listeners(broker),
            "default.replication.factor": self.nodes,
            **({"first.user": f"{USER}:{PASSWORD}"} if self.tls == "SASL_SSL" else {}),
            **self.tls_settings(),
            **self.options.broker_settings,
            **self.properties,
        }
        words = tidelog_command(self.options.tidelog, broker, self.folder, self.port(1), settings, self.nodes)
        for setting in self.options.tidelog_set:
            words += ["--set", setting]
        return words

    @staticmethod
    def install(options):
        if not options.tidelog.exists():
            sys.exit(f"no {options.tidelog}: run `cargo build --release` first, or name the program with --tidelog")


class Kafka(Cluster):
    name = "kafka"
    title = "Kafka"
    is_jvm = True
    properties = {}

    def prepare(self):
        format_folder = ["java", "-cp", classpath(self.options), "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID]
        for broker in self.brokers():
            path = self.properties_file(broker)
            path.write_text("".join(f"{name}={value}\n" for name, value in self.settings(broker).items()))
            subprocess.run([*format_folder, "-c", path], check=True, stdout=subprocess.DEVNULL)

    def properties_file(self, broker):
        return self.folder / f"{broker}.properties"

    def settings(self, broker):
        port = self.port(broker)
        majority = self.nodes // 2 + 1
        voters = ",".join(f"{i}@127.0.0.1:{self.port(i) + PEER_PORT}" for i in self.brokers())
        return {
            "process.roles": "broker,controller",
            "node.id": broker,
            "controller.quorum.voters": voters,
            "listeners": f"{self.listeners(broker)},CONTROLLER://127.0.0.1:{port + PEER_PORT}",
            "advertised.listeners": self.listeners(broker),
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL",
            **({"listener.name.sasl_ssl.plain.sasl.jaas.config": JAAS} if self.tls == "SASL_SSL" else {}),
            **self.tls_settings(),
            "log.dirs": self.folder / str(broker),
            "default.replication.factor": self.nodes,
            "min.insync.replicas": majority,
            "offsets.topic.replication.factor": self.nodes,
            "transaction.state.log.replication.factor": self.nodes,
            "transaction.state.log.min.isr": majority,
            "share.coordinator.state.topic.replication.factor": self.nodes,
            "share.coordinator.state.topic.min.isr": majority,
            "group.initial.rebalance.delay.ms": 0,
            # These topics outlive the loads that use groups. With 50 partitions each, the default, they would add
            # work to every follower fetch of the other loads.
            "offsets.topic.num.partitions": self.nodes,
            "share.coordinator.state.topic.num.partitions": self.nodes,
            # With Kafka's fixed socket buffers, small batches stall on loopback: the kernel sizes them instead.
            "socket.send.buffer.bytes": -1,
            "socket.receive.buffer.bytes": -1,
            "replica.socket.receive.buffer.bytes": -1,
            # By default the files of a deleted topic stay for a minute, which is several samples.
            "log.segment.delete.delay.ms": 500,
            "log.initial.task.delay.ms": 500,
            **self.options.broker_settings,
            **self.properties,
        }

    def command(self, broker):
        heap = self.options.kafka_heap
        return ["java", "-server", f"-Xms{heap}", f"-Xmx{heap}", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
                "-cp", classpath(self.options), "kafka.Kafka", self.properties_file(broker)]

    @staticmethod
    def install(options):
        jars(options.kafka_version)


class KafkaFsync(Kafka):
    """Kafka that has a record on the disk before it acknowledges it, as Tidelog does."""

    name = "kafka-fsync"
    title = "Kafka, fsync"
    properties = {"log.flush.interval.messages": 1}


SYSTEMS = {system.name: system for system in (Tidelog, Kafka, KafkaFsync)}
# Any will do for a cluster that lives for minutes.
CLUSTER_ID = "dGlkZWxvZy1iZW5jaC0wMQ"


def tidelog_command(binary, broker, folder, first_port, settings, seeds=3, offsets=(PEER_PORT, HTTP_PORT)):
    """The command that starts a broker, whose seeds are the brokers 1 to `seeds`.

    Broker 1 has the client port `first_port`, and `offsets` lead from a client port to the peer and HTTP ports.
    """
    ports = consecutive(range(1, max(broker, seeds) + 1), first_port, offsets)
    return start_command(binary, member_settings(broker, ports, f"{folder}/{broker}", range(1, seeds + 1)) | settings)


def certify(path):
    """A key, and a certificate that signs itself, in one file."""
    key = path.with_suffix(".key")
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-days", "30", "-subj", "/CN=broker", "-addext", "subjectAltName=IP:127.0.0.1",
                    "-keyout", key, "-out", path], check=True, stderr=subprocess.DEVNULL)
    path.write_text(key.read_text() + path.read_text())


def classpath(options):
    return f"{jars(options.kafka_version)}/*"


def jars(version):
    return maven("kafka", (("org.apache.kafka", "kafka_2.13", version), ("org.slf4j", "slf4j-nop", "1.7.36")))

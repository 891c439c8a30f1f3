"""Clusters of Apache Kafka and Tidelog on 127.0.0.1, whose brokers can be killed and restarted."""

import base64
import functools
import json
import os
import subprocess
import sys
import uuid
from pathlib import Path

from confluent_kafka.admin import AdminClient

sys.path.append(str(Path(__file__).resolve().parents[2]))
import launcher.cluster
from launcher import processes, waiting
from launcher.broker import consecutive

REPO = Path(__file__).resolve().parents[3]
BUILT = REPO / "target/interop"
BINARY = Path(os.environ["TIDELOG_BIN"]).resolve()
WORK = Path(os.environ["LINK_WORK"])
FIRST_PORT = int(os.environ["LINK_PORT"])
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"]
JAVA_CLIENT = [*JAVA, "-cp", f"{BUILT}/java/classes:{BUILT}/java/dependency/*"]
TIMEOUT = 120
CLIENT, PEER, EXTRA = 0, 4, 8


class CommandError(Exception):
    pass


def execute(*command, **options):
    done = subprocess.run(
        [str(word) for word in command],
        capture_output=True,
        text=True,
        timeout=3 * TIMEOUT,
        check=False,
        cwd=WORK,
        **options,
    )
    if done.returncode:
        raise CommandError(f"{done.stdout[-1500:]}{done.stderr[-1500:]}")
    return done.stdout


def until(what, read, expected=True):
    """Polls until `read` returns `expected`. Commands may fail meanwhile."""

    def is_expected():
        if (last := read()) != expected:
            raise waiting.Pending(f"{last!r:.500}, expected {expected!r:.500}")
        return True

    waiting.until(what, is_expected, TIMEOUT, 0.1, (CommandError,))


def refused(text, action):
    try:
        action()
    except CommandError as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"succeeded, but expected an error with {text!r}")


def port(site, broker=1, kind=CLIENT):
    return FIRST_PORT + 20 * site + kind + broker


def address(site, broker=1, kind=CLIENT):
    return f"127.0.0.1:{port(site, broker, kind)}"


def bootstrap(site, brokers=3):
    return ",".join(address(site, broker) for broker in range(1, brokers + 1))


class Cluster(launcher.cluster.Cluster):
    def __init__(self, name, site, brokers, settings):
        self.site, self.directory = site, WORK / name
        ports = consecutive(range(1, brokers + 1), port(site), (PEER, EXTRA))
        super().__init__(BINARY, ports, settings, self.directory)
        self.config = {
            "bootstrap.servers": self.bootstrap,
            "log_level": 0,
            "reconnect.backoff.max.ms": 200,
        }
        self.directory.mkdir()

    def __enter__(self):
        for ports in self.ports.values():
            assert not processes.listens(ports.kafka), f"{self.bootstrap} is in use"
        try:
            self.start(*self.ids)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.close()

    @functools.cached_property
    def admin(self):
        return AdminClient(self.config)

    def start(self, *brokers):
        super().start(*brokers)
        self.wait_listening(TIMEOUT, 0.1)
        until(
            "the brokers register",
            lambda: (
                set(brokers) <= {broker["id"] for broker in self.metadata()["brokers"]}
            ),
        )

    def kill(self, *brokers, signal=9):
        # librdkafka would keep waiting for a controller that has stopped.
        vars(self).pop("admin", None)
        for broker in brokers:
            process = self.processes.pop(broker)
            process.send_signal(signal)
            process.wait()

    def run(self, words):
        return execute(BINARY, *words.split(), "--bootstrap", self.bootstrap)

    def kcat(self, *words, **options):
        live = ",".join(address(self.site, broker) for broker in self.processes)
        return execute("kcat", "-b", live, "-m60", *words, **options)

    def metadata(self):
        return json.loads(self.kcat("-LJ"))

    def leaders(self, topic):
        found = (t for t in self.metadata()["topics"] if t["topic"] == topic)
        return {p["partition"]: p["leader"] for t in found for p in t["partitions"]}


class Kafka(Cluster):
    """Broker 1 is also the controller. `extra` is the protocol and advertised address of a second listener."""

    def __init__(self, name="kafka", brokers=1, settings=None, extra=None):
        super().__init__(name, 0, brokers, settings or {})
        self.extra = extra
        self.id = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")

    def properties(self, broker):
        listeners = advertised = f"PLAINTEXT://{address(0, broker)}"
        if broker == 1:
            listeners += f",CONTROLLER://{address(0, 1, PEER)}"
        protocol, extra = self.extra or ("PLAINTEXT", None)
        if extra:
            listeners += f",EXTRA://{address(0, broker, EXTRA)}"
            advertised += f",EXTRA://{extra}"
        return {
            "process.roles": "broker,controller" if broker == 1 else "broker",
            "node.id": broker,
            "controller.quorum.voters": f"1@{address(0, 1, PEER)}",
            "controller.listener.names": "CONTROLLER",
            "listeners": listeners,
            "advertised.listeners": advertised,
            "listener.security.protocol.map": f"CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,EXTRA:{protocol}",
            "log.dirs": self.directory / str(broker),
            "auto.create.topics.enable": "false",
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "transaction.state.log.num.partitions": 1,
            "group.initial.rebalance.delay.ms": 0,
            "share.coordinator.state.topic.replication.factor": 1,
            "share.coordinator.state.topic.min.isr": 1,
            "share.coordinator.state.topic.num.partitions": 1,
            "log.cleaner.backoff.ms": 200,
            "log.cleaner.dedupe.buffer.size": 1 << 22,
            "broker.session.timeout.ms": 60000,
        } | {**self.settings, **self.own_settings(broker)}

    def command_line(self, broker):
        java = [*JAVA, "-cp", f"{BUILT}/link/lib/*"]
        path = self.directory / f"{broker}.properties"
        if not path.exists():
            path.write_text(
                "".join(f"{k}={v}\n" for k, v in self.properties(broker).items())
            )
            execute(
                *java,
                "kafka.tools.StorageTool",
                "format",
                f"--cluster-id={self.id}",
                "-c",
                path,
            )
        return [*java, "kafka.Kafka", path]


class Tidelog(Cluster):
    """Without `settings`, the brokers' profile `old` names the Kafka cluster."""

    def __init__(self, name="new", site=1, settings=None, brokers=3):
        defaults = {
            "default.replication.factor": 3,
            "auto.create.topics.enable": "false",
            "group.initial.rebalance.delay.ms": 0,
            "journal.file.bytes": 1 << 23,
        }
        settings = settings or {"link.source.old.bootstrap.servers": address(0)}
        super().__init__(name, site, brokers, defaults | settings)

    def describe(self, link):
        return json.loads(self.run(f"link describe {link} --json"))

    def await_state(self, link, topic, state):
        until(
            f"the state of {topic}",
            lambda: [
                t["state"]
                for t in self.describe(link)["mirrors"]
                if t["topic"] == topic
            ],
            [state],
        )

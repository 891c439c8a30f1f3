"""Clusters with TLS, SASL and ACLs, whose brokers each have the files of their own machine."""

import itertools
import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from launcher.waiting import retry

TIMEOUT_SECONDS = 120
PASSWORD = "the-password-of-admin"
HEALTH = "tidelog health --ready --config /etc/tidelog/broker.toml"
FIRST_PORTS = itertools.count(20000, 10)
SETTINGS = f"""
http.tls = true
peer.tls = "require"
ssl.keystore.type = "PEM"
ssl.keystore.location = "/etc/tidelog/127.0.0.1.pem"
ssl.truststore.type = "PEM"
ssl.truststore.location = "/etc/tidelog/ca.pem"
authorizer.class.name = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
super.users = "User:admin"
http.password = "{PASSWORD}"
data.dir = "/var/lib/tidelog"
journal.file.bytes = "4MiB"
offsets.topic.num.partitions = 1
transaction.state.log.num.partitions = 1
group.initial.rebalance.delay.ms = 0
"""


# Repeats a check until its assertions hold.
eventually = partial(
    retry, seconds=TIMEOUT_SECONDS, interval=0.5, tolerate=(AssertionError,)
)


class Host:
    """A broker's machine. Its commands run as root, and its broker as a user of its own."""

    def __init__(self, cluster: "Cluster", broker_id: int) -> None:
        self.cluster, self.id = cluster, broker_id
        self.port = self.user = next(FIRST_PORTS)
        self.peer_port = self.port + 1
        self.root = Path.cwd() / f"{cluster.name}-{broker_id}-{self.port}"
        self.data = self.root / "var/lib/tidelog"
        self.settings = ""
        self.data.mkdir(parents=True)
        (self.root / "var/backups").mkdir()
        shutil.copytree("certs", self.root / "etc/tidelog")
        self.run(f"chown -R {self.user} .")
        cluster.cleanup.callback(self.kill)

    def localize(self, text: str) -> str:
        """Moves the paths of the manual into this host's directory."""
        return re.sub(r"""(?<=[ "])(?=/(etc|var)/)""", str(self.root), text)

    def configure(self, formation: str = "cluster.formation.enable = false") -> None:
        seeds = ",".join(f"{h.id}@127.0.0.1:{h.peer_port}" for h in self.cluster.hosts)
        lines = [
            f"broker.id = {self.id}",
            f'listeners = "SASL_SSL://127.0.0.1:{self.port}"',
            f'peer.listener = "127.0.0.1:{self.peer_port}"',
            f'http.listener = "127.0.0.1:{self.port + 2}"',
            f'seed.brokers = "{seeds}"',
        ]
        text = "\n".join([*lines, formation, SETTINGS, self.settings])
        (self.root / "etc/tidelog/broker.toml").write_text(self.localize(text))

    def run(self, command: str, status: int | None = 0, shows: str = "") -> str:
        """Runs a shell command. It must exit with `status`, unless that is None, and print the pattern `shows`."""
        result = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", self.localize(command)],
            cwd=self.root,
            env={
                "PATH": os.environ["PATH"],
                "HOST_ROOT": str(self.root),
                "HOST_USER": str(self.user),
                "TIDELOG_PROFILES": str(self.root.parent / "profiles.toml"),
                "TIDELOG_PROFILE": self.cluster.name,
            },
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
        report = f"`{command}` on {self.root.name} exited with {result.returncode}:\n{result.stdout}"
        assert status in (None, result.returncode), report
        assert re.search(shows, result.stdout), f"no {shows!r} after {report}"
        return result.stdout

    def until(self, command: str, shows: str) -> None:
        eventually(lambda: self.run(command, None, shows))

    def await_log(self, pattern: str) -> None:
        self.until("cat log", pattern)

    def start(self) -> None:
        self.run("systemctl start tidelog")

    def await_ready(self) -> None:
        self.run(f"{HEALTH} --wait {TIMEOUT_SECONDS - 10}")

    def stop(self) -> None:
        self.run("systemctl stop tidelog")

    def kill(self) -> None:
        self.run("systemctl kill --signal KILL tidelog")

    def lose_disk(self) -> None:
        self.kill()
        self.run("find /var/lib/tidelog -mindepth 1 -delete")

    def snapshot(self) -> Path:
        """Copies the data directory of the running broker at one moment."""
        self.run("kill -STOP $(< pid)")
        eventually(lambda: self.run("! grep -v ') T ' /proc/$(< pid)/task/*/stat"))
        self.run("cp -a /var/lib/tidelog snapshot; kill -CONT $(< pid)")
        return self.root / "snapshot"

    def restore(self, snapshot: Path) -> None:
        self.lose_disk()
        self.run(f"cp -a {snapshot}/. /var/lib/tidelog; chown -R {self.user} var")

    def expect_replica(self, numbers: list[int]) -> None:
        dump = self.run(
            "tidelog log dump /var/lib/tidelog/partitions/orders-0 --records"
        )
        found = [int(number) for number in re.findall(r'value "(\d+)"', dump)]
        assert found == numbers, f"{self.root.name} has {found}"


class Cluster:
    """Three hosts in the working directory. `expected` is what the topic `orders` must have."""

    def __init__(self, cleanup: ExitStack, name: str) -> None:
        self.cleanup, self.name = cleanup, name
        self.hosts = [Host(self, broker_id) for broker_id in (1, 2, 3)]
        self.bootstrap = ",".join(f"127.0.0.1:{host.port}" for host in self.hosts)
        self.run = self.hosts[0].run
        self.expected: list[int] = []
        self.numbers = itertools.count()
        self.run(
            f"echo {PASSWORD} > password; env -u TIDELOG_PROFILE tidelog profile add {name}"
            f" --bootstrap {self.bootstrap} --tls-ca /etc/tidelog/ca.pem"
            " --sasl-user admin --sasl-password-file $PWD/password"
        )

    def form(self) -> None:
        for host in self.hosts:
            host.configure(f'first.user = "admin:{PASSWORD}"')
            host.start()
        for host in self.hosts:
            host.await_ready()
            host.configure()

    def start(self) -> list[Host]:
        """Forms the cluster, with records on every broker."""
        self.form()
        self.run("tidelog topic create orders --partitions 1 --replication-factor 3")
        self.check_records()
        return self.hosts

    def create_on(self, topic: str, brokers: str) -> None:
        factor = len(brokers.split(","))
        self.run(f"tidelog topic create {topic} -p 1 --replication-factor {factor}")
        self.run(f"tidelog topic move {topic}:0 --to {brokers} --wait 60")

    def write(self, topic: str = "orders") -> list[int]:
        """Writes new numbers, and returns them once they are acknowledged."""
        numbers = list(itertools.islice(self.numbers, 20))
        self.run(f"seq {numbers[0]} {numbers[-1]} | tidelog produce {topic}")
        return numbers

    def read(self, topic: str = "orders", options: str = "") -> list[int]:
        lines = self.run(f"tidelog consume {topic} --json {options}").splitlines()
        return [
            int(json.loads(line)["value"]) for line in lines if line.startswith("{")
        ]

    def check_records(self) -> None:
        """The cluster must accept records, and a consumer and every replica must have exactly the expected ones."""
        self.expected += self.write()
        found = self.read()
        assert found == self.expected, f"read {found} instead of {self.expected}"
        eventually(self.expect_replicas)

    def expect_replicas(self) -> None:
        for host in self.hosts:
            host.expect_replica(self.expected)

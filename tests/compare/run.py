#!/usr/bin/env python3
"""Sends the same requests to Apache Kafka and to Tidelog and compares the answers.

    tests/compare/run.py                   every version of every API that both serve
    tests/compare/run.py --quick           of requests with effects the newest version
    tests/compare/run.py produce fetch     some scenarios (`Compare.java` lists them)
    tests/compare/run.py --kafka-twice     Kafka beside itself: must find no difference
    tests/compare/run.py --build           only fetches and compiles what it needs

Prints `pass NAME` or `FAIL NAME` a line, and at the end `N passed, N failed`. It fails on
every difference that differences.md does not explain, and on every entry there that
matches nothing any more. A difference is printed as the line that such an entry has.
COMPARE_SHOW=1 prints all responses.

TIDELOG_BIN names the binary (target/release/tidelog). Needs Java 25 and Maven, which
fetches Kafka into target/compare. Each server is one broker on free ports of 127.0.0.1.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from launcher import processes
from launcher.broker import start_command
from launcher.waiting import until
from ports import free_ports

HERE = Path(__file__).resolve().parent
CHECKOUT = HERE.parent.parent
BUILT = CHECKOUT / "target/compare"
JARS = BUILT / "jars"
CLASSES = BUILT / "classes"
TIDELOG = Path(os.environ.get("TIDELOG_BIN", CHECKOUT / "target/release/tidelog"))

START_LIMIT = 120.0
STOP_LIMIT = 20.0
POLL = 0.02
# Programs that live for a minute are compiled once, and quickly.
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto"]

# What both are told, so that they have the same defaults and wait for nobody.
SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.min.session.timeout.ms": "1000",
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    # Records have old timestamps, too.
    "log.retention.ms": "-1",
    # Everybody may do everything while there is no rule.
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}


class Server:
    """One broker, which may be stopped and started again on its data."""

    def __init__(self, name: str, ports: int) -> None:
        self.name = name
        self.folder = BUILT / name
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(parents=True)
        self.ports = free_ports(ports)
        self.address = f"127.0.0.1:{self.ports[0]}"
        self.process: subprocess.Popen[bytes] | None = None

    def command(self) -> list[str]:
        raise NotImplementedError

    def start(self) -> None:
        self.process = processes.start(self.command(), self.folder / "log")

    def wait(self) -> None:
        """Until it takes connections."""

        def failure(reason: str) -> SystemExit:
            lines = (self.folder / "log").read_text(errors="replace").splitlines()
            return SystemExit("\n".join([reason, *lines[-15:]]))

        def listens() -> bool:
            if not self.process or self.process.poll() is not None:
                raise failure(f"{self.name} did not start:")
            return processes.listens(self.ports[0])

        until(f"{self.name} to listen", listens, START_LIMIT, POLL, error=failure)

    def stop(self) -> None:
        if self.process:
            processes.stop([self.process], STOP_LIMIT)
            self.process = None


class Kafka(Server):
    def __init__(self, name: str) -> None:
        super().__init__(name, 2)
        client, controller = self.ports
        self.properties = self.folder / "server.properties"
        self.write_properties(
            {
                "process.roles": "broker,controller",
                "node.id": "1",
                "controller.quorum.voters": f"1@127.0.0.1:{controller}",
                "listeners": f"PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}",
                "advertised.listeners": f"PLAINTEXT://127.0.0.1:{client}",
                "controller.listener.names": "CONTROLLER",
                "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
                "log.dirs": str(self.folder / "data"),
                "offsets.topic.replication.factor": "1",
                "transaction.state.log.replication.factor": "1",
                "transaction.state.log.min.isr": "1",
                # A busy machine delays heartbeats.
                "broker.session.timeout.ms": "60000",
                # Members would be told of their partitions a second later.
                "group.consumer.assignment.interval.ms": "0",
                "group.share.assignment.interval.ms": "0",
                "share.coordinator.state.topic.replication.factor": "1",
                "share.coordinator.state.topic.min.isr": "1",
                "share.coordinator.state.topic.num.partitions": "2",
                # A quarter of the memory otherwise.
                "log.cleaner.dedupe.buffer.size": "10000000",
                **SETTINGS,
            },
        )
        words = ["format", "-t", "dGlkZWxvZy1jb21wYXJlMA", "-c", str(self.properties)]
        subprocess.run(
            [*JAVA, "-cp", f"{JARS}/*", "kafka.tools.StorageTool", *words],
            check=True,
            stdout=subprocess.DEVNULL,
        )

    def write_properties(self, properties: Mapping[str, str]) -> None:
        with open(self.properties, "a") as file:
            file.writelines(f"{name}={value}\n" for name, value in properties.items())

    def stop(self) -> None:
        super().stop()
        # Started again, it waits until the session that it had has run out.
        self.write_properties({"broker.session.timeout.ms": "9000"})

    def command(self) -> list[str]:
        heap = ["-Xms256m", "-Xmx512m", "-cp", f"{JARS}/*"]
        return [*JAVA, *heap, "kafka.Kafka", str(self.properties)]


class Tidelog(Server):
    def __init__(self, name: str) -> None:
        super().__init__(name, 3)

    def command(self) -> list[str]:
        client, peer, http = self.ports
        settings = {
            "listeners": f"127.0.0.1:{client}",
            "peer.listener": f"127.0.0.1:{peer}",
            "http.listener": f"127.0.0.1:{http}",
            "data.dir": str(self.folder / "data"),
            "group.share.assignment.interval.ms": "0",
            **SETTINGS,
        }
        return start_command(TIDELOG, settings)


def build() -> None:
    """Fetches Kafka once, and compiles the program when its sources have changed."""
    if not JARS.is_dir():
        part = BUILT / "jars.part"
        shutil.rmtree(part, ignore_errors=True)
        words = ["dependency:copy-dependencies", f"-DoutputDirectory={part}"]
        subprocess.run(["mvn", "-q", "-B", *words], cwd=HERE, check=True)
        part.rename(JARS)
    sources = sorted(HERE.glob("src/*.java"))
    main = CLASSES / "tidelog/compare/Compare.class"
    if main.exists() and main.stat().st_mtime > max(s.stat().st_mtime for s in sources):
        return
    shutil.rmtree(CLASSES, ignore_errors=True)
    words = ["--release", "17", "-Werror", "-cp", f"{JARS}/*", "-d", str(CLASSES)]
    subprocess.run(["javac", *words, *map(str, sources)], check=True)


def compare(servers: list[Server], words: list[str]) -> int:
    """Runs the program, which may ask for a restart of both servers."""
    command = [*JAVA, "-cp", f"{CLASSES}:{JARS}/*", "tidelog.compare.Compare"]
    with subprocess.Popen(
        [*command, *(server.address for server in servers), *words],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as program:
        assert program.stdin and program.stdout
        for line in program.stdout:
            if line == "restart\n":
                restart(servers)
                program.stdin.write("\n")
                program.stdin.flush()
            else:
                print(line, end="", flush=True)
    return program.returncode


def restart(servers: list[Server]) -> None:
    for server in servers:
        server.stop()
    for server in servers:
        server.start()
    for server in servers:
        server.wait()


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="at most 30 seconds")
    parser.add_argument("--kafka-twice", action="store_true", help="needs no Tidelog")
    parser.add_argument("--build", action="store_true", help="compare nothing")
    parser.add_argument("scenario", nargs="*", help="default: all")
    arguments = parser.parse_args()
    if arguments.build:
        build()
        return 0
    if not arguments.kafka_twice and not TIDELOG.exists():
        sys.exit(
            f"no {TIDELOG}: run `cargo build --release`, or name one by TIDELOG_BIN"
        )
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    build()
    with ExitStack() as running:
        servers = [
            Kafka("kafka"),
            Kafka("other") if arguments.kafka_twice else Tidelog("tidelog"),
        ]
        for server in servers:
            running.callback(server.stop)
            server.start()
        for server in servers:
            server.wait()
        part = "quick" if arguments.quick else "all"
        return compare(
            servers, [str(HERE / "differences.md"), part, *arguments.scenario]
        )


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)

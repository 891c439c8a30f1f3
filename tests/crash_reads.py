#!/usr/bin/env python3
"""Checks that `kcat -C -e` reads every acknowledged record after brokers have crashed.

    tests/crash_reads.py --binary PATH
    tests/crash_reads.py --binary PATH --partitions 50 --records 20000 --runs 1    to try it

Each run starts three brokers and kills one with SIGKILL while kcat produces. kcat then reads
the topic to its end three times: while that broker restarts, and twice while all brokers
restart after SIGKILL. A read passes if kcat exits with 0 and has printed every record once.

The logs of the brokers and of kcat, which has the offset at which each partition ended, are
kept. A failed run also keeps the records that were read and the brokers' data.
"""

import argparse
import contextlib
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

import launcher.cluster
from launcher import processes
from launcher.broker import consecutive

CHECKOUT = Path(__file__).resolve().parent.parent
BROKERS = (1, 2, 3)
TOPIC = "numbers"


class Failure(Exception):
    """A run could not be completed."""


class Cluster(launcher.cluster.Cluster):
    """Three brokers, with their data and logs in `directory`."""

    def __init__(self, options: argparse.Namespace, directory: Path) -> None:
        self.options, self.directory = options, directory
        ports = consecutive(BROKERS, options.base_port, (100, 200))
        super().__init__(options.binary, ports, {}, directory / "data", directory)

    def start(self, *brokers: int) -> None:
        """Returns as soon as the brokers listen, which is before they have recovered."""
        for broker in brokers:
            if processes.listens(port := self.ports[broker].kafka):
                raise Failure(f"127.0.0.1:{port} is in use; see --base-port")
        super().start(*brokers)
        self.wait_listening(self.options.timeout, 0.02)

    def create_topic(self) -> None:
        binary, timeout = self.options.binary, str(self.options.timeout)
        commands = [
            [binary, "health", "--ready", "--wait", timeout]
            + ["--set", f"http.listener=127.0.0.1:{self.ports[broker].http}"]
            for broker in BROKERS
        ]
        commands.append(
            [binary, "topic", "create", TOPIC, "--bootstrap", self.bootstrap]
            + ["--partitions", str(self.options.partitions), "-r", "3"]
        )
        for command in commands:
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def kcat(self, *arguments: str) -> list[str]:
        """A kcat command that outlasts unreachable brokers (-E) and is killed if it hangs."""
        timeout = str(self.options.timeout)
        limited = ["timeout", "--signal", "KILL", "--foreground", timeout]
        target = ["-b", self.bootstrap, "-t", TOPIC, "-m", timeout]
        return [*limited, "kcat", "-E", *target, *arguments]


def produce(cluster: Cluster, victim: int) -> None:
    """Produces the numbers below --records, and kills `victim` after half of them."""
    records = cluster.options.records
    settings = ["-X", "acks=all", "-X", "enable.idempotence=true"]
    with (
        (cluster.directory / "produce.log").open("w") as log,
        subprocess.Popen(
            cluster.kcat("-P", "-K", ":", *settings),
            stdin=subprocess.PIPE,
            stderr=log,
            text=True,
        ) as kcat,
    ):
        assert kcat.stdin
        # The key spreads the records over all partitions.
        kcat.stdin.writelines(f"{n}:{n}\n" for n in range(records // 2))
        kcat.stdin.flush()
        cluster.kill(victim)
        kcat.stdin.writelines(f"{n}:{n}\n" for n in range(records // 2, records))
    errors = (cluster.directory / "produce.log").read_text()
    if kcat.returncode != 0 or "Delivery failed" in errors:
        raise Failure(f"not every record was acknowledged (status {kcat.returncode})")


def read(cluster: Cluster, name: str) -> bool:
    """Reads the topic to its end, prints the result, and returns whether it is complete."""
    output = cluster.directory / f"{name}.records"
    debug = ["-d", cluster.options.debug] if cluster.options.debug else []
    command = cluster.kcat("-C", "-e", "-f", r"%p %o %s\n", *debug)
    start = time.monotonic()
    with output.open("w") as out, output.with_suffix(".log").open("w") as log:
        status = subprocess.run(command, stdout=out, stderr=log, check=False).returncode
    seconds = time.monotonic() - start
    with output.open() as lines:
        counts = Counter(line.rpartition(" ")[2] for line in lines)
    missing = sum(f"{n}\n" not in counts for n in range(cluster.options.records))
    surplus = counts.total() - (cluster.options.records - missing)
    passed = (status, missing, surplus) == (0, 0, 0)
    summary = (
        f"{'pass' if passed else 'FAIL'} {cluster.directory.name} {name}: exit status {status} "
        f"after {seconds:.1f} s, {counts.total()} records, {missing} missing, {surplus} surplus"
    )
    print(summary, flush=True)
    with (cluster.directory.parent / "summary.txt").open("a") as file:
        print(summary, file=file)
    if passed:
        output.unlink()
    return passed


def run(options: argparse.Namespace, directory: Path, victim: int) -> bool:
    directory.mkdir(parents=True)
    with contextlib.closing(Cluster(options, directory)) as cluster:
        cluster.start(*BROKERS)
        cluster.create_topic()
        produce(cluster, victim)
        cluster.start(victim)
        results = [read(cluster, "after-crash-of-one")]
        for crash in (1, 2):
            cluster.kill(*BROKERS)
            cluster.start(*BROKERS)
            results.append(read(cluster, f"after-crash-{crash}-of-all"))
    if all(results):
        shutil.rmtree(directory / "data")
    return all(results)


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--binary", type=Path, required=True, help="of tidelog")
    for flag, default, meaning in (
        ("--partitions", 5000, "of the topic"),
        ("--records", 1_200_000, "in the topic"),
        ("--runs", 5, "each on a new cluster"),
        ("--timeout", 300, "seconds for one start, write or read"),
        ("--base-port", 28092, "of the first broker"),
    ):
        described = f"{meaning}; default {default}"
        parser.add_argument(flag, type=positive, default=default, help=described)
    parser.add_argument(
        "--logs",
        type=Path,
        default=CHECKOUT / "target" / "crash-reads",
        help="gets a new subdirectory; default target/crash-reads",
    )
    parser.add_argument("--debug", help="kcat's debug contexts, such as topic,metadata")
    options = parser.parse_args()
    options.binary = options.binary.absolute()
    if not options.binary.is_file():
        parser.error(f"{options.binary} does not exist")
    if not shutil.which("kcat"):
        parser.error("kcat is not installed (apt-get install kcat)")
    return options


def main() -> int:
    options = parse_options()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    logs = options.logs.absolute() / time.strftime("%Y%m%dT%H%M%S")
    print(f"logs: {logs}", flush=True)
    passed = 0
    for number in range(options.runs):
        directory = logs / f"run-{number + 1}"
        try:
            passed += run(options, directory, BROKERS[number % len(BROKERS)])
        except (Failure, OSError, subprocess.CalledProcessError) as error:
            print(f"FAIL {directory.name}: {error}", flush=True)
    print(f"{passed} passed, {options.runs - passed} failed")
    return 0 if passed == options.runs else 1


if __name__ == "__main__":
    sys.exit(main())

"""Checks that a rolling upgrade from a release without probes reports no fault of the network or of a disk."""

import argparse
import json
import re
import signal
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from brokers import Cluster
from network import Network

REPO = Path(__file__).resolve().parents[2]
BROKERS = 3
# Longer than a broker needs to give up a connection and to report that.
WATCH_SECONDS = 15
ALARM = re.compile("has stalled|go through broker|only one direction|shedding clients")


class RollingCluster(Cluster):
    def launch(self, broker: int, binary: Path) -> subprocess.Popen[bytes]:
        command = self.network.on(broker, *self._tidelog(binary, broker, {}))
        with (self.logs / f"broker-{broker}.log").open("w") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process


def upgrade(cluster: RollingCluster, previous: Path, binary: Path) -> list[str]:
    """Returns the alarms."""

    def run(arguments: str) -> bytes:
        return subprocess.check_output(
            [binary, *arguments.split(), "--bootstrap", cluster.bootstrap]
        )

    status_command = "cluster status --wait 60 --output json"
    processes = {broker: cluster.launch(broker, previous) for broker in cluster.ids}
    deadline = time.monotonic() + 60
    while (
        sum(bool(b["address"]) for b in json.loads(run(status_command))["brokers"])
        < BROKERS
    ):
        if time.monotonic() > deadline:
            raise TimeoutError("not all brokers have registered")
        time.sleep(1)
    run(f"topic create orders --partitions {BROKERS} --replication-factor {BROKERS}")
    alarms: list[str] = []
    for broker, process in processes.items():
        process.terminate()
        process.wait(60)
        cluster.launch(broker, binary)
        began, has_rejoined = time.monotonic(), False
        while not has_rejoined or time.monotonic() - began < WATCH_SECONDS:
            if time.monotonic() - began > 90:
                raise TimeoutError(f"broker {broker} has not rejoined: {alarms}")
            run("produce orders value")
            status = json.loads(run(status_command))
            alarms += [
                found["problem"] for found in status["network"] + status["disks"]
            ]
            has_rejoined = (
                not status["voters_down"] + status["partitions_under_replicated"]
            )
            time.sleep(1)
    for log in cluster.logs.glob("broker-*.log"):
        alarms += filter(ALARM.search, log.read_text().splitlines())
    return alarms


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--previous", type=Path, required=True)
    parser.add_argument(
        "--logs", type=Path, default=REPO / "target/availability/quiet-upgrade"
    )
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    options.logs.mkdir(parents=True, exist_ok=True)
    wire = options.logs.resolve() / "wire"
    subprocess.run(
        ["cc", "-O2", "-o", wire, REPO / "jepsen/src/run/liveness/wire.c"], check=True
    )
    with ExitStack() as stack:
        cluster = RollingCluster(stack, Network(stack, wire, BROKERS + 1), options.logs)
        alarms = upgrade(cluster, options.previous.resolve(), options.binary.resolve())
    if alarms:
        sys.exit("\n".join(f"FAILED: {alarm}" for alarm in alarms))
    print("the upgrade has raised no alarm")


if __name__ == "__main__":
    main()

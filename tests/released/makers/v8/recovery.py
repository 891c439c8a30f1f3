"""A cluster of three brokers that loses brokers 2 and 3, and later broker 3 again.

| Directory | State |
|---|---|
| `ordered` | broker 1, with the order of a forced recovery that it has not started |
| `survivor` | broker 1 after that recovery, while the others are absent |
| `replaced` | the lost directory of broker 2 |
| `rebuilt-N` | all brokers after their rebuild, except that broker 3 is in its second one |
"""

import json
import shutil
import signal
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from ..broker import Broker, Settings
from ..context import HOST, expect, until

DIRECTORIES = ["ordered", "survivor", "replaced", "rebuilt-1", "rebuilt-2", "rebuilt-3"]
# Brokers find each other at the addresses in the metadata, so a later build must use these too.
# They lie between the ports that the tests assign and those that the kernel assigns.
PEER_PORTS = [32_101, 32_102, 32_103]


def configure(
    binary: Path, room: Path, settings: Settings, ports: list[int]
) -> list[Broker]:
    """Returns a broker for each peer port. The first three are the seed brokers."""
    for port in ports:
        socket.create_server((HOST, port)).close()
    peers = {id_: f"{HOST}:{port}" for id_, port in enumerate(ports, 1)}
    seeds = ",".join(f"{id_}@{peer}" for id_, peer in peers.items() if id_ <= 3)
    settings = settings | {"journal.file.bytes": 1 << 18}
    settings |= {"seed.brokers": seeds, "balance.enable": "false"}
    return [
        Broker(
            binary,
            room / f"broker-{id_}",
            settings | {"broker.id": id_, "peer.listener": peer},
        )
        for id_, peer in peers.items()
    ]


def run_all(stack: ExitStack, brokers: list[Broker], end: signal.Signals) -> None:
    for broker in brokers:
        stack.enter_context(broker.started(end))
    until("the brokers", lambda: all(broker.is_ready() for broker in brokers))


def create_on_one(broker: Broker, topic: str, id_: int) -> None:
    broker.tidelog(f"topic create {topic} --partitions 1 --replication-factor 1")
    broker.tidelog(f"topic move {topic} --to {id_} --wait 60")
    broker.tidelog.produce(topic, "lost")


def force_recover(survivor: Broker) -> dict[str, Any]:
    command = [survivor.binary, "cluster", "force-recover", "--config", survivor.config]
    printed = subprocess.check_output([*command, "--lost=2,3", "--yes", "--json"])
    return dict(json.loads(printed.splitlines()[-1]))


def interrupt_rebuild(broker: Broker) -> None:
    """Kills a broker as soon as it has begun the rebuild of its empty directory."""
    shutil.rmtree(broker.data)
    marker = broker.data / "journal.rebuild"
    with broker.started(signal.SIGKILL):
        until("the rebuild", marker.exists, interval=0.001)
    expect(marker.exists(), True)


def write(
    binary: Path, room: Path, archive: Path, settings: Settings
) -> dict[str, Any]:
    """Returns the values for the manifest."""
    brokers = first, second, third = configure(binary, room, settings, PEER_PORTS)
    tidelog = first.tidelog
    with ExitStack() as stack:
        run_all(stack, brokers, signal.SIGKILL)
        tidelog("topic create orders --partitions 1 --replication-factor 3")
        tidelog("topic move orders --to 1,2,3 --wait 60")
        tidelog("topic elect orders")
        tidelog.produce("orders", "before the loss")
        tidelog("group reset-offsets billing --topic orders --to latest --execute")
        create_on_one(first, "reopened", 2)
    second.data.rename(archive / "replaced")
    shutil.rmtree(third.data)
    for broker in brokers:
        broker.add_settings({"cluster.formation.enable": "false"})

    force_recover(first)
    shutil.copytree(first.data, archive / "ordered")
    with first.running(signal.SIGKILL):
        until("the recovery", lambda: force_recover(first)["state"] == "finished")
        report = force_recover(first)
        tidelog.produce("orders", "after the recovery")
    shutil.copytree(first.data, archive / "survivor")

    with ExitStack() as stack:
        run_all(stack, brokers, signal.SIGTERM)
    with ExitStack() as stack:
        with third.started(signal.SIGKILL):
            run_all(stack, [first, second], signal.SIGKILL)
            until("broker 3", third.is_ready)
            create_on_one(first, "lost", 3)
            tidelog.produce("orders", "after the rebuild")
        interrupt_rebuild(third)
    for id_, broker in enumerate(brokers, 1):
        broker.data.rename(archive / f"rebuilt-{id_}")
    return {"recovery.peer_ports": PEER_PORTS, "recovery.report": report}

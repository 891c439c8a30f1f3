"""Three killed brokers whose metadata logs differ: broker 1 has the most, and 3 the least.

From version 7 on, the cluster also has a queue that version 8 would shorten, and a topic that
it has recovered with a cut transaction.
"""

import shutil
import signal
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from .amqp import MANAGEMENT
from .broker import Broker, Settings, free_port
from .context import HOST, Context, until
from .v8.recovery import run_all
from .v8.tiering import store_settings, upload_cut_transaction

# The ports of each version, which a later build must use too.
PEER_PORTS = {1: [32_111, 32_112, 32_113], 7: [32_114, 32_115, 32_116]}
FIRST_WITH_MESSAGING = 7
JOBS = 10


def configure(
    binary: Path, room: Path, settings: Settings, ports: list[int]
) -> list[Broker]:
    peers = {id_: f"{HOST}:{port}" for id_, port in enumerate(ports, 1)}
    seeds = ",".join(f"{id_}@{peer}" for id_, peer in peers.items())
    return [
        Broker(
            binary,
            room / f"broker-{id_}",
            settings | {"seed.brokers": seeds, "broker.id": id_, "peer.listener": peer},
        )
        for id_, peer in peers.items()
    ]


def write_queue(context: Context) -> None:
    """Version 8 would skip the generous policy, because the queue is not a quorum queue."""
    for name, kind, length in [("all", "queues", 3), ("quorum", "quorum_queues", 100)]:
        policy = {"pattern": "^jobs$", "apply-to": kind, "priority": length}
        definition = {"definition": {"max-length": length}}
        context.http(MANAGEMENT, f"PUT /api/policies/%2F/{name}", policy | definition)
    context.http(MANAGEMENT, "PUT /api/queues/%2F/jobs", {"durable": True})
    context.tidelog("queue send jobs", *(f"job {n}" for n in range(JOBS)))


def diverge(brokers: list[Broker]) -> None:
    first, second, third = brokers
    with first.started(signal.SIGKILL):
        with second.started(signal.SIGKILL):
            with third.started(signal.SIGKILL):
                until("the brokers", lambda: all(it.is_ready() for it in brokers))
                first.tidelog.produce("orders", "journal")
            first.tidelog.produce("orders", "without 3")
            first.tidelog("topic create later --partitions 1 --replication-factor 3")
            first.tidelog.produce("later", "without 3")
        command = [
            str(first.binary),
            "topic",
            "create",
            "doubtful",
            "--replication-factor=1",
        ]
        with suppress(subprocess.TimeoutExpired):
            subprocess.run(
                [*command, "--bootstrap", first.bootstrap], timeout=1, check=False
            )


def write(
    version: int, binary: Path, archive: Path, settings: Settings
) -> dict[str, Any]:
    """Fills `archive`, and returns the manifest."""
    with tempfile.TemporaryDirectory(prefix="tidelog-released-") as name:
        room, management = Path(name), free_port()
        brokers = configure(binary, room, settings, PEER_PORTS[version])
        tidelog = brokers[0].tidelog
        if version >= FIRST_WITH_MESSAGING:
            store = store_settings(archive / "store")
            del store["remote.storage.takeover.wait.ms"]
            former = Broker(binary, room / "former", settings | store)
            with former.running(signal.SIGKILL):
                upload_cut_transaction(former, "recovered")
            for broker in brokers:
                broker.add_settings(store | {"default.replication.factor": 3})
            brokers[0].add_settings({MANAGEMENT: f"{HOST}:{management}"})
        with ExitStack() as stack:
            run_all(stack, brokers, signal.SIGTERM)
            tidelog("topic create orders --partitions 1 --replication-factor 3")
            tidelog.produce("orders", "checkpoint")
            if version >= FIRST_WITH_MESSAGING:
                write_queue(Context(tidelog, {MANAGEMENT: management}))
                tidelog("topic recover recovered --take-over")
        diverge(brokers)
        for broker in brokers:
            shutil.copytree(broker.data, archive / broker.room.name)
    return {
        "metadata_version": version,
        "settings": settings,
        "directories": {path.name: path.name for path in sorted(archive.iterdir())},
        "values": {"recovery.peer_ports": PEER_PORTS[version]},
    }

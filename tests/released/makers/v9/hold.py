"""Three brokers that are restored from snapshots, with a tiered topic and a webhook."""

import json
import shutil
import signal
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from ..broker import Broker
from ..context import CommandLine, Context, until
from ..receiver import Receiver
from ..v8.recovery import run_all
from ..v8.tiering import store_settings

DIRECTORIES = [f"{state}-{id_}" for state in ["ordered", "held"] for id_ in [1, 2, 3]]
DIRECTORIES.append("held-store")


def restore(broker: Broker) -> dict[str, Any]:
    """Stores the order in the directory of a stopped broker, and returns the plan."""
    printed = broker.command("cluster force-recover --restored --yes --json")
    return dict(json.loads(printed.splitlines()[-1]))


def finished_report(broker: Broker) -> dict[str, Any]:
    def report() -> dict[str, Any]:
        printed = broker.command("cluster force-recover --restored --dry-run --json")
        return dict(json.loads(printed.splitlines()[-1]))

    until("the recovery", lambda: report()["state"] == "finished")
    return report()


def upload(tidelog: CommandLine, value: str) -> None:
    def is_only_in_store() -> bool:
        (partition,) = tidelog.json("topic describe orders")[0]["partitions"]
        return bool(partition.get("local_start_offset") == partition["end_offset"])

    tidelog.produce("orders", value)
    until("the upload", is_only_in_store)


def write(brokers: list[Broker], room: Path, archive: Path) -> dict[str, Any]:
    """Returns the values for the manifest, and leaves the cluster held and stopped."""
    first, receiver = brokers[0], Receiver()
    tidelog, store = first.tidelog, store_settings(room / "store")
    for broker in brokers:
        broker.add_settings(store | {"webhook.targets": receiver.address})
    with ExitStack() as stack:
        run_all(stack, brokers, signal.SIGKILL)
        tiered = [
            "remote.storage.enable=true",
            "segment.ms=200",
            "local.retention.ms=0",
        ]
        tidelog(
            "topic create orders --partitions 1", *(f"--config={c}" for c in tiered)
        )
        upload(tidelog, "before the snapshots")
        tidelog("topic create invoices --partitions 1")
        webhook = {"name": "billing", "topic": "invoices", "url": receiver.url("/")}
        context = Context(tidelog, {"http.listener": first.http})
        context.http("http.listener", "POST /webhooks", webhook)
    for broker in brokers:
        shutil.copytree(broker.data, broker.room / "snapshot")
    with ExitStack() as stack:
        run_all(stack, brokers, signal.SIGKILL)
        upload(tidelog, "only in the original")

    for id_, broker in enumerate(brokers, 1):
        shutil.rmtree(broker.data)
        (broker.room / "snapshot").rename(broker.data)
        restore(broker)
        shutil.copytree(broker.data, archive / f"ordered-{id_}")
    # Broker 1 has the hold in a checkpoint, and the others have it in their journals.
    with ExitStack() as stack:
        for broker in brokers[1:]:
            stack.enter_context(broker.started(signal.SIGKILL))
        stack.enter_context(first.running(signal.SIGTERM))
        report = finished_report(first)
        tidelog.produce("orders", "while held")
        tidelog.produce("invoices", "waiting")
    for id_, broker in enumerate(brokers, 1):
        shutil.copytree(broker.data, archive / f"held-{id_}")
    shutil.copytree(room / "store", archive / "held-store")
    return {"hold.report": report}

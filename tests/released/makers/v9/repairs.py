"""The restored cluster after its release.

Broker 4 joins and is unregistered, broker 2 loses its journal and is cordoned, and broker 3 starts
on an older copy and is then dead.
"""

import shutil
import signal
from contextlib import ExitStack
from pathlib import Path

from ..broker import Broker
from ..context import CommandLine, expect, until
from ..v8.recovery import create_on_one, run_all
from ..v8.tiering import store_settings
from .hold import upload

DIRECTORIES = ["released-1", "released-2", "released-store", "older", "set-aside"]


def interrupt_set_aside(broker: Broker) -> None:
    """Kills a broker on an older copy as soon as it has stored its order."""
    order = broker.data / "set-aside.json"
    with broker.started(signal.SIGKILL):
        until("the stored order", order.exists, interval=0.001)
    expect(order.exists(), True)


def store_downtime(tidelog: CommandLine) -> None:
    tidelog("broker alter all --config broker.dead.timeout.ms=3000")
    until("a dead broker", lambda: '"dead"' in tidelog("cluster balance --json"))
    tidelog("broker alter all --delete-config broker.dead.timeout.ms")


def write(brokers: list[Broker], joining: Broker, room: Path, archive: Path) -> None:
    first, second, third = brokers
    tidelog = first.tidelog
    joining.add_settings(store_settings(room / "store"))
    with ExitStack() as stack:
        run_all(stack, brokers, signal.SIGKILL)
        tidelog("cluster release")
        upload(tidelog, "after the release")
        tidelog("cluster status --wait 60")
        create_on_one(first, "lost", 2)
        with joining.running(signal.SIGKILL):
            tidelog("broker unregister 4")
    shutil.copytree(third.data, archive / "older")
    shutil.rmtree(second.data / "journal")

    with second.started(signal.SIGKILL), first.started(signal.SIGTERM):
        with third.started(signal.SIGTERM):
            until("the rebuild", lambda: all(broker.is_ready() for broker in brokers))
            tidelog.produce("invoices", "after the copy")
        shutil.rmtree(third.data)
        shutil.copytree(archive / "older", third.data)
        interrupt_set_aside(third)
        store_downtime(tidelog)
        tidelog("broker alter 2 --config cordoned.log.dirs=*")
    first.data.rename(archive / "released-1")
    second.data.rename(archive / "released-2")
    third.data.rename(archive / "set-aside")
    (room / "store").rename(archive / "released-store")

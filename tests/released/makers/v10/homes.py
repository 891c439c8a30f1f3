"""Three brokers, of which the decommission of the third has displaced a replica."""

import shutil
import signal
from contextlib import ExitStack
from pathlib import Path

from ..broker import Broker
from ..context import until
from ..v8.recovery import run_all

DIRECTORIES = ["drained-1", "drained-2", "drained-3"]


def write(brokers: list[Broker], archive: Path) -> None:
    tidelog = brokers[0].tidelog
    with ExitStack() as stack:
        run_all(stack, brokers, signal.SIGKILL)
        tidelog("topic create displaced --partitions 1 --replication-factor 1")
        tidelog("topic move displaced --to 3 --wait 60")
        tidelog.produce("displaced", "kept")
        tidelog("broker decommission 3")
        until("the home", lambda: "displaced" in tidelog("cluster balance"))
    for broker, name in zip(brokers, DIRECTORIES, strict=True):
        shutil.copytree(broker.data, archive / name)

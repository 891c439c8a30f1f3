"""Runs seeds side by side, and then those that need a dead broker."""

import contextlib
import logging
import random
import shutil
import tempfile
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ..framework.servers import Servers, wait_until
from .browser import Browser
from .changes import CHANGES, carry_out, delete_offsets
from .cluster import TIMEOUT, Cluster
from .explanations import EXPLANATIONS
from .laws import Violation
from .world import World

CASES = (*CHANGES, delete_offsets, *EXPLANATIONS)
# Each seed has a dozen partitions, and a cluster with more of them makes the test slow.
SEEDS_PER_CLUSTER = 2 * len(CASES)


class Seed:
    def __init__(self, cluster: Cluster, number: int) -> None:
        self.world = World(cluster, number, random.Random(number))
        self.case = CASES[number % len(CASES)]
        self.mode = self.world.choice.choice(("admin", "admin", "restricted", "down"))
        self.name = f"seed {number} ({self.case.__name__}, {self.mode})"
        self.log: list[str] = []
        self.has_failed = False

    def attempt(self, step: Callable[[], None]) -> None:
        try:
            if not self.has_failed:
                step()
        except Exception as error:  # noqa: BLE001
            self.has_failed = True
            file = self.world.cluster.servers.directory / f"{self.world.prefix}.log"
            file.write_text("\n".join([*self.log, traceback.format_exc()]))
            kind = "FAILED" if isinstance(error, Violation) else "FAILED to run"
            print(f"{kind} {self.name}: {error!s:.300}\n       see {file}", flush=True)

    def check(self) -> None:
        world, case = self.world, self.case
        change = case(world) if case in CHANGES else None  # type: ignore[call-arg]
        if self.mode == "restricted":
            needed = (
                [change.name, str(change.query.get("target", world.log))]
                if change
                else [world.billing]
            )
            world.restrict(needed)
            world.cluster.settle()
        browser = Browser(world.cluster.listeners[1]["http"], world.user)
        if change and self.mode == "down":
            # A new topic cannot have three replicas now.
            change.recreation = None
        if change:
            carry_out(world, change, browser, self.log)
        else:
            case(world, browser, self.log)  # type: ignore[call-arg]
        print(f"ok     {self.name}", flush=True)


def kill_a_broker(cluster: Cluster) -> None:
    def has_other_leaders() -> bool:
        topics = cluster.kafka.list_topics(timeout=TIMEOUT).topics.values()
        return all(
            it.leader in (1, 2) for topic in topics for it in topic.partitions.values()
        )

    cluster.kill(3)
    wait_until("the elections", has_other_leaders, interval=0.2)


def run_cluster(binary: Path, numbers: list[int], jobs: int) -> int:
    """Returns the number of failures."""
    directory = Path(tempfile.mkdtemp(prefix="tidelog-plans-"))
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(jobs) as pool:
        cluster = Cluster(Servers(binary, 3, directory, directory, stack), ["mqtt"])
        seeds = [Seed(cluster, number) for number in numbers]
        list(pool.map(lambda it: it.attempt(it.world.build), seeds))
        list(
            pool.map(
                lambda it: it.attempt(it.check),
                [it for it in seeds if it.mode != "down"],
            )
        )
        if later := [it for it in seeds if it.mode == "down"]:
            kill_a_broker(cluster)
            list(pool.map(lambda it: it.attempt(it.check), later))
    failures = sum(it.has_failed for it in seeds)
    for data in "123" if failures else ("",):
        shutil.rmtree(directory / data)
    return failures


def main(binary: Path, seeds: list[int], jobs: int) -> int:
    logging.disable()
    starts = range(0, len(seeds), SEEDS_PER_CLUSTER)
    failed = sum(
        run_cluster(binary, seeds[at : at + SEEDS_PER_CLUSTER], jobs) for at in starts
    )
    print(f"{len(seeds) - failed} passed, {failed} failed")
    return int(failed > 0)

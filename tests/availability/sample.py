"""One sample: starts the clients, injects a fault, and observes them until they have resumed."""

import math
import sys
import time
from collections import defaultdict
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import faults
import protocol
from brokers import FAULTY, Cluster
from clients import Client, Driver

sys.path.append(str(Path(__file__).resolve().parents[1]))
from launcher.waiting import until

SETUP_SECONDS = 300
NEW_CLIENTS_AFTER_SECONDS = 6
# A client that has made progress on all partitions within this time counts as working.
RECENT_SECONDS = 3
# A client without progress in this time before the end has not resumed.
STUCK_SECONDS = 10
OBSERVED_SECONDS_MIN = 12
PAIR_SECONDS_MIN = 25
PAIR_PRODUCERS = 12
PAIR_PRODUCER_SECONDS_MAX = 15
# These let a broker that is wrongly taken for dead lose its replicas within the observation.
PAIR_SETTINGS = {"broker.dead.timeout.ms": "10000", "balance.interval.ms": "1000"}

# By client and measure. An infinite time did not end within the observation.
Figures = dict[tuple[str, str], float]


@dataclass
class Workload:
    drivers: dict[str, list[str]]
    roles: list[str]
    seconds_max: int


wait_until = partial(until, seconds=SETUP_SECONDS, interval=0.25, tolerate=(OSError,))


class Sample:
    def __init__(
        self, cluster: Cluster, workload: Workload, fault: str, topic: str
    ) -> None:
        self.cluster, self.workload, self.fault, self.topic = (
            cluster,
            workload,
            fault,
            topic,
        )
        self.size = len(cluster.ids)
        self.healthy = [broker for broker in cluster.ids if broker != FAULTY]
        self.drivers: dict[str, Driver] = {}
        self.clients: defaultdict[tuple[str, str], list[Client]] = defaultdict(list)
        self.names = 0

    def run(self) -> Figures:
        self._create_topic()
        with ExitStack() as stack:
            for library, command in self.workload.drivers.items():
                log = self.cluster.logs / f"{self.topic}-{library}.log"
                self.drivers[library] = Driver(
                    stack, [*command, self.cluster.bootstrap, self.topic], log
                )
            running, new = self._plan(is_new=False), self._plan(is_new=True)
            self._start(running, "running")
            wait_until("the clients", lambda: self._all_work() and self._is_settled())
            before = protocol.metadata(self.healthy[-1])
            faults.inject(stack, self.cluster, self.fault)
            figures = self._observe(new)
            if self.fault == "pair":
                figures["brokers", "moved replicas"] = self._moved_replicas(before)
            return figures

    def _create_topic(self) -> None:
        """Broker N leads partition N - 1."""
        assignment = [
            (self.cluster.ids * 2)[first : first + 3] for first in range(self.size)
        ]
        wait_until(
            "the topic", lambda: protocol.create_topic(FAULTY, self.topic, assignment)
        )
        kinds = {role == "transaction" for role in self.workload.roles}
        wait_until(
            "the coordinators",
            lambda: all(
                protocol.coordinator(FAULTY, "any", kind) > 0 for kind in kinds
            ),
        )
        wait_until("the leaders", self._is_settled)

    def _is_settled(self) -> bool:
        partitions = protocol.metadata(self.healthy[-1]).partitions
        led = {topic for (topic, _), one in partitions.items() if one.leader == FAULTY}
        return (
            (self.topic, 0) in partitions
            and partitions[self.topic, 0].leader == FAULTY
            and all(
                topic in led and len(one.in_sync) == len(one.replicas)
                for (topic, _), one in partitions.items()
            )
        )

    def _name(self, role: str, is_at_faulty: bool) -> str:
        """A new name, whose coordinator is or is not the faulty broker."""
        for _ in range(1000):
            self.names += 1
            name = f"{self.topic}-{self.names}"
            if role == "write":
                return name
            found = protocol.coordinator(FAULTY, name, role == "transaction")
            if (found == FAULTY) == is_at_faulty:
                return name
        raise TimeoutError("the coordinators are not spread over the brokers")

    def _plan(self, is_new: bool) -> list[tuple[str, str, str, int]]:
        """Two clients of each library and role. The first needs only the faulty broker, if its role permits."""
        plan = []
        for library in self.drivers:
            for role in self.workload.roles:
                if (library, role) == ("tidelog", "transaction"):
                    continue
                at_faulty = [True, False]
                if is_new and (self.fault, role) == ("pair", "write"):
                    at_faulty = [False] * PAIR_PRODUCERS
                for is_at_faulty in at_faulty:
                    partitions = 1 if is_at_faulty and role != "group" else self.size
                    plan.append(
                        (library, role, self._name(role, is_at_faulty), partitions)
                    )
        return plan

    def _start(self, plan: list[tuple[str, str, str, int]], age: str) -> None:
        for library, role, name, partitions in plan:
            self.clients[library, f"{age} {role}s"].append(
                Client(self.drivers[library], role, name, partitions)
            )

    def _all_work(self) -> bool:
        since = time.monotonic() - RECENT_SECONDS
        return all(
            one.has_progressed(since)
            for clients in self.clients.values()
            for one in clients
        )

    def _has_new_leader(self) -> bool:
        with suppress(OSError):
            views = (protocol.metadata(broker) for broker in self.healthy)
            return all(
                view.partitions[self.topic, 0].leader in self.healthy for view in views
            )
        return False

    def _observe(self, new: list[tuple[str, str, str, int]]) -> Figures:
        start, new_leader = time.monotonic(), math.inf
        seconds_min = PAIR_SECONDS_MIN if self.fault == "pair" else OBSERVED_SECONDS_MIN
        while (elapsed := time.monotonic() - start) < self.workload.seconds_max:
            if new and elapsed >= NEW_CLIENTS_AFTER_SECONDS:
                self._start(new, "new")
                new = []
            if new_leader == math.inf and self._has_new_leader():
                new_leader = time.monotonic() - start
            if elapsed >= seconds_min and self._all_work():
                break
            time.sleep(0.25)
        end = start + elapsed
        figures = {("brokers", "new leader"): new_leader}
        for (library, measure), clients in self.clients.items():
            stalls = [
                one.longest_stall(start, end)
                if one.has_progressed(end - STUCK_SECONDS)
                else math.inf
                for one in clients
            ]
            figures[library, measure] = max(stalls)
            if (self.fault, measure) == ("pair", "new writes"):
                failed = sum(stall > PAIR_PRODUCER_SECONDS_MAX for stall in stalls)
                figures[library, f"failed of {PAIR_PRODUCERS} new producers"] = failed
        return figures

    def _moved_replicas(self, before: protocol.Metadata) -> int:
        return len(
            {
                (key, replica)
                for broker in self.cluster.ids
                for key, partition in protocol.metadata(broker).partitions.items()
                for replica in partition.replicas
                if replica not in before.partitions.get(key, partition).replicas
            }
        )

"""Groups of three libraries resume after a forced recovery. `recovery.sh` sets the environment.

The partition of `behind` loses the second half of its records, and that of `gone` loses all its replicas. No group may
skip a record that is written afterwards, whether it starts before these records (`early`) or after them (`late`). The
`running` groups read `behind` throughout.
"""

import itertools
import json
import shutil
import signal
import subprocess
import sys
import threading
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from typing import Self

from clusters import BUILT, JAVA_CLIENT, WORK, Tidelog, bootstrap, port, until
from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition

LIBRARIES = {
    "librdkafka": [sys.executable, str(Path(__file__).with_name("resume.py"))],
    "java": [*JAVA_CLIENT, "tidelog.interop.Resume"],
    "franz-go": [f"{BUILT}/go-resume"],
}
TOPICS = ["behind", "gone"]
# More than were lost, so that the log passes the old offsets.
NEW = [f"new-{number}" for number in range(150)]
# The error of a running consumer without a reset policy.
TRUNCATION_ERRORS = {
    "librdkafka": "_AUTO_OFFSET_RESET",
    "java": "LogTruncationException",
}


class FiveBrokers(Tidelog):
    def __init__(self) -> None:
        super().__init__(settings={"balance.enable": "false"}, brokers=5)
        self.bootstrap = self.config["bootstrap.servers"] = bootstrap(self.site, 2)
        # Five brokers need more ports than a site has between its kinds.
        for n, ports in self.ports.items():
            peer, http = port(self.site + 1, n), port(self.site + 2, n)
            self.ports[n] = ports._replace(peer=peer, http=http)

    def write(self, topic: str, values: list[str]) -> None:
        self.kcat("-P", "-t", topic, input="".join(f"{value}\n" for value in values))

    def commit(self, group: str, topics: list[str], offset: int) -> None:
        offsets = [TopicPartition(topic, 0, offset) for topic in topics]
        request = [ConsumerGroupTopicPartitions(group, offsets)]
        self.admin.alter_consumer_group_offsets(request)[group].result()

    def committed(self, group: str) -> dict[str, int]:
        request = [ConsumerGroupTopicPartitions(group)]
        found = self.admin.list_consumer_group_offsets(request)[group].result()
        return {
            partition.topic: partition.offset for partition in found.topic_partitions
        }


def groups_of(*moments: str) -> list[str]:
    policies = ["earliest", "latest", "none"]
    matrix = itertools.product(LIBRARIES, ["classic", "consumer"], policies, moments)
    return [".".join(parts) for parts in matrix]


class Members:
    """One process for each library, and what their members have printed."""

    def __init__(
        self, cluster: FiveBrokers, topics: list[str], groups: list[str]
    ) -> None:
        self.topics, self.groups = topics, groups
        self.lines: dict[str, list[str]] = defaultdict(list)
        self.processes = []
        for library, command in LIBRARIES.items():
            own = [group for group in groups if group.startswith(library)]
            with open(WORK / f"{library}.log", "ab") as log:
                process = subprocess.Popen(
                    [*command, cluster.bootstrap, ",".join(topics), *own],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=log,
                    text=True,
                )
            self.processes.append(process)
            threading.Thread(target=self.collect, args=[process], daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.stdin.close()
        for process in self.processes:
            try:
                process.wait(60)
            finally:
                process.kill()

    def collect(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout:
            group, _, rest = line.strip().partition(" ")
            self.lines[group].append(rest)

    def values(self, group: str, prefix: str) -> list[str]:
        lines = self.lines[group]
        return [line.removeprefix(prefix) for line in lines if line.startswith(prefix)]

    def wait_for(self, *lines: str) -> None:
        """Waits until every member has printed all `lines`, or has stopped."""

        def is_waiting(group: str) -> bool:
            return not set(lines) <= set(self.lines[group]) and not self.values(
                group, "error "
            )

        until(
            f"all members print {lines}",
            lambda: list(filter(is_waiting, self.groups)),
            [],
        )

    def wait_for_new_records(self) -> None:
        self.wait_for(*(f"record {topic} {NEW[-1]}" for topic in self.topics))


def old(first: int, end: int) -> list[str]:
    return [f"old-{number}" for number in range(first, end)]


def prepare(cluster: FiveBrokers) -> None:
    """Leaves broker 3, which is down, with half of `behind`, and every group at offset 0."""
    for topic, brokers in [("behind", "4,5,3"), ("gone", "4,5")]:
        count = len(brokers.split(","))
        cluster.run(f"topic create {topic} --partitions 1 --replication-factor {count}")
        cluster.run(f"topic move {topic} --to {brokers} --wait 60")
    for group in groups_of("early", "late"):
        cluster.commit(group, TOPICS, 0)
    for group in groups_of("running"):
        cluster.commit(group, ["behind"], 0)
    cluster.run("topic move __consumer_offsets --to 1,2,3 --wait 60")
    cluster.write("behind", old(0, 100))
    cluster.write("gone", old(0, 50))
    segments = cluster.directory / "3/partitions/behind-0"
    until(
        "broker 3 has the records",
        lambda: any(b"old-99" in path.read_bytes() for path in segments.glob("*.log")),
    )
    cluster.kill(3, signal=signal.SIGTERM)
    cluster.write("behind", old(100, 200))


def recover(cluster: FiveBrokers) -> None:
    cluster.write("gone", old(50, 100))
    cluster.commit("ahead", ["gone"], 100)
    cluster.kill(4, 5)
    cluster.start(3)
    command = "cluster force-recover --lost 4,5 --json --yes"

    def bounds() -> dict[str, tuple[int, int]]:
        report = json.loads(cluster.run(command).splitlines()[-1])
        return {
            p["topic"]: (p["start_offset"], p["end_offset"])
            for p in report["partitions"]
        }

    until("the recovery", bounds, {"behind": (0, 100), "gone": (100, 100)})


def problem_of(members: Members, group: str, protocol_in_use: str) -> str | None:
    library, protocol, policy, when = group.split(".")
    errors = members.values(group, "error ")
    expected = dict.fromkeys(members.topics, NEW)
    expected_errors = []
    if when == "running":
        expected["behind"] = old(0, 200) + NEW
        if policy == "none" and library in TRUNCATION_ERRORS:
            expected["behind"], expected_errors = (
                old(0, 200),
                [TRUNCATION_ERRORS[library]],
            )
    if errors != expected_errors:
        return f"the errors are {errors}"
    if protocol_in_use != protocol:
        return f"the protocol is {protocol_in_use}"
    is_notified = when == "running" and library == "franz-go"
    if bool(members.values(group, "notice ")) != is_notified:
        return f"the notices are {members.values(group, 'notice ')}"
    for topic, values in expected.items():
        read = members.values(group, f"record {topic} ")
        if read != values:
            return (
                f"read {len(read)} records of {topic}, from {read[:1]} to {read[-1:]}"
            )
    return None


def main() -> bool:
    with FiveBrokers() as cluster, ExitStack() as stack:
        prepare(cluster)
        running = stack.enter_context(
            Members(cluster, ["behind"], groups_of("running"))
        )
        with Members(cluster, TOPICS, groups_of("early", "late")) as before:
            for members, ends in [
                (before, {"behind": 200, "gone": 50}),
                (running, {"behind": 200}),
            ]:
                for group in members.groups:
                    until(
                        f"{group} commits", lambda g=group: cluster.committed(g), ends
                    )
        recover(cluster)
        early = stack.enter_context(Members(cluster, TOPICS, groups_of("early")))
        early.wait_for("positioned")
        for topic in TOPICS:
            cluster.write(topic, NEW)
        late = stack.enter_context(Members(cluster, TOPICS, groups_of("late")))
        for members in [early, late, running]:
            members.wait_for_new_records()
        listed = cluster.admin.list_consumer_groups(request_timeout=5).result().valid
        protocols = {group.group_id: group.type.name.lower() for group in listed}
        has_passed = True
        for members in [early, late, running]:
            for group in members.groups:
                problem = problem_of(members, group, protocols[group])
                has_passed &= problem is None
                print(
                    f"FAIL {group}: {problem}"
                    if problem
                    else f"pass {group} after a recovery"
                )
        return has_passed


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    shutil.rmtree(WORK, ignore_errors=True)
    WORK.mkdir(parents=True)
    sys.exit(not main())

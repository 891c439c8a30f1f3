"""Consumer groups and Kafka Streams continue on Tidelog where they stopped on Kafka."""

import contextlib
import subprocess
import sys

from clusters import (
    BUILT,
    JAVA_CLIENT,
    REPO,
    TIMEOUT,
    WORK,
    Kafka,
    Tidelog,
    execute,
    until,
)
from records import committed, fetch, read, write
from report import check, expect

MEMBERS = {
    "java": [*JAVA_CLIENT, "tidelog.interop.Member"],
    "java-kip-848": [*JAVA_CLIENT, "-Dnext=true", "tidelog.interop.Member"],
    "librdkafka": [
        sys.executable,
        REPO / "tests/interop/python/member.py",
        "confluent",
    ],
    "franz-go": [BUILT / "go-member", "franz-go"],
}


@contextlib.contextmanager
def running(*command):
    """Yields a function that returns the words of each line printed so far."""
    path = WORK / "application.out"
    with open(path, "w") as out, subprocess.Popen(command, stdout=out) as process:
        try:
            yield lambda: [line.split() for line in path.read_text().split("\n")[:-1]]
            process.terminate()
            process.wait(TIMEOUT)
        finally:
            process.kill()


def consume(cluster, group):
    """Runs a member up to the end of `orders`. Returns the partitions and offsets that it read."""
    ends = {p: end for p, (_, end, _) in fetch(cluster, "orders").items()}
    with running(*MEMBERS[group], cluster.bootstrap, group, "orders") as lines:
        until(
            f"the commits of {group}",
            lambda: {int(w[2]): int(w[3]) for w in lines() if w[0] == "C"},
            ends,
        )
    reads = [words[2:] for words in lines() if words[0] == "R"]
    return [
        f"{p} {offset}"
        for p, first, end in reads
        for offset in range(int(first), int(end))
    ]


def count(cluster, total, state="state"):
    """Runs Kafka Streams until it has counted `total` records. Returns the number that it restored."""
    with running(
        *JAVA_CLIENT, "tidelog.interop.StreamsOnDisk", cluster.bootstrap, WORK / state
    ) as lines:
        until("the counts", lambda: len(read(cluster, "counts")) >= total)
    assert read(cluster, "counts", "%k %s") == sorted(
        f"{n % 97} {n // 97 + 1}" for n in range(total)
    )
    return sum(int(words[1]) for words in lines() if words[0] == "restored")


def take(cluster, total):
    taken = []

    def take_more():
        taken.extend(
            cluster.run(
                f"queue take workers --topic jobs -n {total - len(taken)}"
            ).split()
        )
        return len(taken)

    until("the jobs", take_more, total)
    return list(map(int, taken))


def start_offset(kafka):
    """As Kafka's own tool reports it. It can be below records that were acknowledged."""
    tool = "org.apache.kafka.tools.consumer.group.ShareGroupCommand"
    text = execute(
        *JAVA_CLIENT,
        tool,
        f"--bootstrap-server={kafka.bootstrap}",
        "--describe",
        "--group=workers",
    )
    return int(text.split()[-2])


def run():
    with Kafka() as old, Tidelog() as new:
        for topic in ["orders", "counts"]:
            old.run(f"topic create {topic} -p 3")
        new.run("link create move --source old --topics .* --groups .*")
        write(old, "orders", range(3000))
        seen = {group: consume(old, group) for group in MEMBERS}
        with check("committed offsets follow with their epochs and metadata"):
            for group in MEMBERS:
                until(
                    group,
                    lambda group=group: committed(new, group),
                    committed(old, group),
                )
        old.run("topic create jobs -p 1")
        old.run("group alter workers --config share.auto.offset.reset=earliest")
        write(old, "jobs", range(10))
        expect(take(old, 10), list(range(10)))
        write(old, "jobs", range(10, 20))
        count(old, 3000)
        until(
            "the changelog is mirrored",
            lambda: len(new.leaders("counter-totals-changelog")),
            3,
        )
        new.kill(new.leaders("orders")[0])
        write(old, "orders", range(3000, 4000))
        new.run("link promote move")
        start = start_offset(old)
        old.kill(1)
        write(new, "orders", range(4000, 5000))
        with check("a share group resumes at its start offset"):
            assert 0 < start <= 10, start
            expect(take(new, 20 - start), list(range(start, 20)))
        for group in MEMBERS:
            with check(f"{group} resumes at exactly its offsets"):
                assert sorted(seen[group] + consume(new, group)) == read(
                    new, "orders", "%p %o"
                )
        with check(
            "Kafka Streams keeps its state directory: nothing restored, each count once"
        ):
            expect(count(new, 5000), 0)
        with check(
            "Kafka Streams without that directory restores from the mirrored changelog"
        ):
            write(new, "orders", range(5000, 6000))
            assert count(new, 6000, "empty") > 0

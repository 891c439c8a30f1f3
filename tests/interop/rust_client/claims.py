"""For each example that claims a guarantee: its input, and the check of that claim.

Inputs are written with librdkafka and results are read with kcat, so no check relies on the client under test.
"""

from collections import Counter, defaultdict
from typing import ClassVar

from clusters import WORK, Kafka
from records import read
from report import expect


def expect_none(what, items):
    assert not items, f"{len(items)} {what}, such as {sorted(items)[:5]}"


class Claim:
    """`missing` lists the results that have yet to appear, and `check` finds wrong ones."""

    program: ClassVar[str]
    text: ClassVar[str]
    topics: ClassVar[list[str]] = []
    # A group that removes a paused instance.
    group: ClassVar[str | None] = None
    # Whether one instance may print nothing while the other does.
    may_idle: ClassVar[bool] = False

    def __init__(self, cluster):
        self.cluster = cluster

    def arguments(self, instance):
        return []

    def printed(self):
        """The complete lines of each process that has run."""
        paths = WORK.glob(f"{self.program}-*.out")
        return [path.read_text().split("\n")[:-1] for path in paths]

    def lines(self):
        return [line for lines in self.printed() for line in lines]

    def copies(self, stored: int) -> int:
        """How often an input that is stored `stored` times must be processed.

        After a failover of Kafka, librdkafka can write a batch again under a new producer epoch.
        """
        return max(stored, 1) if isinstance(self.cluster, Kafka) else 1

    def check(self, count):
        pass


class ExactlyOnce(Claim):
    program, text = "exactly_once", "each number is doubled exactly once"
    topics: ClassVar = ["numbers", "doubles"]
    group = "numbers-doublers"

    def arguments(self, instance):
        return [instance]

    def feed(self, producer, number):
        producer.produce("numbers", str(number), partition=number % 4)

    def doubles(self):
        return Counter(map(int, read(self.cluster, "doubles", "%s")))

    def expected(self, count: int) -> Counter[int]:
        stored = Counter(map(int, read(self.cluster, "numbers", "%s")))
        return Counter({2 * n: self.copies(stored[n]) for n in range(count)})

    def missing(self, count):
        return set(self.expected(count) - self.doubles())

    def check(self, count):
        expect_none("duplicates", self.doubles() - self.expected(count))


class AtLeastOnce(Claim):
    program, text = "group", "each number is printed at least once"
    group = "numbers-readers"

    def feed(self, producer, number):
        """The program shares the input of `exactly_once`."""

    def missing(self, count):
        return set(range(count)) - set(map(int, self.lines()))

    def check(self, count):
        expect_none("unknown numbers", set(map(int, self.lines())) - set(range(count)))


class Outbox(Claim):
    program, text = (
        "outbox",
        "each event is seen once, and in the order of its aggregate",
    )
    topics: ClassVar = ["orders-outbox"]

    def arguments(self, instance):
        return [WORK]

    def feed(self, producer, number):
        with open(WORK / "events", "a") as events:
            events.write(f"order-{number % 7} {number}\n")

    def missing(self, count):
        seen = {int(line.split()[1]) for line in self.lines()}
        return set(range(count)) - seen

    def check(self, count):
        # Each process reads the topic from its start.
        for lines in self.printed():
            for aggregate in range(7):
                prefix = f"order-{aggregate} "
                seen = [int(e.split()[1]) for e in lines if e.startswith(prefix)]
                expect(seen, list(range(aggregate, count, 7))[: len(seen)])


class DeadLetters(Claim):
    program, text = "retry_dlq", "each task is handled or becomes a dead letter"
    topics: ClassVar = ["tasks", "tasks.retry.1", "tasks.dlq"]
    group = "tasks-handlers"
    # An instance that has only the retry topic may dead-letter all its tasks.
    may_idle = True
    # Tasks succeed at once, in place, through the retry topic, or never.
    FAILURES = (0, 0, 0, 0, 1, 3, 1000)

    def task(self, number):
        return f"{number} {self.FAILURES[number % len(self.FAILURES)]}"

    def feed(self, producer, number):
        producer.produce("tasks", self.task(number), partition=number % 4)

    def missing(self, count):
        finished = {*self.lines(), *read(self.cluster, "tasks.dlq", "%s")}
        return set(map(self.task, range(count))) - finished

    def check(self, count):
        origins = dict(
            line.split("|") for line in read(self.cluster, "tasks", "%p %o|%s")
        )
        dead_letters = read(self.cluster, "tasks.dlq", "%s|%h")
        assert dead_letters, "there is no dead letter"
        for line in dead_letters:
            task, headers = line.split("|")
            headers = dict(header.split("=") for header in headers.split(","))
            origin = f"{headers['dlq.partition']} {headers['dlq.offset']}"
            expect((headers["dlq.topic"], origins[origin]), ("tasks", task))
            assert headers["dlq.reason"].endswith("failed"), line
            assert int(task.split()[1]) >= 3, f"{task} has not failed three times"


class Saga(Claim):
    program, text = "saga", "each order goes through its steps exactly once"
    topics: ClassVar = ["orders-saga"]
    group = "orders-saga-payment"
    # Each order causes several transactions.
    EVERY = 5

    def arguments(self, instance):
        return [instance]

    def order(self, number):
        return f"{'rare' if number % 3 == 0 else 'plain'}-{number}"

    def feed(self, producer, number):
        if number % self.EVERY == 0:
            # Java's partitioner, like the client's, keeps an order's events in one partition.
            producer.produce("orders-saga", "ordered", self.order(number))

    def steps(self, count):
        found = defaultdict(list)
        lines = (line.split() for line in read(self.cluster, "orders-saga", "%o %k %s"))
        for _, order, event in sorted(lines, key=lambda line: int(line[0])):
            found[order].append(event)
        for order in map(self.order, range(0, count, self.EVERY)):
            last = ["out-of-stock", "refunded"] if "rare" in order else ["reserved"]
            # The events of an order's copies interleave.
            sagas = [[] for _ in range(self.copies(found[order].count("ordered")))]
            for event in found[order]:
                next((s for s in sagas if event not in s), sagas[-1]).append(event)
            for saga in sagas:
                yield order, saga, ["ordered", "paid", *last]

    def missing(self, count):
        return {
            order for order, found, steps in self.steps(count) if steps[-1] not in found
        }

    def check(self, count):
        wrong = [
            (order, found)
            for order, found, steps in self.steps(count)
            if found != steps
        ]
        expect_none("orders with other steps", wrong)


class Queue(Claim):
    program, text = "queue", "each job succeeds or is rejected"
    topics: ClassVar = ["images"]
    KINDS = ("small", "small", "large", "text")

    def image(self, number):
        return f"{self.KINDS[number % 4]}-{number}"

    def feed(self, producer, number):
        producer.produce("images", self.image(number), partition=number // 4 % 4)

    def missing(self, count):
        verdicts = {
            f"{image} {'Reject' if 'text' in image else 'Done'}"
            for image in map(self.image, range(count))
        }
        return verdicts - set(self.lines())


CLAIMS = [ExactlyOnce, AtLeastOnce, Outbox, DeadLetters, Saga, Queue]

"""The state of the coordinators, and the connections of Kafka's clients."""

import hashlib
from struct import pack

from .kafka import NO_TAGS, TIMEOUT, Api, Kafka, compact, compact_array
from .kind import Kind, ListedKind, Operation
from .metadata import ALL, AUTHORIZER, TOPIC, allow
from .wire import call_http, chunks, expect, retry, string

HOUR_MS = 3_600_000


def random_name(number: int) -> str:
    return hashlib.sha256(str(number).encode()).hexdigest()[:32]


class Groups(ListedKind):
    name, usual_size = "groups", 5000
    OFFSETS = 20

    def prepare(self) -> None:
        self.kafka.create_ready_topic("read", self.OFFSETS)

    def add(self, numbers: range) -> None:
        self.kafka.commit(map(random_name, numbers), "read", self.OFFSETS)

    def list_all(self) -> None:
        self.kafka.call(Api.LIST_GROUPS, b"").ok().at_least(self.size)

    def operations(self) -> list[Operation]:
        return [
            *super().operations(),
            Operation(
                "create and delete a topic",
                lambda: self.kafka.create_and_delete_topic(f"t{self.unused()}"),
            ),
        ]


class TransactionalIds(ListedKind):
    name, usual_size = "transactional-ids", 2000

    def prepare(self) -> None:
        retry(lambda: self.kafka.find_coordinator(of_transactions=True))
        retry(self.list_all)

    def add(self, numbers: range) -> None:
        bodies = (string(random_name(n)) + TIMEOUT for n in numbers)
        for response in self.kafka.pipeline(Api.INIT_PRODUCER_ID, bodies):
            response.skip(4).ok()

    def list_all(self) -> None:
        response = self.kafka.call(
            Api.LIST_TRANSACTIONS, 2 * compact_array([]) + NO_TAGS
        )
        response.skip(4).ok().skip(1).at_least(self.size)


class Member:
    """A member with `group.protocol=consumer`, which subscribes to a pattern."""

    def __init__(self, group: str, number: int) -> None:
        self.names = compact(group) + compact(random_name(number))
        self.epoch = 0
        self.has_partitions = False

    def send(self, kafka: Kafka) -> None:
        null, empty = b"\0", compact_array([])
        if self.epoch == 0:
            subscription = pack(">i", HOUR_MS) + empty + compact("t.*") + null + empty
        else:
            subscription = pack(">i", -1) + 4 * null
        kafka.send(
            Api.CONSUMER_HEARTBEAT,
            self.names + pack(">i", self.epoch) + 2 * null + subscription + NO_TAGS,
        )

    def receive(self, kafka: Kafka) -> None:
        response = kafka.receive(Api.CONSUMER_HEARTBEAT).skip(4).ok().text().text()
        self.epoch = response.integer(4)
        self.has_partitions |= (
            response.skip(4).integer(1) == 1 and response.length() > 0
        )

    def heartbeat(self, kafka: Kafka) -> None:
        self.send(kafka)
        self.receive(kafka)


class Members(Kind):
    name, usual_size = "members", 20
    TOPICS = 500

    def settings(self) -> dict[str, object]:
        return AUTHORIZER | {
            # The unrelated client's group must have the same coordinator.
            "offsets.topic.num.partitions": 1,
            "group.consumer.session.timeout.ms": HOUR_MS,
            "group.consumer.max.session.timeout.ms": HOUR_MS,
        }

    def prepare(self) -> None:
        self.kafka.create_topics(f"t{n}" for n in range(self.TOPICS))
        allow(self.kafka, [(TOPIC, "*", "ANONYMOUS", ALL)])

    def join(self, group: str, numbers: range) -> list[Member]:
        """The members join together, each on its own connection."""
        members = {Member(group, n): Kafka(self.broker.port) for n in numbers}

        def heartbeats() -> None:
            for member, kafka in members.items():
                member.send(kafka)
            for member, kafka in members.items():
                member.receive(kafka)
            # The first members of a group never release their partitions to later ones.
            expect(
                numbers.start > 0 or any(m.has_partitions for m in members),
                "no assignment",
            )

        retry(heartbeats)
        return list(members)

    def add(self, numbers: range) -> None:
        self.newest = self.join("grown", numbers)[-1]

    def join_and_leave(self) -> None:
        member = Member("grown", self.unused())
        member.heartbeat(self.kafka)
        member.epoch = -1
        member.heartbeat(self.kafka)

    def operations(self) -> list[Operation]:
        return [
            Operation("heartbeat", lambda: self.newest.heartbeat(self.kafka)),
            Operation("one joins and leaves", self.join_and_leave),
            Operation(
                "all join",
                lambda: self.join(f"g{self.unused()}", range(self.size)),
                is_on_all=True,
                has_wait_limit=True,
            ),
        ]


class Connections(Kind):
    name, usual_size = "connections", 500
    survives_restart = False

    def connect(self) -> None:
        self.open: list[Kafka] = []

    def add(self, numbers: range) -> None:
        for chunk in chunks(numbers, 100):
            opened = [Kafka(self.broker.port) for _ in chunk]
            for kafka in opened:
                kafka.send(Api.API_VERSIONS, b"")
            for kafka in opened:
                kafka.receive(Api.API_VERSIONS).ok()
            self.open += opened

    def operations(self) -> list[Operation]:
        return [
            *super().operations(),
            Operation(
                "read the metrics",
                lambda: call_http(self.broker.http_port, "GET", "/metrics"),
                is_on_all=True,
            ),
        ]


KINDS: list[type[Kind]] = [Groups, TransactionalIds, Members, Connections]

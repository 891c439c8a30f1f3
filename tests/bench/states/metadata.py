"""The metadata that Kafka's protocol changes."""

import subprocess
from collections.abc import Iterable
from struct import pack

from .broker import PORTS, Broker
from .kafka import (
    NO_TAGS,
    NULL,
    TIMEOUT,
    Api,
    Kafka,
    array,
    batch,
    compact,
    compact_array,
    sized,
)
from .kind import Kind, ListedKind, Operation
from .wire import chunks, expect, retry, string, varint

AUTHORIZER: dict[str, object] = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
SECRET: dict[str, object] = {"delegation.token.secret.key": "growth" * 8}
TOPIC, CLUSTER, GROUP_CONFIG = 2, 4, 32
ALL, WRITE, ALTER, ALLOW = 2, 4, 7, 3


def allow(kafka: Kafka, acls: Iterable[tuple[int, str, str, int]]) -> None:
    """Each ACL has a resource's type and literal name, a user and an operation."""
    encoded = (
        bytes([resource])
        + string(name)
        + b"\3"
        + string(f"User:{user}")
        + string("*")
        + bytes([operation, ALLOW])
        for resource, name, user, operation in acls
    )
    for result in kafka.call(Api.CREATE_ACLS, array(encoded)).skip(4).elements():
        result.ok().text()


def add_users(kafka: Kafka, numbers: range) -> None:
    credential = pack(">bi", 1, 4096) + compact("s" * 16) + compact("p" * 32) + NO_TAGS
    for chunk in chunks(numbers, 1000):
        users = compact_array(compact(f"user-{n}") + credential for n in chunk)
        response = kafka.call(Api.ALTER_USERS, compact_array([]) + users + NO_TAGS)
        for result in response.skip(4).elements():
            result.text().ok().text().skip(1)


class Topics(Kind):
    name, usual_size = "topics", 300

    def add(self, numbers: range) -> None:
        for chunk in chunks(numbers, 500):
            self.kafka.create_topics(
                (f"t{n}" for n in chunk), 1, {"retention.ms": "-1"}
            )
        retry(lambda: self.kafka.end_offset(f"t{numbers[-1]}"))

    def operations(self) -> list[Operation]:
        return [
            Operation("write to one", lambda: self.kafka.produce("t0", [batch()])),
            Operation(
                "change a setting",
                lambda: self.kafka.set_config(
                    TOPIC, ["t0"], "retention.ms", self.unused()
                ),
            ),
            Operation(
                "create and delete one",
                lambda: self.kafka.create_and_delete_topic(f"t{self.unused()}"),
            ),
            Operation(
                "list all",
                lambda: self.kafka.call(Api.METADATA, pack(">i", -1)),
                is_on_all=True,
            ),
        ]


class GroupSettings(Kind):
    name, usual_size = "group-settings", 500

    def add(self, numbers: range) -> None:
        for chunk in chunks(numbers, 500):
            self.kafka.set_config(
                GROUP_CONFIG,
                (f"g{n}" for n in chunk),
                "consumer.session.timeout.ms",
                50_000,
            )


class Users(ListedKind):
    name, usual_size = "users", 2000

    def add(self, numbers: range) -> None:
        add_users(self.kafka, numbers)

    def list_all(self) -> None:
        self.kafka.call(Api.DESCRIBE_USERS, b"\0" + NO_TAGS).skip(
            4
        ).ok().text().at_least(self.size)


class AccessKeys(Kind):
    """Each key has a user of its own."""

    name, usual_size = "access-keys", 1000
    TAG, CREATE, IMPORT = 10_010, 0, 2

    def settings(self) -> dict[str, object]:
        return SECRET

    def alter(self, action: int, numbers: Iterable[int]) -> None:
        keys = (
            compact(f"TL{n:032}") + compact(f"user-{n}") + bytes(8) + NO_TAGS
            for n in numbers
        )
        field = bytes([action]) + compact_array(keys) + NO_TAGS
        tags = varint(1) + varint(self.TAG) + varint(len(field)) + field
        response = self.kafka.call(Api.ALTER_USERS, 2 * compact_array([]) + tags).skip(
            6
        )
        expect(response.varint() == self.TAG and response.varint(), response.data)
        response.ok()

    def add(self, numbers: range) -> None:
        add_users(self.kafka, numbers)
        for chunk in chunks(numbers, 500):
            self.alter(self.IMPORT, chunk)

    def add_one(self) -> None:
        self.alter(self.CREATE, [self.unused() % self.size])


class Acls(ListedKind):
    name, usual_size = "acls", 10_000

    def settings(self) -> dict[str, object]:
        return AUTHORIZER

    def prepare(self) -> None:
        # Without IdempotentWrite, a producer id needs a search for a writable topic.
        allow(
            self.kafka,
            [
                (CLUSTER, "kafka-cluster", "ANONYMOUS", ALTER),
                (TOPIC, "written", "ANONYMOUS", WRITE),
            ],
        )

    def add(self, numbers: range) -> None:
        for chunk in chunks(numbers, 2000):
            allow(self.kafka, ((TOPIC, f"t{n}", f"user-{n}", WRITE) for n in chunk))

    def list_all(self) -> None:
        any_acl = b"\1" + NULL + b"\1" + NULL + NULL + b"\1\1"
        self.kafka.call(Api.DESCRIBE_ACLS, any_acl).skip(4).ok().text().at_least(
            self.size
        )

    def init_producer(self) -> None:
        self.kafka.call(Api.INIT_PRODUCER_ID, NULL + TIMEOUT).skip(4).ok()

    def operations(self) -> list[Operation]:
        return [
            *super().operations(),
            Operation("get a producer id", self.init_producer),
        ]


class Quotas(ListedKind):
    name, usual_size = "quotas", 2000

    def add(self, numbers: range) -> None:
        rate = array([string("producer_byte_rate") + pack(">d?", 1e6, False)])
        for chunk in chunks(numbers, 1000):
            entries = (
                array([string("user") + string(f"user-{n}")]) + rate for n in chunk
            )
            for result in (
                self.kafka.call(Api.ALTER_QUOTAS, array(entries) + b"\0")
                .skip(4)
                .elements()
            ):
                result.ok().text().first().text().text()

    def list_all(self) -> None:
        self.kafka.call(Api.DESCRIBE_QUOTAS, array([]) + b"\0").skip(
            4
        ).ok().text().at_least(self.size)


class Tokens(ListedKind):
    name, usual_size = "tokens", 300

    def settings(self) -> dict[str, object]:
        return SECRET | {
            "listeners": f"PLAINTEXT://{self.broker.address},SASL_PLAINTEXT://{self.broker.extra_address}",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
            "first.user": "bench:secret",
        }

    def connect(self) -> None:
        self.owner = Kafka(self.broker.extra_port)
        self.owner.call(Api.SASL_HANDSHAKE, string("PLAIN")).ok()
        self.owner.call(Api.SASL_AUTHENTICATE, sized(b"\0bench\0secret")).ok()

    def add(self, numbers: range) -> None:
        for response in self.owner.pipeline(
            Api.CREATE_TOKEN, [array([]) + pack(">q", -1)] * len(numbers)
        ):
            response.ok()

    def list_all(self) -> None:
        self.owner.call(Api.DESCRIBE_TOKENS, pack(">i", -1)).ok().at_least(self.size)


class Mirrors(Kind):
    """The measured broker mirrors the topics of a second one."""

    name, usual_size = "mirrors", 50

    def __init__(self, broker: Broker) -> None:
        super().__init__(broker)
        self.source = Broker(
            broker.binary, broker.directory / "source", broker.port + PORTS
        )

    def settings(self) -> dict[str, object]:
        return {"link.source.old.bootstrap.servers": self.source.address}

    def prepare(self) -> None:
        self.source.start({})

    def add(self, numbers: range) -> None:
        self.source.kafka.create_topics(f"t{n}" for n in numbers)
        if numbers.start == 0:
            words = f"link create copy --source old --topics t.* --bootstrap {self.broker.address}"
            subprocess.run(
                [self.broker.binary, *words.split()], check=True, capture_output=True
            )
        retry(lambda: [self.kafka.end_offset(f"t{n}") for n in numbers])

    def copy_record(self) -> None:
        offset = self.source.kafka.end_offset("t0")
        self.source.kafka.produce("t0", [batch()])
        retry(lambda: self.kafka.fetch("t0", offset))

    def operations(self) -> list[Operation]:
        return [Operation("copy a record", self.copy_record)]

    def close(self) -> None:
        self.source.kill()


KINDS: list[type[Kind]] = [
    Topics,
    GroupSettings,
    Users,
    AccessKeys,
    Acls,
    Quotas,
    Tokens,
    Mirrors,
]

"""Kafka's protocol, in the one version of each API that is simplest to encode."""

import struct
import time
from collections.abc import Iterable, Iterator
from enum import Enum
from struct import pack

from .wire import Connection, expect, retry, string, varint

NULL = b"\xff\xff"
NO_TAGS = b"\0"
TIMEOUT = pack(">i", 120_000)
IN_FLIGHT = 50


class Api(Enum):
    """The key, the version, and whether that version is flexible."""

    PRODUCE = 0, 3, False
    FETCH = 1, 4, False
    LIST_OFFSETS = 2, 1, False
    METADATA = 3, 1, False
    OFFSET_COMMIT = 8, 2, False
    OFFSET_FETCH = 9, 2, False
    FIND_COORDINATOR = 10, 1, False
    LIST_GROUPS = 16, 0, False
    SASL_HANDSHAKE = 17, 1, False
    API_VERSIONS = 18, 0, False
    CREATE_TOPICS = 19, 2, False
    DELETE_TOPICS = 20, 1, False
    INIT_PRODUCER_ID = 22, 0, False
    WRITE_TXN_MARKERS = 27, 1, True
    DESCRIBE_ACLS = 29, 1, False
    CREATE_ACLS = 30, 1, False
    SASL_AUTHENTICATE = 36, 0, False
    CREATE_TOKEN = 38, 1, False
    DESCRIBE_TOKENS = 41, 1, False
    ALTER_CONFIGS = 44, 0, False
    DESCRIBE_QUOTAS = 48, 0, False
    ALTER_QUOTAS = 49, 0, False
    DESCRIBE_USERS = 50, 0, True
    ALTER_USERS = 51, 0, True
    DESCRIBE_PRODUCERS = 61, 0, True
    LIST_TRANSACTIONS = 66, 0, True
    CONSUMER_HEARTBEAT = 68, 1, True


def array(elements: Iterable[bytes]) -> bytes:
    listed = list(elements)
    return pack(">i", len(listed)) + b"".join(listed)


def compact_array(elements: Iterable[bytes]) -> bytes:
    listed = list(elements)
    return varint(len(listed) + 1) + b"".join(listed)


def compact(text: str) -> bytes:
    return varint(len(text) + 1) + text.encode()


def sized(data: bytes) -> bytes:
    return pack(">i", len(data)) + data


def one_topic(topic: str, partitions: Iterable[bytes]) -> bytes:
    return array([string(topic) + array(partitions)])


def crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc


CRC_TABLE = [crc_of_byte(byte) for byte in range(256)]


def batch(
    producer: int = -1, time_ms: int = 0, is_transactional: bool = False
) -> bytes:
    """One small record, which is its producer's first."""
    time_ms = time_ms or int(time.time() * 1000)
    first = min(producer, 0)
    body = pack(">hiqq", 16 * is_transactional, 0, time_ms, time_ms)
    body += pack(">qhii", producer, first, first, 1) + b"\x0e\0\0\0\x01\x02x\0"
    crc = 0xFFFFFFFF
    for byte in body:
        crc = CRC_TABLE[(crc ^ byte) & 255] ^ crc >> 8
    return bytes(8) + sized(pack(">ibI", -1, 2, crc ^ 0xFFFFFFFF) + body)


class Response:
    """Reads a response from its start. The methods that skip a field return the response."""

    def __init__(self, data: bytes, is_flexible: bool) -> None:
        self.data, self.is_flexible = data, is_flexible
        self.position = 4 + is_flexible

    def skip(self, count: int) -> "Response":
        self.position += count
        return self

    def integer(self, size: int) -> int:
        self.position += size
        return int.from_bytes(
            self.data[self.position - size : self.position], "big", signed=True
        )

    def varint(self) -> int:
        byte = self.integer(1)
        return byte if byte >= 0 else byte & 127 | self.varint() << 7

    def length(self, size: int = 4) -> int:
        return max(0, self.varint() - 1 if self.is_flexible else self.integer(size))

    def text(self) -> "Response":
        return self.skip(self.length(2))

    def ok(self) -> "Response":
        code = self.integer(2)
        expect(code == 0, (code, self.data[self.position : self.position + 200]))
        return self

    def elements(self) -> Iterator["Response"]:
        return (self for _ in range(self.length()))

    def first(self) -> "Response":
        """Enters an array."""
        self.at_least(1)
        return self

    def at_least(self, count: int) -> None:
        found = self.length()
        expect(found >= count, f"{found} elements instead of {count}")

    def first_partition(self) -> "Response":
        return self.first().text().first().skip(4).ok()


class Kafka(Connection):
    def send(self, api: Api, body: bytes) -> None:
        key, version, is_flexible = api.value
        header = (
            pack(">hhi", key, version, 0) + string("growth") + NO_TAGS * is_flexible
        )
        self.socket.sendall(sized(header + body))

    def receive(self, api: Api) -> Response:
        (size,) = struct.unpack(">i", self.read(4))
        return Response(self.read(size), api.value[2])

    def call(self, api: Api, body: bytes) -> Response:
        self.send(api, body)
        return self.receive(api)

    def pipeline(self, api: Api, bodies: Iterable[bytes]) -> list[Response]:
        responses, sent = [], 0
        for sent, body in enumerate(bodies, 1):
            self.send(api, body)
            if sent >= IN_FLIGHT:
                responses.append(self.receive(api))
        return responses + [self.receive(api) for _ in range(sent - len(responses))]

    def create_topics(
        self,
        names: Iterable[str],
        partitions: int = 1,
        settings: dict[str, str] | None = None,
    ) -> None:
        configs = array(string(k) + string(v) for k, v in (settings or {}).items())
        topics = (
            string(name) + pack(">ihi", partitions, 1, 0) + configs for name in names
        )
        response = self.call(Api.CREATE_TOPICS, array(topics) + TIMEOUT + b"\0")
        for topic in response.skip(4).elements():
            topic.text().ok().text()

    def create_ready_topic(
        self, name: str, partitions: int = 1, settings: dict[str, str] | None = None
    ) -> None:
        self.create_topics([name], partitions, settings)
        retry(lambda: [self.end_offset(name, index) for index in range(partitions)])

    def create_and_delete_topic(self, name: str) -> None:
        self.create_topics([name])
        response = self.call(Api.DELETE_TOPICS, array([string(name)]) + TIMEOUT)
        response.skip(4).first().text().ok()

    def end_offset(self, topic: str, partition: int = 0) -> int:
        body = pack(">i", -1) + one_topic(topic, [pack(">iq", partition, -1)])
        return self.call(Api.LIST_OFFSETS, body).first_partition().skip(8).integer(8)

    def produce(
        self,
        topic: str,
        batches: Iterable[bytes],
        partitions: int = 1,
        transaction: bytes = NULL,
    ) -> None:
        """Writes each batch to every partition."""
        indexes = [pack(">i", index) for index in range(partitions)]
        head = transaction + pack(">h", -1) + TIMEOUT
        bodies = (
            head + one_topic(topic, [index + data for index in indexes])
            for data in map(sized, batches)
        )
        for response in self.pipeline(Api.PRODUCE, bodies):
            response.first().text().skip(4)
            results = struct.iter_unpack(
                ">4xh16x", response.data[response.position : -4]
            )
            codes = set(results)
            expect(codes == {(0,)}, codes)

    def fetch(self, topic: str, offset: int) -> None:
        """Reads one batch, with read_committed."""
        body = pack(">iiiib", -1, 5000, 1, 1, 1) + one_topic(
            topic, [pack(">iqi", 0, offset, 1)]
        )
        response = self.call(Api.FETCH, body).skip(4).first_partition().skip(16)
        aborted = response.length()
        response.skip(16 * aborted).at_least(1)

    def find_coordinator(self, of_transactions: bool = False) -> None:
        self.call(Api.FIND_COORDINATOR, string("any") + bytes([of_transactions])).skip(
            4
        ).ok()

    def commit(self, groups: Iterable[str], topic: str, partitions: int = 1) -> None:
        offsets = (pack(">iq", index, 0) + NULL for index in range(partitions))
        rest = pack(">ihq", -1, 0, -1) + one_topic(topic, offsets)
        for response in self.pipeline(
            Api.OFFSET_COMMIT, (string(group) + rest for group in groups)
        ):
            response.first_partition()

    def set_config(
        self, resource_type: int, names: Iterable[str], setting: str, value: object
    ) -> None:
        change = array([string(setting) + b"\0" + string(str(value))])
        resources = (bytes([resource_type]) + string(name) + change for name in names)
        for result in (
            self.call(Api.ALTER_CONFIGS, array(resources) + b"\0").skip(4).elements()
        ):
            result.ok().text().skip(1).text()

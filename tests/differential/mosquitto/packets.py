"""The part of MQTT's encoding that the suite needs. A library would acknowledge and repeat messages by itself."""

import enum
from dataclasses import dataclass, field

Value = int | str | bytes | tuple[str, str]
Properties = list[tuple["Property", Value]]


class Kind(enum.IntEnum):
    CONNECT = 1
    CONNACK = 2
    PUBLISH = 3
    PUBACK = 4
    PUBREC = 5
    PUBREL = 6
    PUBCOMP = 7
    SUBSCRIBE = 8
    SUBACK = 9
    UNSUBSCRIBE = 10
    UNSUBACK = 11
    PINGREQ = 12
    PINGRESP = 13
    DISCONNECT = 14


class Property(enum.IntEnum):
    PAYLOAD_FORMAT = 1
    MESSAGE_EXPIRY = 2
    CONTENT_TYPE = 3
    RESPONSE_TOPIC = 8
    CORRELATION_DATA = 9
    SUBSCRIPTION_ID = 11
    SESSION_EXPIRY = 17
    WILL_DELAY = 24
    USER_PROPERTY = 38


INTEGER_BYTES = {
    Property.PAYLOAD_FORMAT: 1,
    Property.MESSAGE_EXPIRY: 4,
    Property.SESSION_EXPIRY: 4,
    Property.WILL_DELAY: 4,
}


@dataclass
class Publish:
    topic: str
    payload: bytes
    qos: int
    retain: bool = False
    properties: Properties = field(default_factory=list)
    id: int = 0
    duplicate: bool = False


def variable(number: int) -> bytes:
    rest, low = divmod(number, 128)
    return bytes([low | 128]) + variable(rest) if rest else bytes([low])


def sized(content: str | bytes) -> bytes:
    encoded = content.encode() if isinstance(content, str) else content
    return len(encoded).to_bytes(2) + encoded


def packet(kind: Kind, body: bytes = b"", flags: int = 0) -> bytes:
    if kind in (Kind.PUBREL, Kind.SUBSCRIBE, Kind.UNSUBSCRIBE):
        flags = 2
    return bytes([kind << 4 | flags]) + variable(len(body)) + body


def encode_properties(version: int, properties: Properties) -> bytes:
    """Version 4, which is MQTT 3.1.1, has none."""
    encoded = b""
    for name, value in properties:
        encoded += bytes([name])
        if isinstance(value, tuple):
            encoded += sized(value[0]) + sized(value[1])
        elif not isinstance(value, int):
            encoded += sized(value)
        elif name in INTEGER_BYTES:
            encoded += value.to_bytes(INTEGER_BYTES[name])
        else:
            encoded += variable(value)
    return variable(len(encoded)) + encoded if version == 5 else b""


def encode_connect(
    version: int, client_id: str, clean: bool, expiry: int, will: Publish | None
) -> bytes:
    flags, payload = clean << 1, sized(client_id)
    if will:
        flags |= 4 | will.qos << 3 | will.retain << 5
        payload += encode_properties(version, will.properties)
        payload += sized(will.topic) + sized(will.payload)
    keep_alive = (3600).to_bytes(2)
    properties = encode_properties(version, [(Property.SESSION_EXPIRY, expiry)])
    name = "MQIsdp" if version == 3 else "MQTT"
    head = sized(name) + bytes([version, flags]) + keep_alive + properties
    return packet(Kind.CONNECT, head + payload)


def encode_publish(version: int, publish: Publish) -> bytes:
    body = sized(publish.topic) + (publish.id.to_bytes(2) if publish.qos else b"")
    body += encode_properties(version, publish.properties) + publish.payload
    flags = publish.duplicate << 3 | publish.qos << 1 | publish.retain
    return packet(Kind.PUBLISH, body, flags)


class Reader:
    """Raises IndexError at the end of the data."""

    def __init__(self, data: bytes) -> None:
        self.rest = data

    def take(self, count: int) -> bytes:
        if count > len(self.rest):
            raise IndexError("the data is incomplete")
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken

    def integer(self, size: int) -> int:
        return int.from_bytes(self.take(size))

    def variable(self) -> int:
        byte = self.integer(1)
        return byte if byte < 128 else byte - 128 + 128 * self.variable()

    def sized(self) -> bytes:
        return self.take(self.integer(2))

    def properties(self) -> Properties:
        inner = Reader(self.take(self.variable()))
        properties: Properties = []
        while inner.rest:
            name = Property(inner.integer(1))
            properties.append((name, inner._value(name)))
        return properties

    def _value(self, name: Property) -> Value:
        if name in INTEGER_BYTES:
            return self.integer(INTEGER_BYTES[name])
        if name is Property.SUBSCRIPTION_ID:
            return self.variable()
        if name is Property.USER_PROPERTY:
            return self.sized().decode(), self.sized().decode()
        return self.sized()


def decode_publish(version: int, flags: int, body: bytes) -> Publish:
    reader, qos = Reader(body), flags >> 1 & 3
    topic, number = reader.sized().decode(), reader.integer(2) if qos else 0
    properties = reader.properties() if version == 5 else []
    retain, duplicate = bool(flags & 1), bool(flags & 8)
    return Publish(topic, reader.rest, qos, retain, properties, number, duplicate)

"""The serializers of third-party clients, behind one interface.

A variant says how a serializer finds its schema and where it puts the id:
  register  registers its own schema; the id is a prefix
  latest    uses the subject's latest version; the id is a prefix
  header    the same, with the schema's GUID in a header
"""

import base64
import dataclasses
import json
import subprocess
from pathlib import Path
from typing import Any

from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format
from order_pb2 import Order

SCHEMAS = Path(__file__).parent / "schemas"
EXTENSIONS = {"avro": "avsc", "protobuf": "proto", "json": "json"}
VARIANTS = ("register", "latest", "header")
# A client retries a killed broker for every request before it tries the next URL, by default for seconds.
SHORT_RETRIES = {"retries.wait.ms": 10, "retries.max.wait.ms": 20}

Value = dict[str, Any]


@dataclasses.dataclass
class Record:
    payload: bytes
    headers: dict[str, bytes]


def customer_subject(form: str) -> str:
    return f"customer.{EXTENSIONS[form]}"


def customer_schema(form: str) -> Schema:
    return Schema((SCHEMAS / customer_subject(form)).read_text(), form.upper())


def order_schema(form: str) -> Schema:
    subject = customer_subject(form)
    name = "shop.Customer" if form == "avro" else subject
    text = (SCHEMAS / f"order.{EXTENSIONS[form]}").read_text()
    return Schema(text, form.upper(), [SchemaReference(name, subject, 1)])


class Python:
    """confluent-kafka, in this process."""

    name = "confluent-kafka"
    variants = VARIANTS

    def __init__(self, config: dict[str, str]) -> None:
        self.registry = SchemaRegistryClient(config | SHORT_RETRIES)

    def serialize(self, form: str, topic: str, variant: str, value: Value) -> Record:
        config: dict[str, Any] = {
            "auto.register.schemas": variant == "register",
            "use.latest.version": variant != "register",
        }
        if variant == "header":
            config["schema.id.serializer"] = header_schema_id_serializer
        schema = order_schema(form) if variant == "register" else None
        context = SerializationContext(topic, MessageField.VALUE, {})
        if form == "avro":
            payload = AvroSerializer(self.registry, schema, conf=config)(value, context)
        elif form == "json":
            payload = JSONSerializer(schema, self.registry, conf=config)(value, context)
        else:
            message = json_format.ParseDict(value, Order())
            payload = ProtobufSerializer(Order, self.registry, config)(message, context)
        return Record(payload, context.headers)

    def deserialize(self, form: str, topic: str, record: Record) -> Value:
        context = SerializationContext(topic, MessageField.VALUE, record.headers)
        if form == "avro":
            return AvroDeserializer(self.registry)(record.payload, context)
        if form == "json":
            read = JSONDeserializer(None, schema_registry_client=self.registry)
            return read(record.payload, context)
        read = ProtobufDeserializer(Order, schema_registry_client=self.registry)
        return json_format.MessageToDict(read(record.payload, context))


class Program:
    """A client in another language, which answers each line of JSON with one, and exits at the end of its input.

    A request with `value` asks for `payload` and `headers` in Base64, and the reverse. A failure is an `error`.
    """

    def __init__(
        self, name: str, command: list[Any], variants: tuple[str, ...] = VARIANTS
    ) -> None:
        self.name, self.variants = name, variants
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8"
        )

    def call(self, **request: Any) -> dict[str, Any]:
        print(json.dumps(request), file=self.process.stdin, flush=True)
        response = json.loads(self.process.stdout.readline() or '{"error": "exited"}')
        if "error" in response:
            raise RuntimeError(f"{request['topic']}: {response['error']}")
        return response

    def serialize(self, form: str, topic: str, variant: str, value: Value) -> Record:
        response = self.call(format=form, topic=topic, variant=variant, value=value)
        headers = {k: base64.b64decode(v) for k, v in response["headers"].items()}
        return Record(base64.b64decode(response["payload"]), headers)

    def deserialize(self, form: str, topic: str, record: Record) -> Value:
        payload = base64.b64encode(record.payload).decode()
        headers = {k: base64.b64encode(v).decode() for k, v in record.headers.items()}
        response = self.call(format=form, topic=topic, payload=payload, headers=headers)
        return response["value"]


Client = Python | Program

"""Each client reads what every client and `tidelog produce` wrote, before and after the leader of `_schemas` is killed.

    exchange.py TIDELOG BOOTSTRAP DATA [BUILT]

With BUILT, the directory of installed clients, those for Go and Node take part too. Their serializers run in their own
processes, and confluent-kafka for Python carries the bytes to and from the brokers. All topics validate schema ids.
"""

import dataclasses
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import admin
import order_pb2
from clients import (
    EXTENSIONS,
    SCHEMAS,
    Client,
    Program,
    Python,
    Record,
    Value,
    customer_schema,
    customer_subject,
    order_schema,
)
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from report import check, expect, failures

TIDELOG, BOOTSTRAP, DATA, *BUILT = sys.argv[1:]
# From a broker's client port to its HTTP port.
HTTP_PORT = 200
WAIT_SECONDS = 60
PHASES = ("before", "after")
GO = "confluent-kafka-go"
KAFKAJS = "@kafkajs/confluent-schema-registry"


@dataclasses.dataclass
class Written:
    writer: str
    form: str
    topic: str
    variant: str
    value: Value

    def is_readable_by(self, reader: str) -> bool:
        if reader == KAFKAJS:
            # It has no ids in headers, and by default rejects the draft 2020-12 of Go's derived schemas.
            origin = (self.writer, self.form, self.variant)
            return self.variant != "header" and origin != (GO, "json", "register")
        # That package omits the message indexes of Confluent's wire format, with any registry.
        return (self.writer, self.form) != (KAFKAJS, "protobuf")

    def verify(self, read: Value) -> None:
        """Some readers add Protobuf's unset fields."""
        expect({field: read.get(field) for field in self.value}, self.value)


def order(note: str) -> Value:
    return {"id": -7, "note": note, "tags": ["a", "日本"], "customer": {"name": "Zoë"}}


def own_topic(index: int, form: str, phase: str) -> str:
    """For the schema that a client registers itself. The topic named after the format is shared."""
    return f"{form}-{index}-{phase}"


class Cluster:
    def __init__(self) -> None:
        addresses = (address.split(":") for address in BOOTSTRAP.split(","))
        self.urls = [f"http://{h}:{int(port) + HTTP_PORT}" for h, port in addresses]
        config = {"bootstrap.servers": BOOTSTRAP, "log_level": 0}
        self.admin = AdminClient(config)
        self.producer = Producer(config | {"enable.idempotence": True, "linger.ms": 0})
        self.consumer = Consumer(
            config | {"group.id": "unused", "enable.auto.commit": False}
        )

    def create(self, topics: list[str]) -> None:
        config = {"confluent.value.schema.validation": "true"}
        new = [NewTopic(topic, 1, 3, config=config) for topic in topics]
        for future in self.admin.create_topics(new).values():
            future.result()

    def schemas_leader(self) -> int:
        metadata = self.admin.list_topics("_schemas", WAIT_SECONDS)
        leader = metadata.topics["_schemas"].partitions[0].leader
        assert leader > 0, "_schemas has no leader"
        return leader

    def produce(self, topic: str, key: str, record: Record) -> KafkaError | None:
        results = []
        self.producer.produce(
            topic,
            record.payload,
            key,
            headers=record.headers,
            on_delivery=lambda error, _: results.append(error),
        )
        expect(self.producer.flush(WAIT_SECONDS), 0)
        return results[0]

    def consume(self, written: list[Written]) -> dict[str, Record]:
        """The records by their keys, which are the orders' notes."""
        topics = {each.topic for each in written}
        self.consumer.assign([TopicPartition(topic, 0, 0) for topic in topics])
        records: dict[str, Record] = {}
        while any(each.value["note"] not in records for each in written):
            message = self.consumer.poll(WAIT_SECONDS)
            assert message is not None, f"only {list(records)} arrived"
            expect(message.error(), None)
            headers = dict(message.headers() or [])
            records[message.key().decode()] = Record(message.value(), headers)
        return records

    def tidelog(self, *words: str, text: str = "") -> str:
        where = ["--bootstrap", BOOTSTRAP, "--registry", ",".join(self.urls)]
        done = subprocess.run(
            [TIDELOG, *words, *where],
            input=text,
            capture_output=True,
            encoding="utf-8",
            check=False,
        )
        assert done.returncode == 0, f"{words}: {done.stderr}"
        return done.stdout


def start_clients(urls: list[str]) -> list[Client]:
    listed = ",".join(urls)
    clients: list[Client] = [Python({"url": listed})]
    for built in map(Path, BUILT):
        descriptors = built / "registry/order.pb"
        node = ["node", built / "registry-js/serializers.js"]
        go = [built / "go-serializers", listed, descriptors]
        confluent = [*node, "confluent", listed, descriptors, SCHEMAS]
        # This package takes one URL.
        kafkajs = [*node, "kafkajs", urls[-1], descriptors, SCHEMAS]
        clients += [
            Program(GO, go),
            Program("@confluentinc/schemaregistry", confluent),
            Program(KAFKAJS, kafkajs, ("register", "latest")),
        ]
    return clients


def write(cluster: Cluster, clients: list[Client], phase: str) -> list[Written]:
    written = []
    for form in EXTENSIONS:
        for index, client in enumerate(clients):
            variants = ", ".join(client.variants)
            with check(f"{phase} the kill: {client.name} writes {form}: {variants}"):
                for variant in client.variants:
                    own = own_topic(index, form, phase)
                    topic = own if variant == "register" else form
                    value = order(f"{client.name} {form} {variant} {phase}")
                    record = client.serialize(form, topic, variant, value)
                    expect(bool(record.headers), variant == "header")
                    each = Written(client.name, form, topic, variant, value)
                    # `tidelog consume --decode` would fail on the shared topic.
                    if topic == own or each.is_readable_by("tidelog"):
                        expect(cluster.produce(topic, value["note"], record), None)
                        written.append(each)
        with check(f"{phase} the kill: tidelog produce --schema writes {form}"):
            value = order(f"tidelog {form} {phase}")
            options = ["--schema", f"{form}-value", "--key", value["note"]]
            cluster.tidelog("produce", form, *options, text=json.dumps(value))
            written.append(Written("tidelog", form, form, "latest", value))
    return written


def read(
    cluster: Cluster, clients: list[Client], phase: str, written: list[Written]
) -> None:
    records = cluster.consume(written)
    for form in EXTENSIONS:
        of_form = [each for each in written if each.form == form]
        for client in clients:
            readable = [each for each in of_form if each.is_readable_by(client.name)]
            name = f"{client.name} reads {len(readable)} records of {form}"
            with check(f"{phase} the kill: {name}"):
                for each in readable:
                    record = records[each.value["note"]]
                    each.verify(client.deserialize(form, each.topic, record))
        readable = [each for each in of_form if each.is_readable_by("tidelog")]
        name = f"tidelog consume --decode reads {len(readable)} records of {form}"
        with check(f"{phase} the kill: {name}"):
            decoded = {}
            for topic in {each.topic for each in readable}:
                for line in cluster.tidelog("consume", topic, "--decode").splitlines():
                    value = json.loads(line)
                    decoded[value["note"]] = value
            for each in readable:
                each.verify(decoded[each.value["note"]])


def nested_message(cluster: Cluster, registry: SchemaRegistryClient) -> None:
    line = order_pb2.Order.Line(count=3)
    context = SerializationContext("lines", MessageField.VALUE)
    payload = ProtobufSerializer(type(line), registry)(line, context)
    expect(cluster.produce("lines", "line", Record(payload, {})), None)
    options = ["--schema", "lines-value", "--message", "shop.Order.Line"]
    cluster.tidelog("produce", "lines", *options, "--key", "own", text='{"count":3}')
    expect(cluster.tidelog("consume", "lines", "--decode"), '{"count":3}\n' * 2)
    own = Written("tidelog", "protobuf", "lines", "latest", {"note": "own"})
    expect(cluster.consume([own])["own"].payload, payload)


def main() -> None:
    cluster = Cluster()
    registry = Python({"url": ",".join(cluster.urls)}).registry
    for form in EXTENSIONS:
        registry.register_schema(customer_subject(form), customer_schema(form))
        registry.register_schema(f"{form}-value", order_schema(form))
    # The clients use the first URL until that broker is killed.
    leader = cluster.schemas_leader()
    cluster.urls.insert(0, cluster.urls.pop(leader - 1))
    clients = start_clients(cluster.urls)
    indexes = range(len(clients))
    own = [own_topic(i, f, p) for i in indexes for f in EXTENSIONS for p in PHASES]
    cluster.create([*EXTENSIONS, *own, "lines"])

    admin.run(registry)
    with check("confluent-kafka and tidelog agree on a nested Protobuf message"):
        nested_message(cluster, registry)
    with check("a topic rejects the schema of another subject"):
        record = clients[0].serialize("avro", "avro", "latest", order("rejected"))
        error = cluster.produce("json", "rejected", record)
        expect(error and error.code(), KafkaError.INVALID_RECORD)
    read(cluster, clients, "before", write(cluster, clients, "before"))
    expect(cluster.schemas_leader(), leader)
    os.kill(int(Path(DATA, str(leader), "broker.pid").read_text()), signal.SIGKILL)
    read(cluster, clients, "after", write(cluster, clients, "after"))
    with check("one Protobuf file has one id, whichever client registers it"):
        registry.clear_caches()
        topics = ["protobuf", *(t for t in own if t.startswith("protobuf"))]
        ids = {t: registry.get_latest_version(f"{t}-value").schema_id for t in topics}
        expect(ids, dict.fromkeys(topics, ids["protobuf"]))
        expect(registry.get_versions("customer.proto"), [1])
    cluster.consumer.close()


main()
sys.exit(bool(failures))

"""Schemas of the three formats, references, deletions, settings, and a topic that validates ids."""

import json

from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
)

from .context import STAGES, Context

HTTP = "http.listener"


def avro(name: str, *fields: dict[str, object]) -> str:
    return json.dumps({"type": "record", "name": name, "fields": fields})


def write(context: Context, stage: str) -> None:
    url, topic = context.url(HTTP), f"{stage}-typed"
    subject, name = f"{topic}-value", stage.title()
    number: dict[str, object] = {"name": "id", "type": "long"}
    note: dict[str, object] = {"name": "note", "type": "string", "default": ""}
    outer = avro(f"Has{name}", {"name": "inner", "type": name})
    protobuf = f'syntax = "proto3"; message {name} {{ int64 id = 1; }}'
    with SchemaRegistryClient({"url": url}) as registry:
        for other, schema in [
            (subject, Schema(avro(name, number), "AVRO")),
            (subject, Schema(avro(name, number, note), "AVRO")),
            (
                f"{stage}-outer",
                Schema(outer, "AVRO", [SchemaReference(name, subject, 2)]),
            ),
            (f"{stage}-protobuf", Schema(protobuf, "PROTOBUF")),
            (f"{stage}-json", Schema(json.dumps({"title": name}), "JSON")),
            (f"{stage}-deleted", Schema(avro(f"Deleted{name}"), "AVRO")),
        ]:
            context.values["schemas.last_id"] = registry.register_schema(other, schema)
        registry.delete_version(subject, 1)
        registry.delete_subject(f"{stage}-deleted")
        registry.delete_subject(f"{stage}-deleted", permanent=True)
        registry.set_compatibility(subject, "FULL")
    context.http(HTTP, f"PUT /mode/{stage}-json", {"mode": "READONLY"})

    validation = "confluent.value.schema.validation=true"
    context.tidelog(f"topic create {topic} --partitions 1 --config {validation}")
    produce = f"produce {topic} --schema {subject} --registry {url}"
    context.tidelog(produce, stdin='{"id":7,"note":"tea"}\n')


def describe(context: Context) -> None:
    context.describe_path(HTTP, "/schemas?deleted=true")
    for stage in STAGES:
        context.describe_path(HTTP, f"/subjects/{stage}-typed-value/versions")
        context.describe_path(HTTP, f"/config/{stage}-typed-value")
        context.describe_path(HTTP, f"/mode/{stage}-json")

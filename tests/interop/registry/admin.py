"""The administrative calls of confluent-kafka's registry client."""

import contextlib
import json
from collections.abc import Iterator

from confluent_kafka.schema_registry import (
    ConfigCompatibilityLevel,
    Schema,
    SchemaRegistryClient,
    SchemaRegistryError,
    ServerConfig,
)
from report import check, expect

# The client must escape the slash and the space.
SUBJECT = "admin/user profile"


def user(*fields: dict[str, object]) -> Schema:
    record = {"type": "record", "name": "User", "fields": fields}
    return Schema(json.dumps(record), "AVRO")


NAME = {"name": "name", "type": "string"}
FIRST = user(NAME)
SECOND = user(NAME, {"name": "age", "type": "int", "default": 0})
INCOMPATIBLE = user(NAME, {"name": "email", "type": "string"})


@contextlib.contextmanager
def refused(status: int, code: int, text: str = "") -> Iterator[None]:
    try:
        yield
    except SchemaRegistryError as error:
        expect((error.http_status_code, error.error_code), (status, code))
        assert text in error.error_message, error.error_message
    else:
        raise AssertionError(f"succeeded, expected error {code}")


def look_ups(client: SchemaRegistryClient) -> None:
    first = client.register_schema_full_response(SUBJECT, FIRST)
    second = client.register_schema(SUBJECT, SECOND, normalize_schemas=True)
    client.clear_caches()
    assert SUBJECT in client.get_subjects()
    expect(client.get_subjects(subject_prefix="admin/"), [SUBJECT])
    expect(client.get_versions(SUBJECT), [1, 2])
    expect(client.lookup_schema(SUBJECT, FIRST).schema_id, first.schema_id)
    expect(client.get_latest_version(SUBJECT).schema_id, second)
    expect(client.get_version(SUBJECT, 2).schema_id, second)
    client.clear_caches()
    by_guid = client.get_schema_by_guid(first.guid)
    expect(json.loads(by_guid.schema_str), json.loads(FIRST.schema_str))
    expect(client.get_schema(first.schema_id).schema_str, by_guid.schema_str)
    expect(client.get_subjects_by_schema_id(second), [SUBJECT])
    versions = client.get_schema_versions(second)
    expect([(found.subject, found.version) for found in versions], [(SUBJECT, 2)])
    expect(sorted(client.get_schema_types()), ["AVRO", "JSON", "PROTOBUF"])
    expect(client.get_contexts(), ["."])
    order = client.get_latest_version("avro-value").schema_id
    assert order in client.get_referenced_by("customer.avsc", 1)
    with refused(404, 40403):
        client.get_schema(1_000_000)
    with refused(404, 40402):
        client.get_version(SUBJECT, 3)


def compatibility(client: SchemaRegistryClient) -> None:
    expect(client.get_compatibility(), "BACKWARD")
    expect(client.test_compatibility(SUBJECT, FIRST), True)
    expect(client.test_compatibility(SUBJECT, INCOMPATIBLE), False)
    expect(client.test_compatibility_all_versions(SUBJECT, INCOMPATIBLE), False)
    with refused(409, 409, "email"):
        client.register_schema(SUBJECT, INCOMPATIBLE)
    with refused(422, 42201):
        client.register_schema(SUBJECT, Schema('{"type": "record"}', "AVRO"))
    client.set_compatibility(SUBJECT, "NONE")
    expect(client.test_compatibility(SUBJECT, INCOMPATIBLE), True)
    full = ConfigCompatibilityLevel.FULL
    client.set_config(SUBJECT, ServerConfig(compatibility=full))
    expect(client.get_config(SUBJECT).compatibility_level, full)
    client.delete_config(SUBJECT)
    with refused(404, 40408):
        client.get_config(SUBJECT)


def modes(client: SchemaRegistryClient) -> None:
    expect(client.get_global_mode(), "READWRITE")
    expect(client.update_mode(SUBJECT, "READONLY"), "READONLY")
    expect(client.get_mode(SUBJECT), "READONLY")
    with refused(422, 42205):
        client.delete_version(SUBJECT, 1)
    expect(client.delete_mode(SUBJECT), "READONLY")


def deletion(client: SchemaRegistryClient) -> None:
    with refused(422, 42206):
        client.delete_subject("customer.avsc")
    expect(client.delete_version(SUBJECT, 1), 1)
    expect(client.get_versions(SUBJECT), [2])
    expect(client.get_versions(SUBJECT, deleted=True), [1, 2])
    expect(client.delete_version(SUBJECT, 1, permanent=True), 1)
    expect(client.delete_subject(SUBJECT), [2])
    assert SUBJECT in client.get_subjects(deleted=True)
    expect(client.delete_subject(SUBJECT, permanent=True), [2])
    with refused(404, 40401):
        client.get_versions(SUBJECT, deleted=True)


def run(client: SchemaRegistryClient) -> None:
    for calls in (look_ups, compatibility, modes, deletion):
        with check(f"confluent-kafka: admin calls: {calls.__name__.replace('_', '-')}"):
            calls(client)

"""Fills messages with random values."""

import random
from typing import Any

from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.message import Message

TEXTS = ["", "a", 'quote " and \\', "line\nbreak\x00", "grüße 日本 😀"]
VALUES: dict[int, list[Any]] = {
    Field.CPPTYPE_INT32: [0, 1, -1, 300, 2**31 - 1, -(2**31)],
    Field.CPPTYPE_INT64: [0, 1, -1, 2**53 + 1, 2**63 - 1, -(2**63)],
    Field.CPPTYPE_UINT32: [0, 1, 2**32 - 1],
    Field.CPPTYPE_UINT64: [0, 1, 2**64 - 1],
    Field.CPPTYPE_BOOL: [False, True],
}


def scalar(rng: random.Random, field: Field) -> Any:
    if field.enum_type:
        return rng.choice(list(field.enum_type.values)).number
    if field.type == Field.TYPE_STRING:
        return rng.choice(TEXTS)
    if field.type == Field.TYPE_BYTES:
        return rng.randbytes(rng.randrange(6))
    if field.cpp_type in VALUES:
        return rng.choice(VALUES[field.cpp_type])
    return rng.choice(
        [
            0.0,
            float("inf"),
            float("-inf"),
            0.1,
            rng.uniform(-1, 1) * 10.0 ** rng.randint(-30, 30),
        ]
    )


def fill_well_known(rng: random.Random, message: Any) -> bool:
    """Sets the types that allow only some values. Returns whether `message` is one of them."""
    match message.DESCRIPTOR.full_name.removeprefix("google.protobuf."):
        case "Timestamp" | "Duration":
            message.seconds, message.nanos = (
                rng.randrange(2**33),
                rng.choice([0, 5_000_000, 123_456_789]),
            )
        case "FieldMask":
            message.paths.extend(rng.sample(["a", "b.c", "snake_case"], 2))
        case "Any":
            message.type_url, message.value = (
                "type.googleapis.com/shared.Point",
                b"\x08\x03",
            )
        case "Value":
            name, value = rng.choice(
                [
                    ("null_value", 0),
                    ("number_value", 2.5),
                    ("string_value", "x"),
                    ("", None),
                ]
            )
            if name:
                setattr(message, name, value)
            else:
                message.struct_value.fields[
                    "list"
                ].list_value.values.add().bool_value = True
        case _:
            return False
    return True


def fill(rng: random.Random, message: Message, depth: int = 0) -> None:
    message.SetInParent()
    if fill_well_known(rng, message):
        return
    descriptor = message.DESCRIPTOR
    for field in [
        *descriptor.fields,
        *descriptor.file.pool.FindAllExtensions(descriptor),
    ]:
        if not field.is_required and rng.random() < (1 if depth > 2 else 0.3):
            continue
        if not field.is_repeated and not field.message_type:
            if field.is_extension:
                message.Extensions[field] = scalar(rng, field)
            else:
                setattr(message, field.name, scalar(rng, field))
            continue
        target = (
            message.Extensions[field]
            if field.is_extension
            else getattr(message, field.name)
        )
        if not field.is_repeated:
            fill(rng, target, depth + 1)
            continue
        for _ in range(rng.randrange(4)):
            if not field.message_type:
                target.append(scalar(rng, field))
            elif not field.message_type.GetOptions().map_entry:
                fill(rng, target.add(), depth + 1)
            else:
                key, value = field.message_type.fields
                if value.message_type:
                    fill(rng, target[scalar(rng, key)], depth + 1)
                else:
                    target[scalar(rng, key)] = scalar(rng, value)

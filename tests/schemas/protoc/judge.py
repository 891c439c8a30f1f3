"""Compares Tidelog's Protobuf parser, printer and codec with protoc and Google's Python library."""

import argparse
import base64
import json
import os
import random
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc_tools
import random_files
import random_records
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
)
from google.type import date_pb2
from grpc_tools import protoc

WELL_KNOWN = Path(grpc_tools.__file__).parent / "_proto"
GOOGLE_APIS = Path(date_pb2.__file__).parents[2]
# Each breaks one rule, in a file with the syntax of its key.
INVALID = {
    "proto3": [
        "message A { int32 a = 1; int32 b = 1; }",
        "message A { int32 a = 19000; }",
        "message A { B b = 1; }",
        "message A { reserved 'a'; int32 a = 1; }",
        "message A { reserved 1 to 5, 5; }",
        "message A { reserved 5 to 1; }",
        "message A { extensions 5; }",
        "message A { required int32 a = 1; }",
        "message A { map<float, int32> a = 1; }",
        "message A { string a = 1 [packed = true]; }",
        "message A { int32 a = 1 [(unknown) = 1]; }",
        "message A { int32 a_b = 1; int32 aB = 2; }",
        "enum E { A = 1; }",
        "enum E { A = 0; B = 0; }",
        "enum E { option allow_alias = true; A = 0; }",
        "import 'missing.proto';",
        "import 'shared/options.proto'; message A { opt.Color color = 1; }",
        "import 'shared/options.proto'; extend opt.Rule { int32 a = 101; }",
        "message A {} /* unfinished",
    ],
    "proto2": [
        "message A { int32 a = 1; }",
        "message A { optional int32 a = 1 [default = 'x']; }",
        "message A { extensions 1 to 9; } extend A { optional int32 a = 1; optional string b = 1; }",
        "message A { extensions 1 to 9; } extend A { optional int32 a = 10; }",
    ],
}


class DisagreementError(Exception):
    """Tidelog and the judge differ."""


def expect_equal(what: str, ours: Any, theirs: Any) -> None:
    if ours != theirs:
        raise DisagreementError(
            f"{what} differs\n--- Tidelog\n{ours}\n--- protoc\n{theirs}"
        )


def to_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def all_messages(
    messages: Any, indexes: tuple[int, ...] = ()
) -> Iterator[tuple[tuple[int, ...], Any]]:
    for index, message in enumerate(messages):
        yield (*indexes, index), message
        yield from all_messages(message.nested_type, (*indexes, index))


class Compiled:
    """protoc's output for a file and its imports."""

    def __init__(self, encoded: bytes) -> None:
        self.files = list(descriptor_pb2.FileDescriptorSet.FromString(encoded).file)
        self.file = self.files[-1]
        self.pool = descriptor_pool.DescriptorPool()
        self.pool.AddSerializedFile(descriptor_pb2.DESCRIPTOR.serialized_pb)
        for file in self.files:
            if file.name != descriptor_pb2.DESCRIPTOR.name:
                self.pool.Add(file)

    def message_class(self, name: str) -> Any:
        return message_factory.GetMessageClass(self.pool.FindMessageTypeByName(name))

    def comparable(self, encoded: bytes) -> str:
        """A descriptor with its custom options, without the differences that have no meaning."""
        file = self.message_class("google.protobuf.FileDescriptorProto").FromString(
            encoded
        )
        file.ClearField("name")
        fields = list(file.extension)
        for _, message in all_messages(file.message_type):
            fields += [*message.field, *message.extension]
        for field in fields:
            if field.HasField("default_value") and field.type in (
                field.TYPE_FLOAT,
                field.TYPE_DOUBLE,
            ):
                field.default_value = f"{float(field.default_value):.{6 if field.type == field.TYPE_FLOAT else 17}g}"
            elif field.HasField("default_value") and field.type == field.TYPE_BYTES:
                field.default_value = ascii(
                    field.default_value.encode().decode("unicode_escape")
                )
        for method in (method for service in file.service for method in service.method):
            if not method.options.ByteSize():
                method.ClearField("options")
        return str(file)


class Judge:
    def __init__(self, driver: subprocess.Popen[str], directory: Path) -> None:
        self.driver = driver
        self.directory = directory
        self.counts: Counter[str] = Counter()
        self.protoc_said = ""
        for name, text in random_files.DEPENDENCIES.items():
            (directory / name).parent.mkdir(exist_ok=True)
            (directory / name).write_text(text, encoding="utf-8")

    def protoc(self, text: str) -> bytes | None:
        (self.directory / "main.proto").write_text(text, encoding="utf-8")
        output, log = self.directory / "output", self.directory / "log"
        includes = [f"-I{path}" for path in (self.directory, WELL_KNOWN, GOOGLE_APIS)]
        stderr = os.dup(2)
        with log.open("wb") as file:
            os.dup2(file.fileno(), 2)
            status = protoc.main(
                ["protoc", *includes, "--include_imports", f"-o{output}", "main.proto"]
            )
        os.dup2(stderr, 2)
        os.close(stderr)
        self.protoc_said = log.read_text(errors="replace")
        return None if status else output.read_bytes()

    def compile(self, text: str) -> Compiled:
        encoded = self.protoc(text)
        if encoded is None:
            raise DisagreementError(f"protoc rejects\n{text}\n{self.protoc_said}")
        return Compiled(encoded)

    def request(
        self, schema: str, dependencies: dict[str, str], **records: list[Any]
    ) -> dict[str, Any]:
        assert self.driver.stdin and self.driver.stdout
        request = {
            "schema": schema,
            "dependencies": list(dependencies.items()),
            "decode": [],
            "encode": [],
            **records,
        }
        print(json.dumps(request), file=self.driver.stdin, flush=True)
        return json.loads(
            self.driver.stdout.readline() or '{"error": "the driver has exited"}'
        )

    def tidelog(
        self, schema: str, dependencies: dict[str, str], **records: list[Any]
    ) -> dict[str, Any]:
        response = self.request(schema, dependencies, **records)
        if "error" in response:
            raise DisagreementError(f"Tidelog fails: {response['error']}\n{records}")
        return response

    def check_file(self, text: str, dependencies: dict[str, str]) -> Compiled:
        compiled = self.compile(text)
        expected = compiled.comparable(compiled.file.SerializeToString())
        from_text = self.tidelog(text, dependencies)
        expect_equal(
            "the descriptor",
            compiled.comparable(base64.b64decode(from_text["serialized"])),
            expected,
        )

        encoded = {
            f.name: to_base64(f.SerializeToString())
            for f in compiled.files
            if f.name in dependencies
        }
        from_descriptor = self.tidelog(
            to_base64(compiled.file.SerializeToString()), encoded
        )
        printed = self.compile(from_descriptor["text"]).file.SerializeToString()
        expect_equal(
            "the descriptor of the printed text", compiled.comparable(printed), expected
        )
        for key in ("identity", "normalized", "fingerprint"):
            expect_equal(
                f"{key} of the two forms", from_text[key], from_descriptor[key]
            )

        def indexes(file: Any) -> dict[tuple[int, ...], str]:
            return {
                path: m.name
                for path, m in all_messages(file.message_type)
                if not m.options.map_entry
            }

        normalized = self.compile(from_text["normalized"]).file
        expect_equal(
            "the normalized text's message indexes",
            indexes(normalized),
            indexes(compiled.file),
        )
        again = self.tidelog(from_text["normalized"], dependencies)
        for key in ("normalized", "fingerprint"):
            expect_equal(f"{key} after normalizing", again[key], from_text[key])
        self.counts["valid files"] += 1
        return compiled

    def check_records(self, rng: random.Random, text: str, compiled: Compiled) -> None:
        names: dict[tuple[int, ...], str] = {(): compiled.file.package}
        records = []
        for path, proto in all_messages(compiled.file.message_type):
            names[path] = f"{names[path[:-1]]}.{proto.name}".lstrip(".")
            if not proto.options.map_entry:
                message = compiled.message_class(names[path])()
                random_records.fill(rng, message)
                records.append(
                    (
                        bytes(
                            [0] if path == (0,) else [2 * n for n in (len(path), *path)]
                        ),
                        message,
                    )
                )
        decode = [
            to_base64(prefix + message.SerializeToString())
            for prefix, message in records
        ]
        decoded = self.tidelog(text, random_files.DEPENDENCIES, decode=decode)[
            "decoded"
        ]
        for (prefix, message), ours in zip(records, decoded, strict=True):
            parsed = json_format.Parse(
                ours, type(message)(), descriptor_pool=compiled.pool
            )
            expect_equal("the decoded record", parsed, message)
            theirs = json_format.MessageToJson(message, descriptor_pool=compiled.pool)
            encode = [(message.DESCRIPTOR.full_name, form) for form in (ours, theirs)]
            for encoded in map(
                base64.b64decode,
                self.tidelog(text, random_files.DEPENDENCIES, encode=encode)["encoded"],
            ):
                expect_equal("the message indexes", encoded[: len(prefix)], prefix)
                expect_equal(
                    "the encoded record",
                    type(message).FromString(encoded[len(prefix) :]),
                    message,
                )
            self.counts["records"] += 1

    def check_verdict(self, text: str) -> None:
        is_valid = self.protoc(text) is not None
        error = self.request(text, random_files.DEPENDENCIES).get("error")
        if is_valid != (error is None):
            raise DisagreementError(
                f"the verdict differs\nTidelog: {error}\nprotoc: {self.protoc_said}\n{text}"
            )
        self.counts["damaged but valid files" if is_valid else "invalid files"] += 1

    def check_googles_files(self) -> None:
        """Real files, and the built-in copies of those in google/type."""
        for path in sorted(
            [
                *GOOGLE_APIS.glob("google/type/*.proto"),
                *GOOGLE_APIS.glob("google/rpc/*.proto"),
            ]
        ):
            self.check_file(path.read_text(encoding="utf-8"), {})
        for path in sorted(GOOGLE_APIS.glob("google/type/*.proto")):
            text = f"syntax = 'proto3'; import 'google/type/{path.name}';"
            compiled = self.compile(text)
            for proto in compiled.files[-2].message_type:
                message = compiled.message_class(f"google.type.{proto.name}")()
                random_records.fill(random.Random(1), message)
                schema = f"{text} message M {{ google.type.{proto.name} m = 1; }}"
                record = f'{{"m": {json_format.MessageToJson(message)}}}'
                encoded = base64.b64decode(
                    self.tidelog(schema, {}, encode=[("M", record)])["encoded"][0]
                )
                outer = self.compile(schema).message_class("M").FromString(encoded[1:])
                expect_equal(f"the built-in {proto.name}", str(outer.m), str(message))

    def check_case(self, seed: int) -> None:
        rng = random.Random(seed)
        text = random_files.Generator(rng).file()
        try:
            self.check_records(
                rng, text, self.check_file(text, random_files.DEPENDENCIES)
            )
        except DisagreementError as error:
            raise DisagreementError(f"{error}\n--- the file\n{text}") from None
        for _ in range(3):
            self.check_verdict(random_files.damage(rng, text))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "cases", type=int, nargs="?", default=50, help="the number of random files"
    )
    parser.add_argument(
        "--seed", type=int, default=1, help="the seed of the first file"
    )
    parser.add_argument("--binary", default="target/debug/examples/protobuf_driver")
    arguments = parser.parse_args()
    if not Path(arguments.binary).exists():
        parser.error(
            f"{arguments.binary} does not exist: run `cargo build --workspace --all-targets`"
        )
    failures = 0
    with (
        tempfile.TemporaryDirectory() as directory,
        subprocess.Popen(
            [arguments.binary],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            encoding="utf-8",
        ) as driver,
    ):
        judge = Judge(driver, Path(directory))
        judge.check_googles_files()
        for syntax, texts in INVALID.items():
            for text in texts:
                judge.check_verdict(f"syntax = '{syntax}'; {text}")
        for seed in range(arguments.seed, arguments.seed + arguments.cases):
            try:
                judge.check_case(seed)
            except DisagreementError as error:
                failures += 1
                print(f"FAILED: tests/schemas/protoc-judge 1 --seed {seed}: {error}\n")
    print(
        ", ".join(f"{count} {what}" for what, count in judge.counts.items())
        + f"; {failures} disagreements"
    )
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())

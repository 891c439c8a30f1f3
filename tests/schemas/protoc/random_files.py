"""Generates valid `.proto` files, and damages them."""

import random
import re

# Every generated file may import these. `types.proto` is visible through two public imports.
DEPENDENCIES = {
    "shared/types.proto": """syntax = "proto3"; package shared;
        message Point { sint32 x = 1; sint32 y = 2; }
        enum Level { LEVEL_LOW = 0; LEVEL_HIGH = 1; }""",
    "shared/inner.proto": 'syntax = "proto3"; import public "shared/types.proto";',
    "shared/options.proto": """syntax = "proto2"; package opt;
        import "google/protobuf/descriptor.proto"; import public "shared/inner.proto";
        enum Color { RED = 1; BLUE = -2; }
        message Rule {
          optional string text = 1; repeated sint64 limits = 2; optional Rule inner = 3;
          map<string, double> weights = 4; optional Color color = 5; optional bytes raw = 6;
          repeated group Step = 7 { optional float size = 1; }
          extensions 100 to 200;
        }
        extend Rule { optional bool extra = 100; }"""
    + "".join(
        f"""extend google.protobuf.{kind}Options {{
          optional Rule {kind.lower()}_rule = 50000; repeated string {kind.lower()}_tags = 50001;
          optional double {kind.lower()}_number = 50002;
        }}"""
        for kind in [
            "File",
            "Message",
            "Field",
            "Oneof",
            "Enum",
            "EnumValue",
            "Service",
            "Method",
            "ExtensionRange",
        ]
    ),
}
WELL_KNOWN = {
    "timestamp": ["Timestamp"],
    "duration": ["Duration"],
    "any": ["Any"],
    "empty": ["Empty"],
    "field_mask": ["FieldMask"],
    "struct": ["Struct", "Value", "ListValue"],
    "wrappers": ["Int64Value", "StringValue", "BoolValue", "DoubleValue", "BytesValue"],
}
INTEGERS = [
    "int32",
    "int64",
    "uint32",
    "uint64",
    "sint32",
    "sint64",
    "fixed32",
    "fixed64",
    "sfixed32",
    "sfixed64",
]
NUMBERS = [*INTEGERS, "bool", "float", "double"]
STRINGS = [
    '""',
    '"a b"',
    "'it\\'s'",
    '"\\"\\\\\\n\\t\\001"',
    '"grüße 日本"',
    '"\\u00e9\\x41"',
    '"// {;" "= 1 /*"',
]
FLOATS = ["0", "-0.0", "1.5", "-2", "1e10", "1.25e-7", ".1", "3.4e38"]
STANDARD_OPTIONS = {
    "file": ['java_package = "a.b"', "optimize_for = CODE_SIZE"],
    "oneof": [],
    "extensionrange": [],
}


class Generator:
    """One random file."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.proto3 = rng.random() < 0.5
        self.package = rng.choice(["", "shop", "com.shop.v1", "shop.opt_out"])
        self.count = 0
        self.messages = ["shared.Point"]
        self.enums = {"shared.Level": ["LEVEL_LOW", "LEVEL_HIGH"]}
        self.extendable: list[str] = []

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def name(self, *stems: str) -> str:
        self.count += 1
        return f"{self.rng.choice(stems)}{self.count}"

    def integer(self, value: int) -> str:
        sign = "-" if value < 0 else ""
        return self.rng.choice(
            [
                str(value),
                str(value),
                f"{sign}0x{abs(value):X}",
                f"{sign}0{abs(value):o}",
            ]
        )

    def file(self) -> str:
        imports = ['import "shared/options.proto";']
        for stem in self.rng.sample(sorted(WELL_KNOWN), 3):
            imports.append(
                f'import {self.rng.choice(["", "public "])}"google/protobuf/{stem}.proto";'
            )
            self.messages += [f"google.protobuf.{name}" for name in WELL_KNOWN[stem]]
        self.rng.shuffle(imports)
        parts = ['syntax = "proto3";' if self.proto3 else 'syntax = "proto2";']
        parts += [f"package {self.package};"] if self.package else []
        parts += [*imports, self.statements("file"), self.message(self.package, 0)]
        for _ in range(self.rng.randrange(4)):
            parts.append(
                self.rng.choice([self.message, self.enum, self.extend, self.service])(
                    self.package, 0
                )
            )
        return "".join(
            part + self.rng.choice(["\n", " ", " // a = 1;\n", " /* message X { */\n"])
            for part in parts
        )

    def rule(self, depth: int) -> str:
        choices = [
            f"text: {self.rng.choice(STRINGS)}",
            "limits: [1, -0x10]",
            "limits: 7",
            f"weights {{ key: 'a' value: {self.rng.choice([*FLOATS, '-inf'])} }}",
            "weights: [{ key: 'b', value: 1 }]",
            "color: BLUE",
            'raw: "\\377\\0"',
            "Step { size: 0.1 }",
            "[opt.extra]: true",
            f"inner {self.rule(depth + 1)}" if depth < 2 else "inner <>",
        ]
        return (
            "{ "
            + self.rng.choice([" ", ", ", "; "]).join(
                self.rng.sample(choices, self.rng.randrange(4))
            )
            + " }"
        )

    def options(self, kind: str) -> list[str]:
        if not self.chance(0.25):
            return []
        rule = self.rng.choice(
            [f" = {self.rule(0)}", ".inner.color = RED", ".(opt.extra) = false"]
        )
        choices = [
            *STANDARD_OPTIONS.get(kind, ["deprecated = true"]),
            f"(opt.{kind}_rule){rule}",
            f"(.opt.{kind}_tags) = {self.rng.choice(STRINGS)}",
            f"(opt.{kind}_tags) = 'tag'",
            f"(opt.{kind}_number) = {self.rng.choice(FLOATS)}",
        ]
        return self.rng.sample(choices, self.rng.randint(1, 3))

    def statements(self, kind: str) -> str:
        return "".join(f"option {option};" for option in self.options(kind))

    def bracketed(self, kind: str, more: list[str]) -> str:
        options = more + self.options(kind)
        return f" [{', '.join(options)}]" if options else ""

    def reference(self, full_name: str, scope: str) -> str:
        """A name that means `full_name` in `scope`."""
        forms = [f".{full_name}", full_name]
        parent, _, name = full_name.rpartition(".")
        return self.rng.choice(
            [*forms, name] if f"{scope}.".startswith(f"{parent}.") else forms
        )

    def default(self, kind: str) -> str:
        if kind in self.enums:
            return self.rng.choice(self.enums[kind])
        if kind in INTEGERS:
            top = 2 ** (int(kind[-2:]) - 1)
            return self.integer(
                self.rng.choice(
                    [0, 7, top - 1, 2 * top - 1 if kind[0] in "uf" else -top]
                )
            )
        constants = {
            "bool": ["true", "false"],
            "string": STRINGS,
            "bytes": [*STRINGS, '"\\377\\0"'],
        }
        return self.rng.choice(constants.get(kind, [*FLOATS, "inf", "-inf", "nan"]))

    def field(self, scope: str, depth: int, number: int, place: str) -> str:
        labels = (
            ["", "", "optional", "repeated"]
            if self.proto3
            else ["optional", "optional", "repeated"]
        )
        label = "" if place == "oneof" else self.rng.choice(labels)
        if not self.proto3 and depth < 2 and self.chance(0.1):
            name = self.name("Group", "G_x")
            body = self.body(f"{scope}.{name}".lstrip("."), depth + 1)
            return f"{label} group {name} = {number}{self.bracketed('field', [])} {{ {body} }}"
        kind = self.rng.choice(
            self.rng.choice(
                [NUMBERS, ["string", "bytes"], self.messages, sorted(self.enums)]
            )
        )
        is_scalar = kind not in self.messages
        written = (
            kind
            if is_scalar and kind not in self.enums
            else self.reference(kind, scope)
        )
        name = self.name("f", "snake_case_", "camelCase", "_x", "a__b")
        options = (
            [f'json_name = "j {name}"']
            if place != "extend" and self.chance(0.1)
            else []
        )
        if place == "message" and self.chance(0.15):
            label, written = (
                "",
                f"map<{self.rng.choice([*INTEGERS, 'bool', 'string'])}, {written}>",
            )
        elif label == "repeated":
            if (kind in NUMBERS or kind in self.enums) and self.chance(0.5):
                options.append(f"packed = {self.rng.choice(['true', 'false'])}")
        elif not self.proto3 and is_scalar:
            options += [f"default = {self.default(kind)}"] if self.chance(0.4) else []
            label = "required" if place == "message" and self.chance(0.2) else label
        return f"{label} {written} {name} = {self.integer(number)}{self.bracketed('field', options)};"

    def body(self, scope: str, depth: int) -> str:
        numbers = self.rng.sample([*range(1, 40), 2047, 18999, 20000, 2**29 - 1], 25)
        parts = [self.statements("message")]
        for _ in range(self.rng.randrange(8)):
            choice = self.rng.random()
            if choice < 0.15:
                fields = [
                    self.field(scope, depth, numbers.pop(), "oneof")
                    for _ in range(self.rng.randint(1, 3))
                ]
                parts.append(
                    f"oneof {self.name('choice')} {{ {self.statements('oneof')} {' '.join(fields)} }}"
                )
            elif choice < 0.4 and depth < 2:
                parts.append(
                    self.rng.choice([self.message, self.enum, self.extend])(
                        scope, depth + 1
                    )
                )
            else:
                parts.append(self.field(scope, depth, numbers.pop(), "message"))
        if self.chance(0.3):
            parts.append('reserved 60 to 70, 50; reserved "old", "gone";')
        if not self.proto3 and self.chance(0.4):
            parts.append(
                f"extensions 100 to 2000, 3000{self.bracketed('extensionrange', [])};"
            )
            self.extendable.append(scope)
        return "\n".join(parts)

    def message(self, scope: str, depth: int) -> str:
        name = self.name("Order", "item_")
        full_name = f"{scope}.{name}".lstrip(".")
        self.messages.append(full_name)
        return f"message {name} {{\n{self.body(full_name, depth)}\n}}"

    def enum(self, scope: str, _depth: int) -> str:
        name = self.name("State")
        numbers = [
            0,
            *self.rng.sample([1, 2, 9, -1, 2**31 - 1, -(2**31)], self.rng.randrange(4)),
        ]
        parts = [
            self.statements("enum"),
            "reserved 20 to 30, -5; reserved 'OLD';" if self.chance(0.3) else "",
        ]
        if self.chance(0.2):
            parts.append("option allow_alias = true;")
            numbers.append(self.rng.choice(numbers))
        values = [self.name("VALUE_") for _ in numbers]
        for value, number in zip(values, numbers, strict=True):
            parts.append(
                f"{value} = {self.integer(number)}{self.bracketed('enumvalue', [])};"
            )
        self.enums[f"{scope}.{name}".lstrip(".")] = values
        return f"enum {name} {{ {' '.join(parts)} }}"

    def extend(self, scope: str, depth: int) -> str:
        if not self.extendable:
            return ";"
        extendee = self.reference(self.rng.choice(self.extendable), scope)
        fields = [
            self.field(scope, depth, 100 + int(self.name("")), "extend")
            for _ in range(self.rng.randint(1, 2))
        ]
        return f"extend {extendee} {{ {' '.join(fields)} }}"

    def service(self, scope: str, _depth: int) -> str:
        parts = [self.statements("service")]
        for _ in range(self.rng.randrange(3)):
            ends = [
                self.rng.choice(["", "stream "])
                + self.reference(self.rng.choice(self.messages), scope)
                for _ in "io"
            ]
            tail = self.rng.choice([";", f"{{ {self.statements('method')} }}"])
            parts.append(
                f"rpc {self.name('Call')}({ends[0]}) returns ({ends[1]}){tail}"
            )
        return f"service {self.name('Api')} {{ {' '.join(parts)} }}"


def damage(rng: random.Random, text: str) -> str:
    """Deletes, repeats or replaces one token. Most results are invalid."""
    tokens = list(
        re.finditer(
            r"""//.*|/\*.*?\*/|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\w+|\S""", text
        )
    )
    token = rng.choice(tokens)
    alike = [
        other[0] for other in tokens if other[0][0].isdigit() == token[0][0].isdigit()
    ]
    replacement = rng.choice(
        ["", f"{token[0]} {token[0]}", rng.choice(alike), rng.choice(alike)]
    )
    damaged = f"{text[: token.start()]} {replacement} {text[token.end() :]}"
    # Unlike protoc, Tidelog accepts an empty statement in `oneof` and `extend`.
    return re.sub(r"([;{}])(\s*;)+", r"\1", damaged)

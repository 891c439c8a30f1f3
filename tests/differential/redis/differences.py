"""The differences that docs/reference/redis.md lists."""

import dataclasses
import re
from collections.abc import Callable

from ..framework.differences import Difference, Rule
from ..framework.observation import Observation
from ..framework.script import Script
from .connection import Reply
from .generator import steps

NULLS = ("$-1", "_")

# Takes the name of a field, and its values on Redis and on Tidelog.
Condition = Callable[[str, str, str], bool]


def _adopt(expected: Reply, actual: Reply, applies: Condition) -> Reply:
    if isinstance(expected, str) or isinstance(actual, str):
        return expected
    if len(expected) != len(actual):
        return expected
    adopted: list[Reply] = []
    for name, own, other in zip(["", *expected], expected, actual):
        if isinstance(name, str) and isinstance(own, str) and isinstance(other, str):
            adopted.append(other if applies(name, own, other) else own)
        else:
            adopted.append(_adopt(own, other, applies))
    return adopted


def _field_rule(applies: Condition) -> Rule:
    """Expects Tidelog's value of the fields that meet the condition."""

    def rule(_: Script, expected: Observation, actual: Observation) -> Observation:
        if "reply" not in expected.facts or "reply" not in actual.facts:
            return expected
        reply = _adopt(expected.facts["reply"], actual.facts["reply"], applies)
        return dataclasses.replace(expected, facts={"reply": reply})

    return rule


def _is_radix_tree(name: str, _: str, actual: str) -> bool:
    return name.startswith("radix-tree-") and actual == ":0"


def _is_id_without_time(name: str, expected: str, actual: str) -> bool:
    is_last = name in ("last-generated-id", "last-delivered-id")
    return (
        is_last
        and bool(re.fullmatch(r"0-\d+", actual))
        and expected == f"@{actual[2:]}"
    )


def _is_unknown_lag(name: str, expected: str, actual: str) -> bool:
    return (
        name in ("lag", "entries-read") and expected in NULLS and actual.startswith(":")
    )


def _counts_trimmed(name: str, expected: str, actual: str) -> bool:
    are_numbers = expected.startswith(":") and actual.startswith(":")
    return (
        name == "entries-read" and are_numbers and int(actual[1:]) > int(expected[1:])
    )


TWO_ENTRIES = "XADD s * a 1; XADD s * a 2"

DIFFERENCES = (
    Difference(
        "radix-tree", steps("XADD s * a 1; XINFO STREAM s"), _field_rule(_is_radix_tree)
    ),
    Difference(
        "id-of-emptied-stream",
        steps("XADD s * a 1; XTRIM s MAXLEN 0; XINFO STREAM s"),
        _field_rule(_is_id_without_time),
    ),
    Difference(
        "lag-is-known",
        steps(f"{TWO_ENTRIES}; XADD s * a 3; XGROUP CREATE s g @2; XINFO GROUPS s"),
        _field_rule(_is_unknown_lag),
    ),
    Difference(
        "trimmed-count-as-read",
        steps(
            f"{TWO_ENTRIES}; XGROUP CREATE s g 0; XREADGROUP GROUP g c COUNT 1 STREAMS s >; "
            "XTRIM s MAXLEN 0; XREADGROUP GROUP g c STREAMS s >; XINFO GROUPS s"
        ),
        _field_rule(_counts_trimmed),
    ),
    Difference(
        "group-after-the-end",
        steps(
            "XGROUP CREATE s g 99999999999999 MKSTREAM; XADD s * a 1; XREADGROUP GROUP g c STREAMS s >"
        ),
    ),
    Difference(
        "error-aborts-transaction",
        steps("MULTI; XADD s MAXLEN -1 * a 1; EXEC"),
    ),
    Difference("explicit-ids", steps("XADD s 1-1 a 1"), missing_feature=True),
    Difference("xsetid", steps("XADD s * a 1; XSETID s @1"), missing_feature=True),
    Difference(
        "xclaim-lastid",
        steps("XADD s * a 1; XGROUP CREATE s g 0; XCLAIM s g c 0 @1 LASTID @1"),
        missing_feature=True,
    ),
)

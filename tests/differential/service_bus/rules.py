"""The rules that scripts use, with their meaning ("Topic filters and actions")."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Rule:
    # The rule's `Properties` in the emulator's configuration file.
    definition: Mapping[str, Any]
    # Takes the message's application properties, and its subject as the entry `subject`.
    matches: Callable[[Mapping[str, Any]], bool]
    # Returns the properties after the rule's action.
    changes: Callable[[Mapping[str, Any]], Mapping[str, Any]] = dict


def _sql(expression: str) -> dict[str, Any]:
    return {"FilterType": "Sql", "SqlFilter": {"SqlExpression": expression}}


def _correlation(**fields: Any) -> dict[str, Any]:
    return {"FilterType": "Correlation", "CorrelationFilter": fields}


def _relabel(has: Mapping[str, Any]) -> dict[str, Any]:
    kept = {name: value for name, value in has.items() if name != "colour"}
    # The copy of a rule with an action names that rule.
    return kept | {"size": has["size"] + 10, "subject": "seen", "RuleName": "rule"}


ACTION = "SET size = size + 10; SET sys.Label = 'seen'; REMOVE colour"
RULES = {
    "relabelled": Rule(
        _sql("size > 0") | {"Action": {"SqlExpression": ACTION}},
        lambda has: "size" in has,
        _relabel,
    ),
    "none": Rule(_sql("1=0"), lambda _: False),
    "large": Rule(_sql("size > 1"), lambda has: has.get("size", 0) > 1),
    "sizeless": Rule(_sql("NOT EXISTS(size)"), lambda has: "size" not in has),
    "reddish": Rule(
        _sql("colour LIKE 'r%' OR sys.Label = 'urgent'"),
        lambda has: has.get("colour", "")[:1] == "r" or has.get("subject") == "urgent",
    ),
    # A correlation filter compares strings with their case, and needs all of its conditions.
    "red": Rule(
        _correlation(Properties={"colour": "red"}),
        lambda has: has.get("colour") == "red",
    ),
    "urgent and small": Rule(
        _correlation(Label="urgent", Properties={"size": 1}),
        lambda has: (has.get("subject"), has.get("size")) == ("urgent", 1),
    ),
}

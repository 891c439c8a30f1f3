"""Known differences: their lists in docs/reference, and their counterparts in a suite."""

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from .observation import Message, Observation
from .script import Script

# The start of the reason for a feature that Tidelog lacks.
NOT_IMPLEMENTED = "Not implemented"

# Takes the steps so far, and the last step's observations of the reference and of Tidelog. Returns the reference's
# observation, changed only in the detail in which Tidelog is known to differ. The rest is still compared.
Rule = Callable[[Script, Observation, Observation], Observation]
Fields = dict[str, Any]


def field_rule(change: Callable[[Message, Message], Fields]) -> Rule:
    """The rule that changes the fields of each message that both sides delivered. The reference's comes first."""

    def rule(_: Script, expected: Observation, actual: Observation) -> Observation:
        unpaired = list(actual.messages)
        messages = []
        for theirs in expected.messages:
            same = (
                m for m in unpaired if (m.source, m.id) == (theirs.source, theirs.id)
            )
            if ours := next(same, None):
                unpaired.remove(ours)
            messages.append(
                replace(theirs, fields=change(theirs, ours)) if ours else theirs
            )
        return replace(expected, messages=messages)

    return rule


@dataclass(frozen=True)
class Difference:
    # The name in the list.
    name: str
    # A script that shows the difference. The suite fails once it no longer does.
    example: Script
    # None if the generator avoids the difference.
    rule: Rule | None = None
    # The example uses a feature that Tidelog lacks, so the reference's guarantees do not apply to it. Such a difference
    # has no rule, and its reason in the list begins with NOT_IMPLEMENTED.
    missing_feature: bool = False


@dataclass(frozen=True)
class Entry:
    name: str
    description: str
    reason: str


def parse_list(page: str, reference: str) -> list[Entry]:
    """The entries in the section "Known differences from REFERENCE", including its subsections.

    An entry is a list item of the form `- Description. *Reason:* Reason. <!-- some-name -->`, whose further lines are
    indented. Raises ValueError for any other list item or table row in the section, and for a name outside an entry,
    because the suite would not check such a difference.
    """
    entries = []
    for block in re.split(r"\n(?! +\S)", _section(page, reference)):
        text = " ".join(block.split())
        if not re.match(r"([-*+]|\d+[.)]) |\|", text) and "<!--" not in text:
            continue
        parts = re.fullmatch(r"- (.+) \*Reason:\* (.+) <!-- (.+) -->", text)
        if not parts or text.count("<!--") > 1:
            raise ValueError(f"an entry needs a text, a reason and one name: {text}")
        description, reason, name = parts.groups()
        if not re.fullmatch(r"[a-z0-9]+(-[a-z0-9]+)*", name):
            raise ValueError(f"a name must have the form `some-name`: {text}")
        entries.append(Entry(name, description, reason))
    return entries


def _section(page: str, reference: str) -> str:
    """The text between the reference's heading and the next heading of the same level."""
    heading = f"## Known differences from {reference}"
    sections = (part.partition("\n") for part in re.split(r"(?m)^(?=## )", page))
    return "\n".join(text for first, _, text in sections if first == heading)


def disagreements(entries: Sequence[Entry], known: Sequence[Difference]) -> list[str]:
    """Describes each way in which the lists and the suite contradict each other."""
    reasons = {entry.name: entry.reason for entry in entries}
    names = [difference.name for difference in known]
    listed = [entry.name for entry in entries]
    errors = [f"`{name}` is listed twice" for name in _repeated(listed)]
    errors += [f"the suite defines `{name}` twice" for name in _repeated(names)]
    errors += [
        f"`{name}` is listed, but the suite does not know it"
        for name in reasons
        if name not in names
    ]
    for difference in known:
        name = difference.name
        if name not in reasons:
            errors.append(f"the suite knows `{name}`, but it is not listed")
        elif difference.missing_feature != reasons[name].startswith(NOT_IMPLEMENTED):
            errors.append(
                f'the reason for `{name}` must begin with "{NOT_IMPLEMENTED}" if and only if it is a missing feature'
            )
        if difference.missing_feature and difference.rule:
            errors.append(f"`{name}` is a missing feature, so it cannot have a rule")
    return errors


def _repeated(names: Iterable[str]) -> list[str]:
    listed = list(names)
    return sorted({name for name in listed if listed.count(name) > 1})

"""What clients observe in one step, and the guarantees that no known difference can excuse."""

import enum
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any


class Guarantee(enum.Enum):
    """What the reference promises about a delivery."""

    # The message is delivered, and in this order among the others of its source and lane.
    ORDER = enum.auto()
    # The message is delivered, in any order.
    DELIVERY = enum.auto()
    # Nothing, as for a duplicate. The delivery is still compared, but a known difference may excuse its absence.
    NONE = enum.auto()


@dataclass(frozen=True)
class Message:
    """One delivery."""

    # The scope of the order: a queue, a subscription or a message group.
    source: str
    # The identity that the script gave the message, usually its body.
    id: str
    # Everything else to compare, such as the receiver, flags and headers.
    fields: dict[str, Any] = field(default_factory=dict)
    guarantee: Guarantee = Guarantee.ORDER
    # A part of the source whose interleaving with the other parts the reference does not promise. The interleaving is
    # still compared, but a known difference may excuse it.
    lane: str = ""


@dataclass(frozen=True)
class Observation:
    """Plain data without times, generated identifiers or the namespace."""

    # Responses, error codes and counts, by name.
    facts: dict[str, Any] = field(default_factory=dict)
    messages: Sequence[Message] = ()
    # The name of a known difference that this step has provoked, and after which the sides have different states. If
    # the reference reports it, the comparison ends before this step.
    divergence: str | None = None

    def entries(self) -> dict[str, Any]:
        """The comparable form, in which only the order that the reference guarantees is significant."""
        entries = dict(self.facts)
        ordered = [m for m in self.messages if m.guarantee is Guarantee.ORDER]
        others = [m for m in self.messages if m.guarantee is not Guarantee.ORDER]
        others.sort(key=lambda m: (m.id, repr(sorted(m.fields.items()))))
        for message in ordered + others:
            delivered = entries.setdefault(f"messages of {message.source}", [])
            delivered.append({"id": message.id} | message.fields)
        return entries


def differing_entries(expected: Observation, actual: Observation) -> list[str]:
    left, right = expected.entries(), actual.entries()
    return [
        name
        for name in left | right
        if name not in left or name not in right or left[name] != right[name]
    ]


def broken_guarantee(
    expected: Sequence[Observation], actual: Sequence[Observation]
) -> str | None:
    """Describes a message that Tidelog lost or reordered in a whole script. Additional deliveries are permitted."""
    promised = [m for o in expected for m in o.messages]
    delivered = [m for o in actual for m in o.messages]
    missing = _counts(m for m in promised if m.guarantee is not Guarantee.NONE)
    for source, identity in missing - _counts(delivered):
        return f"Tidelog lost a delivery of the message {identity} of {source}"
    remaining = {
        (source, lane): iter([m.id for m in delivered if m.source == source])
        for source, lane in {(m.source, m.lane) for m in promised}
    }
    for message in promised:
        # `in` consumes the iterator up to the match, which makes this a test for a subsequence.
        if (
            message.guarantee is Guarantee.ORDER
            and message.id not in remaining[message.source, message.lane]
        ):
            return f"Tidelog delivered the message {message.id} of {message.source} out of order"
    return None


def _counts(messages: Iterable[Message]) -> Counter[tuple[str, str]]:
    return Counter((message.source, message.id) for message in messages)

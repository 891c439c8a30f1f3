"""Checks what was stored, received and discarded, without a model of any protocol.

The ledger keeps every path that users have set up. A message may be in a queue if the rules have allowed some way
there at some time since it was sent. It may be missing from a queue only for a reason that applies to that queue.
"""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field

from .rules import DEFAULT, Rights

# The kinds of entries that only their own protocol may empty, change or delete.
GUARDED = {
    "bus topic": "bus",
    "bus subscription": "bus",
    "pubsub topic": "pubsub",
    "pubsub subscription": "pubsub",
    "redis stream": "redis",
    "sns topic": "sqs",
    "sns subscription": "sqs",
}


class Violation(Exception):
    pass


@dataclass
class Message:
    author: str
    # The index of the rules under which it was sent.
    since: int
    exchange: str
    key: str
    # Whether the rules let the author write to the exchange, or else to the queue or topic.
    is_allowed: Callable[[Rights], bool]


@dataclass
class Entry:
    kind: str
    creator: str
    # The entry with which this one was created, or that it subscribes to.
    parent: str | None
    stored: set[str] = field(default_factory=set)
    received: set[str] = field(default_factory=set)
    # The confirmed messages that must arrive.
    due: set[str] = field(default_factory=set)
    # The reasons for discards that a setting or an action has given.
    excuses: set[str] = field(default_factory=set)
    forwards: bool = False


class Ledger:
    def __init__(self) -> None:
        self.history: list[Rights] = []
        self.messages: dict[str, Message] = {}
        self.entries: dict[str, Entry] = {}
        self.bindings: dict[str, set[str]] = defaultdict(set)
        self.alternates: dict[str, set[str]] = defaultdict(set)
        # The exchanges and keys to which a queue passes messages or dead letters, and the users who may own those paths.
        self.targets: dict[str, set[tuple[str, str | None]]] = defaultdict(set)
        self.owners: dict[str, set[str]] = defaultdict(set)

    def _reach(self, message: Message) -> set[str]:
        history = self.history[message.since :]
        seen: set[tuple[str, str]] = set()

        def ever(question: Callable[..., bool], *arguments: str) -> bool:
            return any(question(rights, *arguments) for rights in history)

        def route(user: str, exchange: str, key: str, visited: frozenset[str]) -> None:
            if not exchange and ever(Rights.may_send, user, key):
                store(key, key)
            for name in self.bindings[exchange]:
                store(name, key)
            for other in self.alternates[exchange] - visited:
                route(user, other, key, visited | {other})

        def reaches_all(rights: Rights, user: str, key: str) -> bool:
            return rights.on_topic(user, "WRITE", DEFAULT) and not rights.has(
                user, "deny", "WRITE", key
            )

        def store(name: str, key: str) -> None:
            if (name, key) in seen:
                return
            seen.add((name, key))
            for user in self.owners[name]:
                for exchange, fixed in (
                    self.targets[name]
                    if ever(Rights.on_queue, user, "READ", name)
                    else ()
                ):
                    if not exchange and not fixed and ever(reaches_all, user, key):
                        store(key, key)
                    if (fixed and not exchange) or ever(
                        Rights.on_exchange, user, "WRITE", exchange or DEFAULT
                    ):
                        route(user, exchange, fixed or key, frozenset())

        if message.is_allowed(history[0]):
            if message.exchange:
                route(message.author, message.exchange, message.key, frozenset())
            else:
                store(message.key, message.key)
        return {name for name, _ in seen}

    def check_stored(self, name: str, bodies: list[str]) -> None:
        known = self.entries[name].stored if name in self.entries else set()
        for body in set(bodies) - known:
            if name not in self._reach(self.messages[body]):
                raise Violation(f"forbidden write: {name} has stored {body}")
            known.add(body)

    def check_received(
        self, user: str, name: str, body: str, since: int, is_browsing: bool = False
    ) -> None:
        entry = self.entries.get(name) or Entry("topic", "", None)
        source = entry.parent or ""

        def is_allowed(rights: Rights) -> bool:
            if (
                name.startswith("Consumer.")
                and not name.endswith(".dlq")
                and entry.kind in ("queue", "bus queue")
                and not rights.on_exchange(user, "READ", "amq.topic")
            ):
                return False
            if entry.kind == "bus subscription" and (
                rights.has(user, "deny", "READ", source)
                or (
                    user == entry.creator
                    and not rights.on_exchange(user, "READ", source)
                )
            ):
                return False
            if is_browsing:
                return rights.on_queue(user, "READ", name)
            return rights.may_consume(
                user,
                name,
                source
                if entry.kind.endswith("subscription")
                and entry.kind != "bus subscription"
                else name,
            )

        if not any(
            map(is_allowed, self.history[max(since, self.messages[body].since) :])
        ):
            raise Violation(
                f"forbidden delivery: {user} has received {body} from the {entry.kind} {name}"
            )
        if not is_browsing:
            if entry.forwards:
                raise Violation(
                    f"stolen message: {user} has consumed {body} from the {entry.kind} {name}"
                )
            entry.received.add(body)

    def applies(self, protocol: str, name: str) -> bool:
        return (
            name in self.entries
            and GUARDED.get(self.entries[name].kind, protocol) == protocol
        )

    def excuse(self, protocol: str, name: str, *reasons: str) -> None:
        if self.applies(protocol, name):
            self.entries[name].excuses.update(reasons)

    def deleted_with(self, protocol: str, name: str) -> set[str]:
        """The entries that a deletion may remove."""
        if not self.applies(protocol, name):
            return set()
        parts = (
            part
            for part, it in self.entries.items()
            if it.parent == name and it.kind.startswith(protocol)
        )
        return {name}.union(*(self.deleted_with(protocol, part) for part in parts))

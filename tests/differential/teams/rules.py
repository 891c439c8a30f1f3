"""ACLs and RabbitMQ's permissions, and what the manual says that they allow."""

import re
from dataclasses import dataclass
from typing import Any, NamedTuple

from confluent_kafka import admin

DEFAULT = "amq.default"


class Rule(NamedTuple):
    user: str
    # allow, deny, group or permission
    kind: str
    # READ, WRITE, CREATE, DELETE, ALTER_CONFIGS or ALL
    operation: str
    # A name, or a prefix followed by a star.
    name: str

    def covers(self, name: str) -> bool:
        return (
            name.startswith(self.name[:-1])
            if self.name.endswith("*")
            else name == self.name
        )

    def acl(self, form: Any) -> Any:
        name, is_prefix = self.name.removesuffix("*"), self.name.endswith("*")
        if self.kind == "permission":
            name, is_prefix = (
                f"permission:/:^{re.escape(name)}{'' if is_prefix else '$'}",
                False,
            )
        return form(
            "GROUP" if self.kind == "group" else "TOPIC",
            name,
            "PREFIXED" if is_prefix else "LITERAL",
            f"User:{self.user}",
            "*",
            admin.AclOperation[self.operation],
            "DENY" if self.kind == "deny" else "ALLOW",
        )


@dataclass(frozen=True)
class Rights:
    rules: frozenset[Rule]
    # The topics of Kafka's applications and of MQTT, which no permission covers.
    topics: frozenset[str]

    def has(self, user: str, kind: str, operation: str, name: str) -> bool:
        return any(
            (it.user, it.kind) == (user, kind)
            and it.operation in (operation, "ALL")
            and it.covers(name)
            for it in self.rules
        )

    def _may(self, user: str, operation: str, name: str, matched: str | None) -> bool:
        has_permission = matched is not None and self.has(
            user, "permission", operation, matched
        )
        is_allowed = has_permission or self.has(user, "allow", operation, name)
        return user == "admin" or (
            is_allowed and not self.has(user, "deny", operation, name)
        )

    def on_topic(self, user: str, operation: str, name: str) -> bool:
        return self._may(user, operation, name, None)

    def on_exchange(self, user: str, operation: str, name: str) -> bool:
        return self._may(user, operation, name, name)

    def on_queue(self, user: str, operation: str, name: str) -> bool:
        return self._may(user, operation, name, None if name in self.topics else name)

    def may_send(self, user: str, name: str) -> bool:
        """Whether the user may publish to a queue through the default exchange."""
        return self._may(user, "WRITE", name, None if name in self.topics else DEFAULT)

    def may_consume(self, user: str, name: str, topic: str) -> bool:
        has_permission = topic not in self.topics and self.has(
            user, "permission", "READ", name
        )
        return self.on_queue(user, "READ", topic) and (
            has_permission or self.has(user, "group", "READ", name)
        )

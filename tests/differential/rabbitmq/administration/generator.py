"""Generates scripts about access, or about the settings of a virtual host."""

import itertools
from random import Random
from typing import Any

from ...framework.script import Script, Step

USERS = ("ann", "bob")
PASSWORDS = ("one", "twö")
TAGS = ("", "management", "monitoring, custom", ["policymaker"])
EXPRESSIONS = (
    *(".*",) * 4,
    "",
    "^$",
    "job",
    r"^(amq\.default|mail\..*)$",
    r"^(?!amq\.)",
    r"^amq\.|[13579]$",
    "^celery@",
)
NAMES = ("jobs", "mail.", "celery@host", "my-job")
TYPES = ("classic", "quorum", "stream")
APPLY_TO = ("all", "queues", "queues", "classic_queues", "quorum_queues", "streams")
DEFINITIONS = (
    *({"max-length": limit} for limit in (1, 2, 3, 4)),
    {"max-length-bytes": 1_000_000},
    {"max-age": "1h"},
    {"max-age": "5w"},
    {"max-age": "7D", "max-length-bytes": 1_000_000},
    {"max-age": "7D", "max-length": 2},
    {"max-length": 2, "delivery-limit": 5},
    {"max-length": 3, "dead-letter-exchange": "none"},
    {"stream-max-segment-size-bytes": 1_000_000},
    {},
)
HASHED = (
    {"hash-header": "h"},
    *(
        {"hash-property": name}
        for name in ("message_id", "correlation_id", "timestamp")
    ),
    {"hash-property": "type"},
    {"hash-header": "h", "hash-property": "message_id"},
)


class Generator:
    def __init__(self, random: Random) -> None:
        self._random = random
        self._numbers = itertools.count()
        self._queues: list[str] = []

    def script(self) -> Script:
        script = self._access() if self._random.random() < 0.5 else self._settings()
        return [step | {"op": f"admin_{step['op']}"} for step in script]

    def _access(self) -> Script:
        script = [self._put_user(user) for user in USERS]
        script += [self._put_permission(user) for user in USERS]
        script += [self._declare(), self._declare()]
        for _ in range(25):
            user, queue = self._pick(*USERS), self._pick(*self._queues)
            use = {"by": user, "queue": queue}
            changes = (
                self._put_user(user),
                self._put_permission(user),
                self._put_permission(user) | {"by": self._pick(*USERS)},
                {"op": "log_in", "user": user, "password": self._pick(*PASSWORDS)},
                {"op": self._pick("delete_user", "delete_permission"), "user": user},
            )
            uses = (
                use | {"op": "publish", "exchange": self._pick("", "amq.direct")},
                use | {"op": self._pick("bind", "bind", "purge", "purge", "delete")},
            )
            step = self._pick(*changes, *uses * 4, None, None, None)
            # A user declares only new names, because of the difference `redeclare-without-configure`.
            script.append(step or self._declare() | {"by": "ann"})
        return script

    def _settings(self) -> Script:
        script = [self._hash(), self._filter()]
        for _ in range(4):
            script.append({"op": "default_type", "type": self._pick(*TYPES)})
            arguments = self._pick({}, {}, {"x-queue-type": self._pick(*TYPES)})
            step = self._declare() | {"arguments": arguments}
            step["auto_delete"] = not arguments and self._random.random() < 0.2
            script += [step] * self._pick(1, 2)
            script += [self._policy() for _ in range(3)]
            script += [{"op": "fill", "queue": queue} for queue in self._queues[-2:]]
        return script

    def _put_user(self, user: str) -> Step:
        # Ann declares queues, so the difference `administrator-declares` would apply to her.
        tags = self._pick(*TAGS, *[["administrator"]] * 2 * (user != "ann"))
        step = {"op": "put_user", "user": user, "tags": tags}
        if self._random.random() < 0.08:
            return step | {"password": ""}
        algorithm = self._pick(None, "md5", "sha256", "sha512")
        return step | {"password": self._pick(*PASSWORDS), "hash": algorithm}

    def _put_permission(self, user: str) -> Step:
        rights = ("configure", "write", "read")
        step = {right: self._pick(*EXPRESSIONS) for right in rights}
        return {"op": "put_permission", "user": user} | step

    def _declare(self) -> Step:
        self._queues.append(f"{self._pick(*NAMES)}{next(self._numbers)}")
        return {"op": "declare", "queue": self._queues[-1]}

    def _policy(self) -> Step:
        return {
            "op": "policy",
            "kind": self._pick("policies", "operator-policies"),
            # The priority is also the name, because policies of equal priority have no defined winner.
            "priority": self._pick(0, 1),
            "pattern": self._pick(".", ".", "job"),
            "apply-to": self._pick(*APPLY_TO),
            "definition": self._pick(*DEFINITIONS),
        }

    def _hash(self) -> Step:
        return {"op": "hash", "name": "hashed", "arguments": self._pick(*HASHED)}

    def _filter(self) -> Step:
        return {
            "op": "filter",
            "name": "filtered",
            "values": self._random.choices(("eu", "us", "asia", None), k=8),
            "wanted": self._random.sample(("eu", "us"), self._pick(0, 1, 2)),
            "unfiltered": self._pick(False, True),
        }

    def _pick(self, *values: Any) -> Any:
        return self._random.choice(values)

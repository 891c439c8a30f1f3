"""Generates scripts for three ordinary clients and two shared subscriptions."""

from collections.abc import Callable
from random import Random

from ..framework.script import Script, Step
from .driver import group_of, session_expiry

STEPS = 45
# The protocol level of a bridge, whose subscriptions have No Local and Retain As Published.
BRIDGE = 0x84
TOPICS = (
    "a",
    "a/",
    "a/x",
    "a/x",
    "a/y",
    "a/x/y",
    "A/x",
    "b",
    "b//ü",
    "b/x",
    "bb",
    "c",
    "c",
)
# The filters of a client are from one family, in which no two overlap.
FAMILIES = (("a/+", "b/#", "c"), ("#",), ("+/x", "+/y", "+"), ("a/#", "+//+", "c"))
DEVICES = ("d1", "d2", "d3")
# The group `pool` has members with clean sessions, and `solo` has one member with a persistent session.
MEMBERS = ("member-pool1", "member-pool2", "member-solo1")
SHARED_FILTER = "+/x"
# Each short interval makes its step wait for several seconds.
SHORT_INTERVALS_MAX = 2


class Wills:
    """Follows the wills of a script, to avoid `will-on-takeover` and `will-at-session-end`."""

    def __init__(self) -> None:
        # The CONNECT of each client whose will is neither published nor withdrawn.
        self._pending: dict[str, Step] = {}

    def clean_start(self, client: str) -> bool | None:
        """The flag that the client's next CONNECT must have, if that matters."""
        hello = self._pending.get(client)
        if hello is None or session_expiry(hello) == "none":
            return None
        return "delay" not in hello["will"]

    def follow(self, step: Step) -> None:
        client = step["client"]
        hello = self._pending.get(client)
        if step["op"] == "connect":
            self._pending.pop(client, None)
            if "will" in step:
                self._pending[client] = step
        elif step["op"] == "disconnect" and hello:
            is_long = hello["will"].get("delay") == session_expiry(hello) == "long"
            if step.get("reason") == 0 or not is_long:
                del self._pending[client]


def avoids_known_differences(script: Script) -> bool:
    wills = Wills()
    options: dict[str, set[tuple[bool, bool]]] = {}
    for step in script:
        client, more = step["client"], step.get("options", {})
        if step["op"] == "connect":
            if wills.clean_start(client) not in (None, step.get("clean", False)):
                return False
        elif step["op"] == "subscribe":
            options.setdefault(client, set()).add(
                ("no_local" in more, "as_published" in more)
            )
        wills.follow(step)
    return all(len(used) == 1 for used in options.values())


class Generator:
    def __init__(self, random: Random) -> None:
        self._random = random
        self._families = {name: random.choice(FAMILIES) for name in DEVICES}
        self._connected: list[str] = []
        self._wills = Wills()
        # A client that uses only version 5, or is a bridge, has these options in all its subscriptions: see `resubscription`.
        self._options = {
            name: self._some(0.35, no_local=1, as_published=1) for name in DEVICES
        }
        self._payloads = 0
        self._short_intervals = random.randint(0, SHORT_INTERVALS_MAX)

    def script(self) -> Script:
        operations: dict[Callable[[str], Step], int] = {
            self._publish: 9,
            self._subscribe: 5,
            self._unsubscribe: 1,
            self._disconnect: 3,
            self._connect: 1,
            self._acknowledge: 1,
        }
        script = []
        for _ in range(STEPS):
            client = self._random.choice(DEVICES * 3 + MEMBERS)
            [operation] = self._random.choices(
                list(operations), list(operations.values())
            )
            if client not in self._connected:
                # A session stays without a connection while the others publish.
                stays = self._connected and self._chance(0.5)
                client = self._random.choice(self._connected) if stays else client
                operation = self._publish if stays else self._connect
            script.append({"client": client} | operation(client))
            self._wills.follow(script[-1])
        return script

    def _chance(self, share: float) -> bool:
        return self._random.random() < share

    def _interval(self) -> str:
        if self._short_intervals and self._chance(0.3):
            self._short_intervals -= 1
            return "short"
        return "long"

    def _some(self, share: float, **entries: object) -> Step:
        return {name: value for name, value in entries.items() if self._chance(share)}

    def _message(self) -> Step:
        self._payloads += 1
        return {
            "topic": self._random.choice(TOPICS),
            "payload": f"m{self._payloads}",
            "qos": self._random.randint(0, 2),
        } | self._some(0.25, retain=True, details=True)

    def _connect(self, client: str) -> Step:
        if client not in self._connected:
            self._connected.append(client)
        step, clean = self._hello(client), self._wills.clean_start(client)
        return step if clean is None else step | {"clean": clean}

    def _hello(self, client: str) -> Step:
        options = self._options.get(client, {})
        versions = {0: [3, 4, 4, 5, 5, 5], 1: [5], 2: [5, BRIDGE, BRIDGE]}[len(options)]
        step: Step = {"op": "connect", "version": self._random.choice(versions)}
        if group_of(client) == "pool":
            return step | {"clean": True}
        step |= self._some(0.2, clean=True)
        if step["version"] == 5 and self._chance(0.85):
            step["expiry"] = self._interval()
        if client in MEMBERS:
            return step
        if self._chance(0.4):
            step["will"] = self._message()
            if "expiry" in step and self._chance(0.5):
                step["will"]["delay"] = self._interval()
        return step | self._some(0.2, holds=True)

    def _disconnect(self, client: str) -> Step:
        self._connected.remove(client)
        # The reason 4 asks for the will.
        return {"op": "disconnect", "reason": self._random.choice([None, 0, 0, 4])}

    def _filter(self, client: str) -> str:
        return self._random.choice(self._families.get(client, (SHARED_FILTER,)))

    def _subscribe(self, client: str) -> Step:
        step: Step = {"op": "subscribe", "filter": self._filter(client)}
        if client in MEMBERS:
            return step | {"qos": 1}
        options = self._options[client] | self._some(
            0.25,
            retain_handling=self._random.randint(1, 2),
            id=self._random.randint(1, 300),
        )
        return step | {"qos": self._random.choice([0, 1, 1, 2, 2]), "options": options}

    def _unsubscribe(self, client: str) -> Step:
        return {"op": "unsubscribe", "filter": self._filter(client)}

    def _publish(self, _: str) -> Step:
        step = {"op": "publish"} | self._message() | self._some(0.2, repeats=True)
        if step.get("retain") and self._chance(0.25):
            step["payload"] = ""
        if self._chance(0.2):
            step["expiry"] = self._interval()
        return step

    def _acknowledge(self, _: str) -> Step:
        return {"op": "acknowledge"}

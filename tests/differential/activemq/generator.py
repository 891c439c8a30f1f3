"""Generates scripts for STOMP clients, JMS clients, or both."""

import itertools
from collections.abc import Callable
from random import Random
from typing import Any

from ..framework.script import Script, Step
from .client import GROUP
from .driver import SHARED_QUEUE

STOMP_CLIENTS = ("stomp-a", "stomp-b", "stomp-c")
JMS_CLIENTS = ("jms-auto", "jms-client", "jms-tx")
VIRTUAL_TOPIC = "/topic/VirtualTopic.t"
VIRTUAL_QUEUE = "/queue/Consumer.A.VirtualTopic.t"
QUEUES = ("/queue/q0", "/queue/q0", "/queue/q1", SHARED_QUEUE, VIRTUAL_QUEUE)
# Only senders use these, because a consumer of several queues gets their messages in no defined order.
COPYING = ("/queue/q0,q1", "/queue/q1,/topic/t.a", VIRTUAL_TOPIC)
TOPICS = ("/topic/t.a", "/topic/t.a", "/topic/t.b", "/topic/t.a.b")
TOPIC_PATTERNS = (*TOPICS, "/topic/t.*", "/topic/t.>", "/topic/t.a.>", "/topic/t.*.b")
COLOURS = ("red", "green", "blue")
TEXT_CONDITIONS = (
    *(f"colour = '{colour}'" for colour in COLOURS),
    "colour <> 'red'",
    "colour IN ('red', 'blue')",
    "colour NOT IN ('red')",
    "colour LIKE '%e_'",
    "colour NOT LIKE 'g%'",
    "colour IS NULL",
    "size IS NOT NULL",
    f"{GROUP} = 'g0'",
)
NUMBER_CONDITIONS = (
    "size = 2",
    "size <> 2",
    "size > 2",
    "size BETWEEN 2 AND 9",
    "size NOT BETWEEN 1 AND 2",
)
# ActiveMQ fails a send if a selector calculates with a STOMP header, which is a string.
ARITHMETIC_CONDITIONS = ("size * 2 <= 4.5", "size - 1 = 1")


class Generator:
    def __init__(self, random: Random, admits: Callable[[Script], bool]) -> None:
        self._random = random
        self._admits = admits
        self._script: Script = []
        self._numbers = itertools.count(1)
        # The senders of a script use one protocol, because the protocols have different default priorities.
        self._senders = self._pick(STOMP_CLIENTS, JMS_CLIENTS)
        self._is_mixed = self._chance(0.25)
        self._clients = STOMP_CLIENTS + JMS_CLIENTS if self._is_mixed else self._senders
        self._topic_share = self._pick(0, 0.5, 1)

    def script(self) -> Script:
        weights: dict[Callable[[], Step | None], float] = {
            self._send: 9,
            self._subscribe: 6,
            self._acknowledge: 5,
            self._transaction: 4,
            self._unsubscribe: 2,
            self._disconnect: 1.5,
            self._delete_durable: 0.7,
            self._browse: 0.7,
        }
        for _ in range(self._random.randint(15, 35)):
            [propose] = self._random.choices(list(weights), list(weights.values()))
            if (step := propose()) and self._admits([*self._script, step]):
                self._script.append(step)
        self._drain()
        return self._script

    def _drain(self) -> None:
        used = sorted({step["client"] for step in self._script})
        durables = {
            (s["client"], s["durable"]): s for s in self._durable_subscriptions()
        }
        destinations = {step["destination"] for step in self._steps("send")}
        has_copies = destinations & set(COPYING)
        queues = set(QUEUES) if has_copies else destinations & set(QUEUES)
        self._script += [{"op": "disconnect", "client": client} for client in used]
        for step in durables.values():
            last = step | {"subscription": self._name("s")}
            self._script.append({k: last[k] for k in last if k != "prefetch"})
        for queue in sorted(queues):
            step = {"op": "subscribe", "client": self._senders[0], "destination": queue}
            self._script.append(step | {"subscription": self._name("last")})

    def _send(self) -> Step:
        destinations: tuple[str, ...] = (
            TOPICS if self._chance(self._topic_share) else QUEUES
        )
        if self._chance(0.15):
            destinations = COPYING
        properties = self._some(
            colour=(0.75, self._pick(*COLOURS)),
            size=(0.6, self._pick(1, 2, 3, 10)),
            **{GROUP: (0.25, self._pick("g0", "g1"))},
        )
        return {
            "op": "send",
            "client": self._pick(*self._senders),
            "destination": self._pick(*destinations),
            "ids": [self._name("m") for _ in range(self._pick(1, 1, 2, 4))],
            "properties": properties,
        }

    def _subscribe(self) -> Step:
        if (earlier := self._durable_subscriptions()) and self._chance(0.3):
            return self._pick(*earlier) | {"subscription": self._name("s")}
        is_topic = self._chance(self._topic_share)
        step = {
            "op": "subscribe",
            "client": self._pick(*self._clients),
            "destination": self._pick(*TOPIC_PATTERNS if is_topic else QUEUES),
            "subscription": self._name("s"),
        }
        is_stomp = step["client"] in STOMP_CLIENTS
        if step["destination"] == SHARED_QUEUE:
            # These consumers are alike and acknowledge at once, so it does not matter which of them gets a message.
            alike = STOMP_CLIENTS if self._senders is STOMP_CLIENTS else ("jms-auto",)
            return step | {"client": self._pick(*alike)}
        is_durable = is_topic and self._chance(0.5)
        # The backlog of several topics has no order, so no step may depend on a position in it.
        has_order = not is_durable or step["destination"] in TOPICS
        # ActiveMQ responds with an error when a STOMP client acknowledges a message from JMS.
        can_acknowledge = is_stomp and self._senders is STOMP_CLIENTS
        if can_acknowledge and has_order and self._chance(0.75):
            step["ack"] = self._pick("client", "client-individual")
            step |= self._some(prefetch=(0.4, self._pick(1, 2)))
        return step | self._some(
            selector=(0.4, self._selector()),
            durable=(is_durable, self._pick("d0", "d0", "d1")),
            no_local=(0.15 * (is_topic and not is_stomp), True),
        )

    def _selector(self) -> str:
        # Between the protocols, a number becomes a string.
        conditions: tuple[str, ...] = TEXT_CONDITIONS + (
            () if self._is_mixed else NUMBER_CONDITIONS
        )
        if self._clients is JMS_CLIENTS:
            conditions += ARITHMETIC_CONDITIONS
        one, other = self._pick(*conditions), self._pick(*conditions)
        colour = self._pick(*conditions[: len(COLOURS)])
        compounds = f"{one} AND {other}", f"{one} OR {other}", f"NOT ({one})"
        return self._pick(colour, colour, one, one, *compounds)

    def _acknowledge(self) -> Step | None:
        holders = [
            step["client"]
            for step in self._steps("subscribe")
            if "ack" in step or step["client"] == "jms-client"
        ]
        if not holders:
            return None
        client = self._pick(*holders)
        if client in JMS_CLIENTS:
            return {"op": self._pick("ack", "ack", "recover"), "client": client}
        step = {"op": "ack", "client": client, "delivery": self._pick(0, 0, 1, -1)}
        if self._chance(0.25):
            step |= {"op": "nack"} | self._some(requeue=(0.8, "false"))
        return step

    def _transaction(self) -> Step:
        client = self._pick(*(c for c in ("stomp-c", "jms-tx") if c in self._clients))
        endings = "commit", "commit", "rollback"
        if client == "jms-tx":
            return {"op": self._pick(*endings), "client": client}
        return {"op": self._pick("begin", "begin", *endings), "client": client}

    def _unsubscribe(self) -> Step | None:
        if not (subscriptions := self._steps("subscribe")):
            return None
        step = self._pick(*subscriptions[-3:])
        return {"op": "unsubscribe"} | {k: step[k] for k in ("client", "subscription")}

    def _disconnect(self) -> Step:
        client = self._pick(*self._clients)
        is_abrupt = client in STOMP_CLIENTS and self._chance(0.4)
        return {"op": "drop" if is_abrupt else "disconnect", "client": client}

    def _delete_durable(self) -> Step | None:
        if not (subscriptions := self._durable_subscriptions()):
            return None
        step = self._pick(*subscriptions)
        return {"op": "delete_durable"} | {k: step[k] for k in ("client", "durable")}

    def _browse(self) -> Step | None:
        if "jms-auto" not in self._clients:
            return None
        step = {"op": "browse", "client": "jms-auto", "destination": QUEUES[0]}
        return step | self._some(selector=(0.4, self._selector()))

    def _durable_subscriptions(self) -> Script:
        return [step for step in self._steps("subscribe") if "durable" in step]

    def _steps(self, operation: str) -> Script:
        return [step for step in self._script if step["op"] == operation]

    def _name(self, letter: str) -> str:
        return f"{letter}{next(self._numbers)}"

    def _some(self, **entries: tuple[float, Any]) -> dict[str, Any]:
        """Each value with its probability."""
        return {name: value for name, (p, value) in entries.items() if self._chance(p)}

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _pick(self, *values: Any) -> Any:
        return self._random.choice(values)

"""Generates scripts for one topic with up to three subscriptions, two snapshots and a schema."""

from random import Random
from typing import Any

from ..framework.script import Script
from ..models.choices import MessageIds, some, weighted_steps
from .filters import FILTERS
from .schema import REQUIRED

HOUR, DAY = 3600, 86_400
SHORT_PAUSES = (5, 5, 15, 15, 45, 45, 200, 700)
LONG_PAUSES = (400, 700, 2 * HOUR, 15 * HOUR, 15 * HOUR, 15 * HOUR, 4 * DAY)
RETENTIONS = (600, HOUR, DAY, 10 * DAY)
# The fields of revisions and messages.
FIELDS = ("", "", "a", "a", "ab")


class Generator:
    def __init__(self, random: Random) -> None:
        self.random, self.ids = random, MessageIds()
        self.subscriptions = ["s1", "s2", "s3"][: random.choice((1, 1, 2, 3))]
        # Such a script is about retention and expiration rather than deadlines.
        self.spans_days = random.random() < 0.5
        self.has_schema = random.random() < 0.25

    def script(self) -> Script:
        random = self.random
        start = self.set_topic_retention() if random.random() < 0.25 else []
        for name in self.subscriptions:
            start += self.publish() if random.random() < 0.3 else []
            start += self.subscribe(name)
        weights = {
            self.publish: 8,
            self.pull: 11,
            self.acknowledge: 7,
            self.modify_deadline: 4,
            self.fail: 1.5,
            self.advance: 6,
            self.update: 1.5,
            self.set_topic_retention: 0.5,
            self.resubscribe: 0.5,
            self.create_snapshot: 1.5,
            self.delete_snapshot: 0.3,
            self.seek_to_snapshot: 2,
            self.seek_to_time: 1.5,
        }
        if self.spans_days:
            weights |= {self.advance: 9, self.pull: 7, self.set_topic_retention: 2}
            weights |= {self.update: 3, self.seek_to_time: 3, self.seek_to_snapshot: 3}
        if self.has_schema:
            start += self.commit_revision() + self.attach_schema()
            weights |= {self.publish: 16, self.commit_revision: 4, self.roll_back: 1}
            weights |= {self.attach_schema: 3, self.delete_revision: 2}
        return start + weighted_steps(random, random.randint(25, 60), weights)

    def changeable_settings(self, probability: float) -> dict[str, Any]:
        return some(
            self.random,
            probability,
            ack_deadline=(10, 30, 600),
            retention=RETENTIONS,
            retain_acked=(True, True, False),
            ttl=(0, DAY, DAY, 5 * DAY),
            max_attempts=(0, 5, 5, 6),
            backoff=([0, 20], [10, 10], [10, 60], [100, 600]),
        )

    def subscribe(self, name: str) -> Script:
        settings = self.changeable_settings(0.35)
        settings |= some(self.random, 0.3, filter=list(FILTERS))
        # The model does not cover the order of acknowledgements, which matters only if both are set.
        settings |= self.random.choice(({}, {"ordered": True}, {"exactly_once": True}))
        return [{"op": "subscribe", "subscription": name, "settings": settings}]

    def resubscribe(self) -> Script:
        name = self.random.choice(self.subscriptions)
        return [{"op": "unsubscribe", "subscription": name}, *self.subscribe(name)]

    def on_subscription(self, op: str, **arguments: Any) -> Script:
        name = self.random.choice(self.subscriptions)
        return [{"op": op, "subscription": name, **arguments}]

    def update(self) -> Script:
        return self.on_subscription("update", settings=self.changeable_settings(0.25))

    def set_topic_retention(self) -> Script:
        seconds = self.random.choice((0, *RETENTIONS))
        return [{"op": "set_topic_retention", "seconds": seconds}]

    def publish(self) -> Script:
        random = self.random
        attributes = some(random, 0.6, colour=("red", "rose", "Red", "blue"), size="12")
        ids = self.ids.take(random.choice((1, 1, 2, 3)))
        key = some(random, 0.7, key="aab")
        step = {"op": "publish", "ids": ids, "attributes": attributes, **key}
        return [step | {"fields": random.choice(FIELDS)} if self.has_schema else step]

    def commit_revision(self) -> Script:
        fields = self.random.choice((*FIELDS, REQUIRED))
        return [{"op": "commit_revision", "fields": fields}]

    def roll_back(self) -> Script:
        return [{"op": "roll_back", "age": self.age()}]

    def delete_revision(self) -> Script:
        return [{"op": "delete_revision", "age": self.age()}]

    def attach_schema(self) -> Script:
        ages = some(self.random, 0.4, first=(0, 1, 2), last=(0, 0, 1))
        return [{"op": "attach_schema", "ages": ages}]

    def pull(self) -> Script:
        return self.on_subscription("pull", limit=self.random.choice((1, 2, 3, 100)))

    def age(self) -> int:
        return self.random.choice((0, 0, 0, 1, 1, 2, 3, 6))

    def acknowledge(self) -> Script:
        return self.on_subscription("acknowledge", age=self.age())

    def modify_deadline(self) -> Script:
        seconds = self.random.choice((0, 0, 10, 100, 600))
        return self.on_subscription("modify_deadline", age=self.age(), seconds=seconds)

    def fail(self) -> Script:
        limit, times = self.random.choice((1, 3)), self.random.choice((2, 4, 4, 6))
        return self.on_subscription("fail", limit=limit, times=times)

    def advance(self) -> Script:
        pauses = LONG_PAUSES if self.spans_days else SHORT_PAUSES
        return [{"op": "advance", "seconds": self.random.choice(pauses)}]

    def snapshot(self) -> str:
        return self.random.choice(("n1", "n1", "n2"))

    def create_snapshot(self) -> Script:
        return self.on_subscription("create_snapshot", snapshot=self.snapshot())

    def delete_snapshot(self) -> Script:
        return [{"op": "delete_snapshot", "snapshot": self.snapshot()}]

    def seek_to_snapshot(self) -> Script:
        return self.on_subscription("seek_to_snapshot", snapshot=self.snapshot())

    def seek_to_time(self) -> Script:
        seconds = self.random.choice((0, 30, 300, HOUR, 20 * DAY))
        return self.on_subscription("seek_to_time", seconds_ago=seconds)

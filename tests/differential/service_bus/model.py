"""A model of a Service Bus namespace: sending, scheduling, duplicate detection, topics and forwarding.

The sources are those of entity.py, and:

    Duplicates  "Duplicate detection"
    Filters     "Topic filters and actions"
    Forwarding  "Chaining Service Bus entities with autoforwarding"
"""

import functools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from ..models.clock import SECOND_MS
from ..models.model import Model, require
from .entity import Entity
from .message import Message
from .rules import RULES

DEFAULTS = {"LockDuration": 60, "MaxDeliveryCount": 10}
# Scripts call a subscription `TOPIC/NAME`, and add this to an entity's name for its dead-letter queue.
DEAD = "/dead"


class ServiceBus(Model):
    def __init__(self, now_ms: int) -> None:
        super().__init__(now_ms)
        self.entities: dict[str, Entity] = {}
        # The subscriptions of each topic.
        self.topics: dict[str, list[Entity]] = {}
        # The time of the first message with each id, by entity.
        self.message_ids: dict[tuple[str, str], int] = {}
        self.rank = 0

    def define(self, name: str, settings: Mapping[str, Any], is_topic: bool) -> None:
        """Creates or changes an entity. A subscription's setting `rule` is a name in RULES."""
        if name in self.entities:
            self.entities[name].settings.update(settings)
            return
        dead_letter = functools.partial(self._dead_letter, name)
        entity = Entity(self, name, DEFAULTS | dict(settings), dead_letter)
        self.entities[name] = entity
        if is_topic:
            self.topics[name] = []
            return
        # A dead-letter queue cannot be managed apart from its entity, so it has the same lock duration. [Dead letters]
        self.entities[name + DEAD] = Entity(self, name + DEAD, entity.settings, None)
        if "/" in name:
            self.topics[name.partition("/")[0]].append(entity)

    def forwards(self, entity: Entity) -> bool:
        is_source = entity.name in self.topics or "ForwardTo" in entity.settings
        return is_source and not entity.name.endswith(DEAD)

    def has_receivers(self, entity: Entity) -> bool:
        # A source of forwarding cannot have receivers. [Forwarding]
        if entity.name.endswith(DEAD):
            return "ForwardDeadLetteredMessagesTo" not in entity.settings
        return not self.forwards(entity)

    def forwarders(self) -> list[str]:
        """The entities that forward, each before its targets."""

        def hops(entity: Entity) -> int:
            targets = self.topics.get(entity.name, [])
            if target := entity.settings.get("ForwardTo"):
                targets = [self.entities[target]]
            return 1 + max(map(hops, targets), default=0)

        sources = filter(self.forwards, self.entities.values())
        return [entity.name for entity in sorted(sources, key=hops, reverse=True)]

    def send(
        self, entity: Entity, messages: Sequence[Message], succeeds: bool
    ) -> list[Message | None]:
        """Returns the entity's copy of each message while it is scheduled."""
        # An entity with sessions takes only messages with a session id. [Sessions]
        is_valid = not entity.has_sessions or bool(messages[0].session)
        require(succeeds == is_valid, f"the send {'succeeds' if is_valid else 'fails'}")
        scheduled: list[Message | None] = []
        for message in messages if is_valid else ():
            # A topic need not keep the order [Forwarding], except that of a session. [Sessions]
            if message.session or not self.forwards(entity):
                self.rank += 1
            copies = self._accept(entity, message)
            scheduled.append(copies[0] if copies and copies[0].due_ms else None)
        return scheduled

    def cancel(self, entity: Entity, message: Message, succeeds: bool) -> None:
        # A scheduled message can be cancelled until it is enqueued. [Sequencing]
        if message.due_ms is not None and message in entity.messages:
            require(succeeds, f"{message.id} is scheduled")
            entity.messages.remove(message)

    def _accept(self, entity: Entity, message: Message) -> list[Message]:
        """Returns the copies that are stored."""
        # Only the message id counts, also that of a scheduled message. [Duplicates]
        if window := entity.settings.get("DuplicateDetectionHistoryTimeWindow"):
            key = (entity.name, message.message_id)
            if self.now_ms < self.message_ids.get(key, 0) + window * SECOND_MS:
                return []
            self.message_ids[key] = self.now_ms
        copy = replace(message, was_scheduled=message.due_ms is not None)
        # Each entity's default is also a ceiling, and the expiry is fixed when the message is enqueued. [Expiration]
        if ttl := entity.settings.get("DefaultMessageTimeToLive"):
            ceiling_ms = (copy.due_ms or self.now_ms) + ttl * SECOND_MS
            copy.expires_ms = min(copy.expires_ms or ceiling_ms, ceiling_ms)
        if copy.due_ms is None:
            return self._enqueue(entity, copy)
        entity.messages.append(copy)
        return [copy]

    def _enqueue(self, entity: Entity, message: Message) -> list[Message]:
        if not self.forwards(entity):
            message.rank = 0 if message.counts is None else self.rank
            entity.messages.append(message)
            return [message]
        message = replace(message, scheduled_number=None)
        if target := entity.settings.get("ForwardTo"):
            # A forwarded message without a session id is dead-lettered at its source. [Forwarding]
            if self.entities[target].has_sessions and not message.session:
                return self._dead_letter(entity.name, message, None)
            return self._accept(self.entities[target], message)
        copies = []
        for subscription in self.topics[entity.name]:
            if not self._selects(subscription, message):
                continue
            copy = message
            # An action changes only its own subscription's copy. [Filters]
            if rule := subscription.settings.get("rule"):
                copy = replace(copy, properties=RULES[rule].changes(copy.properties))
            # A subscription with sessions dead-letters a message without a session id. [Dead letters]
            if subscription.has_sessions and not message.session:
                copies += self._dead_letter(subscription.name, copy, None)
            else:
                copies += self._accept(subscription, copy)
        return copies

    def _selects(self, subscription: Entity, message: Message) -> bool:
        # A subscription without a rule of its own takes every message. [Filters]
        rule = subscription.settings.get("rule")
        return not rule or RULES[rule].matches(message.properties)

    def _dead_letter(
        self, name: str, message: Message, reasons: set[str] | None
    ) -> list[Message]:
        # A dead-letter queue has no time to live. [Dead letters] Its order and delivery counts are not documented.
        copy = Message(
            message.id, message.message_id, message.session, message.properties
        )
        copy.counts, copy.is_optional = None, message.is_optional
        if target := self.entities[name].settings.get("ForwardDeadLetteredMessagesTo"):
            # Microsoft does not say whether the time to live applies again in the target.
            copy.is_optional |= message.expires_ms is not None
            return self._accept(self.entities[target], copy)
        copy.reasons = reasons
        return self._enqueue(self.entities[name + DEAD], copy)

    def event_times_ms(self) -> Iterator[int]:
        for entity in self.entities.values():
            for message in entity.messages:
                if message.due_ms is not None:
                    yield message.due_ms
                if message.lock:
                    yield message.lock.until_ms

    def apply_time(self) -> None:
        self.rank += 1
        for entity in self.entities.values():
            for message in list(entity.messages):
                # A scheduled message is appended as if it were sent when it is due. [Sequencing]
                if message.due_ms is not None and message.due_ms <= self.now_ms:
                    entity.messages.remove(message)
                    message.due_ms = None
                    self._enqueue(entity, message)
        for entity in self.entities.values():
            entity.apply_time()
        self.rank += 1

"""A model of SQS's standard and FIFO queues.

A source in brackets is an operation in the Amazon SQS API Reference, or in quotes a page of the Developer Guide.
"""

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ..models.clock import HOUR_MS, MINUTE_MS, SECOND_MS
from ..models.model import Model, require

# [SetQueueAttributes]
DEFAULTS = {
    "DelaySeconds": 0,
    "MessageRetentionPeriod": 345_600,
    "VisibilityTimeout": 30,
}
# How long a change or a purge may take. [SetQueueAttributes, PurgeQueue]
CHANGE_SECONDS = 60
RETENTION_CHANGE_SECONDS = 900
# [SendMessage, ReceiveMessage]
DEDUPLICATION_MS = 5 * MINUTE_MS
# Counted from the receive. ["Amazon SQS visibility timeout"]
VISIBILITY_MAX_MS = 12 * HOUR_MS


@dataclass(eq=False)
class Message:
    id: str
    group: str | None
    # The order within a group. Dead letters that moved at the same time have the same rank.
    rank: int
    sent_ms: int
    # The end of the delay in a standard queue.
    due_ms: int = 0
    receives: int = 0
    # The end of the visibility timeout while the message is in flight.
    visible_ms: int | None = None
    # The service may have deleted the message, so it need not deliver it.
    is_optional: bool = False
    # SQS has deleted the message, and its delivery is the difference of this name.
    difference: str | None = None
    # For a dead letter: its state in the source queue, and the number of receives which that queue had served.
    origin: "tuple[Queue, Message, int] | None" = None


@dataclass(frozen=True)
class Delivery:
    """One message in the response to a receive."""

    id: str
    group: str | None
    receive_count: int
    handle: str


@dataclass(frozen=True)
class Receipt:
    message: Message
    handle: str
    # The message's number of receives, including this one.
    receives: int
    received_ms: int

    @property
    def is_latest(self) -> bool:
        return self.receives == self.message.receives


@dataclass(eq=False)
class Queue:
    name: str
    # By AWS's names, except that `maxReceiveCount` stands for a redrive policy.
    attributes: dict[str, Any]
    messages: list[Message] = field(default_factory=list)
    expired: list[Message] = field(default_factory=list)
    receipts: list[Receipt] = field(default_factory=list)
    receives: int = 0
    # The time of the first message with each deduplication id, by scope and id.
    deduplication: dict[tuple[str | None, str], int] = field(default_factory=dict)

    @property
    def is_fifo(self) -> bool:
        return self.name.endswith(".fifo")

    @property
    def dead_letter_name(self) -> str:
        return "dead.fifo" if self.is_fifo else "dead"

    def duration_ms(self, attribute: str, override: int | None = None) -> int:
        seconds = self.attributes[attribute] if override is None else override
        return int(seconds) * SECOND_MS

    def due_ms(self, message: Message) -> int:
        # A change of the delay is retroactive only in a FIFO queue. ["Amazon SQS delay queues"]
        if self.is_fifo:
            return message.sent_ms + self.duration_ms("DelaySeconds")
        return message.due_ms

    def expiry_ms(self, message: Message) -> int:
        # A change of the retention applies to the stored messages. [SetQueueAttributes]
        return message.sent_ms + self.duration_ms("MessageRetentionPeriod")

    def is_exhausted(self, message: Message) -> bool:
        # A message is delivered `maxReceiveCount` times before it moves. [SetQueueAttributes]
        limit = self.attributes.get("maxReceiveCount")
        return bool(limit and message.receives >= limit)

    def group_of(self, message: Message) -> list[Message]:
        """The other messages whose order relative to this one is guaranteed. ["FIFO delivery logic"]"""
        return [
            other
            for other in self.messages
            if self.is_fifo and other.group == message.group and other is not message
        ]


class Sqs(Model):
    def __init__(self, now_ms: int) -> None:
        super().__init__(now_ms)
        self.queues: dict[str, Queue] = {}
        self.rank = 0

    def create(self, name: str, attributes: Mapping[str, Any]) -> None:
        self.queues[name] = Queue(name, DEFAULTS | dict(attributes))

    def set_attributes(self, queue: Queue, attributes: Mapping[str, Any]) -> int:
        """Returns the seconds after which the change has certainly taken effect."""
        seconds = CHANGE_SECONDS
        if "MessageRetentionPeriod" in attributes:
            seconds = RETENTION_CHANGE_SECONDS
            for message in queue.messages:
                # The old retention may apply until then.
                if queue.expiry_ms(message) <= self.now_ms + seconds * SECOND_MS:
                    message.is_optional = True
        queue.attributes |= attributes
        if "MessageRetentionPeriod" in attributes:
            for message in queue.expired:
                message.is_optional, message.difference = True, "expired-returns"
            queue.messages += queue.expired
            queue.expired.clear()
        return seconds

    def purge(self, queue: Queue) -> None:
        # A purge also deletes the messages in flight. [PurgeQueue]
        queue.messages.clear()
        queue.expired.clear()

    def send(
        self, queue: Queue, id: str, options: Mapping[str, Any], is_accepted: bool
    ) -> None:
        """`options` are the parameters of SendMessage, which is the source of these rules."""
        group, key = options.get("MessageGroupId"), self._key(queue, options)
        is_valid = not queue.is_fifo or bool(
            group and key and "DelaySeconds" not in options
        )
        verdict = "accepts" if is_valid else "refuses"
        require(is_accepted == is_valid, f"SQS {verdict} {id}")
        if not is_valid:
            return
        if key:
            # The id counts even after its message has been deleted.
            first_ms = queue.deduplication.get(key)
            if first_ms is not None and self.now_ms < first_ms + DEDUPLICATION_MS:
                return
            queue.deduplication[key] = self.now_ms
        self.rank += 1
        delay_ms = queue.duration_ms("DelaySeconds", options.get("DelaySeconds"))
        message = Message(id, group, self.rank, self.now_ms, self.now_ms + delay_ms)
        queue.messages.append(message)

    def _key(
        self, queue: Queue, options: Mapping[str, Any]
    ) -> tuple[str | None, str] | None:
        key = options.get("MessageDeduplicationId")
        if not key and queue.attributes.get("ContentBasedDeduplication"):
            key = hashlib.sha256(options["MessageBody"].encode()).hexdigest()
        # [SetQueueAttributes]
        is_by_group = queue.attributes.get("DeduplicationScope") == "messageGroup"
        scope = options.get("MessageGroupId") if is_by_group else None
        return (scope, key) if key else None

    def owed(self, queue: Queue) -> list[str]:
        """The messages of which repeated receives must return at least one."""
        return [
            message.id
            for message in queue.messages
            if not message.is_optional
            and self._is_visible(queue, message)
            and all(self._is_visible(queue, m) for m in queue.group_of(message))
        ]

    def _is_visible(self, queue: Queue, message: Message) -> bool:
        return message.visible_ms is None and queue.due_ms(message) <= self.now_ms

    def receive(
        self,
        queue: Queue,
        limit: int,
        timeout: int | None,
        deliveries: Sequence[Delivery],
    ) -> None:
        """A receive may return only some visible messages, and in a standard queue any of them. [ReceiveMessage]"""
        require(len(deliveries) <= limit, f"SQS returns at most {limit} messages")
        require(deliveries or not self.owed(queue), f"SQS delivers {self.owed(queue)}")
        queue.receives += 1
        batch: list[Message] = []
        for delivery in deliveries:
            message = self._deliverable(queue, delivery, batch)
            batch.append(message)
            if queue.is_exhausted(message):
                # The limit was lowered after the message's last timeout, and SQS would move it now.
                self.note_difference("dead-letter-at-timeout")
            message.receives += 1
            self._check_receive_count(queue, message, delivery.receive_count)
            message.is_optional = False
            if message.difference:
                self.note_difference(message.difference)
            timeout_ms = queue.duration_ms("VisibilityTimeout", timeout)
            message.visible_ms = self.now_ms + timeout_ms
            receipt = Receipt(message, delivery.handle, message.receives, self.now_ms)
            queue.receipts.append(receipt)

    def _deliverable(
        self, queue: Queue, delivery: Delivery, batch: Sequence[Message]
    ) -> Message:
        id = delivery.id
        message = next((m for m in queue.messages if m.id == id), None)
        require(message, f"{id} is not in the queue {queue.name}")
        assert message
        require(message.visible_ms is None, f"{id} is in flight")
        # The guide does not say whether a longer delay hides a message that has been received before.
        is_due = message.receives or queue.due_ms(message) <= self.now_ms
        require(is_due, f"{id} is delayed")
        require(delivery.group == message.group, f"{id} has the group {message.group}")
        for other in queue.group_of(message):
            # A group is delivered in order, and not while an earlier message is in flight. ["FIFO delivery logic"]
            is_before = other.rank < message.rank and other not in batch
            require(not is_before or other.is_optional, f"{other.id} precedes {id}")
        return message

    def _check_receive_count(self, queue: Queue, message: Message, count: int) -> None:
        # The count includes the receives from other queues. [ReceiveMessage]
        earlier = 0
        if message.origin:
            source, original, source_receives = message.origin
            earlier = original.receives
            if count == message.receives:
                self.note_difference("dead-letter-starts-again")
                earlier = 0
            # A message moves when a receive would exceed the limit. [SetQueueAttributes]
            if source.receives == source_receives:
                self.note_difference("dead-letter-at-timeout")
            # In a standard queue, the retention counts from the original send.
            # ["Setting-up dead-letter queue retention"]
            if not queue.is_fifo and queue.expiry_ms(original) <= self.now_ms:
                self.note_difference("dead-letter-starts-again")
        expected = earlier + message.receives
        require(count == expected, f"{message.id} has the receive count {expected}")

    def can_repeat(self, queue: Queue, receipts: Sequence[Receipt]) -> bool:
        """Whether a receive with the same attempt id has a defined result, if the client has changed no visibility."""
        return queue.is_fifo and all(
            self._is_in_flight(queue, receipt)
            and not receipt.message.is_optional
            and self.now_ms < receipt.received_ms + DEDUPLICATION_MS
            for receipt in receipts
        )

    def repeat_receive(
        self,
        queue: Queue,
        receipts: Sequence[Receipt],
        timeout: int | None,
        deliveries: Sequence[Delivery],
    ) -> None:
        # The same messages and handles return, and their visibility timeout starts again. [ReceiveMessage]
        expected = {(receipt.message.id, receipt.handle) for receipt in receipts}
        require(
            {(delivery.id, delivery.handle) for delivery in deliveries} == expected,
            f"SQS repeats {sorted(id for id, _ in expected)} with their handles",
        )
        timeout_ms = queue.duration_ms("VisibilityTimeout", timeout)
        for receipt in receipts:
            receipt.message.visible_ms = self.now_ms + timeout_ms

    def _is_in_flight(self, queue: Queue, receipt: Receipt) -> bool:
        message = receipt.message
        is_stored = message in queue.messages
        return is_stored and receipt.is_latest and message.visible_ms is not None

    def delete(self, queue: Queue, receipt: Receipt, succeeds: bool) -> None:
        message = receipt.message
        if self._is_in_flight(queue, receipt):
            require(succeeds or message.is_optional, f"SQS deletes {message.id}")
        elif not queue.is_fifo:
            # An old handle succeeds. [DeleteMessage] The latest may fail after its timeout. [ChangeMessageVisibility]
            require(succeeds or receipt.is_latest, "an old handle succeeds")
        elif receipt.is_latest and message in queue.messages:
            # ["Amazon SQS visibility timeout"]
            require(
                not succeeds or message.is_optional,
                "a FIFO queue refuses a handle after its timeout",
            )
        if succeeds and message in queue.messages:
            # An old handle need not delete the message. [DeleteMessage]
            message.is_optional = True
            if receipt.is_latest:
                queue.messages.remove(message)

    def change_visibility(
        self, queue: Queue, receipt: Receipt, seconds: int, succeeds: bool
    ) -> None:
        """The source of these rules is ChangeMessageVisibility."""
        message, visible_ms = receipt.message, self.now_ms + seconds * SECOND_MS
        excess_ms = visible_ms - receipt.received_ms - VISIBILITY_MAX_MS
        if not self._is_in_flight(queue, receipt):
            # A change never affects a later receipt. ["Amazon SQS visibility timeout"]
            is_refused = not succeeds or not receipt.is_latest
            require(is_refused, f"{message.id} is not in flight")
        elif excess_ms >= SECOND_MS and succeeds and queue.is_fifo:
            # Every receive from a FIFO queue has an attempt id.
            self.note_difference("attempt-extends-beyond-limit")
            message.visible_ms = visible_ms
        elif excess_ms >= SECOND_MS:
            require(not succeeds, "the timeout ends at most 12 hours after the receive")
        else:
            # The limit is stated in whole seconds, which leaves a smaller excess open.
            may_fail = message.is_optional or excess_ms > 0
            require(succeeds or may_fail, f"{message.id} is in flight")
            if succeeds:
                message.visible_ms = visible_ms

    def covers(self, queue: Queue, counts: Sequence[int]) -> bool:
        """Whether the numbers of visible, in-flight and delayed messages include every message."""
        (visible, in_flight, delayed), least = counts, self._least_counts(queue)
        has_waiting = visible >= least[0] and visible + delayed >= least[0] + least[2]
        return has_waiting and in_flight >= least[1]

    def count(self, queue: Queue, counts: Sequence[int]) -> None:
        # The counts are approximate, so they may still include deleted messages. [GetQueueAttributes]
        least = self._least_counts(queue)
        rule = f"{queue.name} has at least {least} visible, in-flight and delayed messages, not {counts}"
        require(self.covers(queue, counts), rule)
        if counts[2] < least[2]:
            self.note_difference("delayed-counts-as-visible")

    def _least_counts(self, queue: Queue) -> tuple[int, int, int]:
        certain = [m for m in queue.messages if not m.is_optional]
        waiting = [m for m in certain if m.visible_ms is None]
        return (
            sum(self._is_visible(queue, m) for m in waiting),
            len(certain) - len(waiting),
            sum(not m.receives and queue.due_ms(m) > self.now_ms for m in waiting),
        )

    def event_times_ms(self) -> Iterator[int]:
        for queue in self.queues.values():
            for message in queue.messages:
                if message.visible_ms is not None and queue.is_exhausted(message):
                    yield message.visible_ms

    def apply_time(self) -> None:
        self.rank += 1
        for queue in self.queues.values():
            for message in list(queue.messages):
                is_expired = queue.expiry_ms(message) <= self.now_ms
                if message.visible_ms is not None and message.visible_ms > self.now_ms:
                    # The documents do not say whether an expired message still blocks its group.
                    message.is_optional |= is_expired
                elif message.visible_ms is not None and queue.is_exhausted(message):
                    if is_expired:
                        message.is_optional = True
                        message.difference = "expired-dead-letter"
                    # SQS would wait for the next receive. This is the difference `dead-letter-at-timeout`.
                    self._dead_letter(queue, message)
                else:
                    message.visible_ms = None
                    if is_expired:
                        # SQS deletes a message at the end of the retention. [DeleteMessage]
                        queue.messages.remove(message)
                        queue.expired.append(message)

    def _dead_letter(self, queue: Queue, message: Message) -> None:
        # Deduplication does not apply to the move. ["Amazon SQS dead-letter queues"]
        queue.messages.remove(message)
        moved = Message(message.id, message.group, self.rank, self.now_ms)
        moved.is_optional, moved.difference = message.is_optional, message.difference
        moved.origin = (queue, message, queue.receives)
        self.queues[queue.dead_letter_name].messages.append(moved)

"""The model's messages and locks, and what a client observes of them."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(eq=False)
class Lock:
    """The lock of one message, or of a session and all its received messages."""

    until_ms: int
    session: str | None = None


@dataclass(eq=False)
class Message:
    """One entity's copy of a message."""

    id: str
    message_id: str
    session: str | None
    # The application properties, and the subject as the entry `subject`.
    properties: Mapping[str, Any]
    # The end of the time to live.
    expires_ms: int | None = None
    # The enqueue time while the message is scheduled.
    due_ms: int | None = None
    # The sequence number that scheduling returned.
    scheduled_number: int | None = None
    was_scheduled: bool = False
    # The order of arrival. The order of equal ranks is not guaranteed.
    rank: int = 0
    deliveries: int = 0
    # The possible values of the delivery count, or None for any. AMQP counts the earlier failed deliveries.
    counts: set[int] | None = field(default_factory=lambda: {0})
    lock: Lock | None = None
    is_deferred: bool = False
    # The message has expired, and these are its dead letters. They are pending until a receiver passes the message.
    expired_as: "list[Message] | None" = None
    is_pending: bool = False
    # The service may have dropped the message.
    is_optional: bool = False
    # The possible dead-letter reasons, or None for any.
    reasons: set[str] | None = None
    # Service Bus would not have this message, and its delivery is the difference of this name.
    difference: str | None = None

    @property
    def is_certain(self) -> bool:
        return not (self.is_pending or self.is_optional or self.is_expired)

    @property
    def is_expired(self) -> bool:
        return self.expired_as is not None

    @property
    def state(self) -> str:
        if self.due_ms is not None:
            return "SCHEDULED"
        return "DEFERRED" if self.is_deferred else "ACTIVE"


@dataclass(frozen=True)
class Delivery:
    """A received or peeked message."""

    id: str
    session: str | None
    sequence_number: int
    delivery_count: int
    state: str
    dead_letter_reason: str | None
    # As in `Message`, without those of a dead letter.
    properties: Mapping[str, Any]


@dataclass(frozen=True)
class Receipt:
    """Allows the settlement of a received message."""

    message: Message
    lock: Lock
    # The message's number of deliveries, including this one.
    deliveries: int

    @property
    def is_valid(self) -> bool:
        message = self.message
        return message.lock is self.lock and message.deliveries == self.deliveries

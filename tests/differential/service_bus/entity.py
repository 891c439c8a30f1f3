"""The model of one queue, subscription or dead-letter queue: receiving, settling, sessions and expiry.

A source in brackets is an article of Microsoft's Service Bus documentation:

    Browsing      "Browse or peek messages"
    Dead letters  "Overview of Service Bus dead-letter queues"
    Deferral      "Message deferral"
    Expiration    "Message expiration (Time to Live)"
    Locks         "Message transfers, locks, and settlement"
    Sequencing    "Message sequencing and timestamps"
    Sessions      "Message sessions"
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from ..models.clock import SECOND_MS
from ..models.model import Model, require
from .message import Delivery, Lock, Message, Receipt

# The reason that the driver gives, and those of the service. [Dead letters]
REJECTED = "Rejected"
EXPIRED = "TTLExpiredException"
EXHAUSTED = "MaxDeliveryCountExceeded"


@dataclass(eq=False)
class Entity:
    model: Model
    name: str
    # By Azure's names, with durations in seconds.
    settings: dict[str, Any]
    # Takes a message and its possible reasons, and returns the dead letters. None in a dead-letter queue.
    dead_letter: Callable[[Message, set[str] | None], list[Message]] | None
    messages: list[Message] = field(default_factory=list)
    session_locks: dict[str, Lock] = field(default_factory=dict)
    session_states: dict[str, str] = field(default_factory=dict)

    @property
    def has_sessions(self) -> bool:
        return bool(self.settings.get("RequiresSession") and self.dead_letter)

    def lock_end_ms(self) -> int:
        return self.model.now_ms + int(self.settings["LockDuration"]) * SECOND_MS

    def _seen_by(self, session: Lock | None) -> list[Message]:
        return [m for m in self.messages if not session or m.session == session.session]

    def _available(self, session: Lock | None) -> list[Message]:
        # A receive returns neither locked, scheduled, deferred nor expired messages. [Locks, Deferral, Expiration]
        return [
            message
            for message in self._seen_by(session)
            if message.state == "ACTIVE" and not message.lock and not message.is_expired
        ]

    def owed(self, session: Lock | None) -> list[str]:
        """The messages of which repeated receives must return at least one."""
        return [m.id for m in self._available(session) if m.is_certain]

    def receive(
        self,
        session: Lock | None,
        limit: int,
        locks: bool,
        deliveries: Sequence[Delivery],
    ) -> list[Receipt | None]:
        owed = self.owed(session)
        require(len(deliveries) <= limit, f"the credit is {limit}")
        require(deliveries or not owed, f"{self.name} delivers {owed}")
        receipts = []
        for delivery in deliveries:
            available = self._available(session)
            message = self._find(delivery, available, "available")
            for other in available:
                # Messages leave in the order of arrival. [Sequencing] One that has returned is only near the
                # front [Locks], except in a session. [Sessions]
                is_ordered = other.is_certain and (session or not other.deliveries)
                is_overtaken = is_ordered and other.rank < message.rank
                require(not is_overtaken, f"{other.id} precedes {message.id}")
            receipts.append(self._deliver(message, delivery, session, locks))
        if not deliveries:
            # The service may expire lazily, but does so when a receiver listens. [Browsing, Expiration]
            for message in self._seen_by(session):
                if message.is_expired and not message.is_deferred:
                    self._remove_expired(message)
        return receipts

    def _find(
        self, delivery: Delivery, candidates: Sequence[Message], what: str
    ) -> Message:
        message = next((m for m in candidates if m.id == delivery.id), None)
        require(message, f"{delivery.id} is not {what} in {self.name}")
        assert message
        id, reasons = message.id, message.reasons
        require(delivery.session == message.session, f"{id} keeps its session id")
        has_properties = delivery.properties == message.properties
        require(has_properties, f"{id} has the properties {message.properties}")
        has_reason = not reasons or delivery.dead_letter_reason in reasons
        require(has_reason, f"{id} has the dead-letter reason {reasons}")
        # A scheduled message gets a new number when it is enqueued. [Sequencing]
        keeps_number = delivery.sequence_number == message.scheduled_number
        if keeps_number and message.due_ms is None:
            self.model.note_difference("scheduled-keeps-number")
        message.is_pending = False
        return message

    def _deliver(
        self, message: Message, delivery: Delivery, session: Lock | None, locks: bool
    ) -> Receipt | None:
        count, counts = delivery.delivery_count, message.counts
        require(not counts or count in counts, f"{message.id} has the count {counts}")
        if message.difference:
            self.model.note_difference(message.difference)
        message.counts = {count}
        message.deliveries += 1
        if not locks:
            # Receive-and-delete settles the message as it is sent. [Locks]
            self.messages.remove(message)
            return None
        # The lock of a session covers its messages. [Sessions]
        message.lock = session or Lock(self.lock_end_ms())
        return Receipt(message, message.lock, message.deliveries)

    def receive_deferred(
        self,
        session: Lock | None,
        wanted: Message,
        locks: bool,
        delivery: Delivery | None,
    ) -> Receipt | None:
        """The source of these rules is [Deferral]."""
        deferred = [m for m in self._seen_by(session) if m.is_deferred and not m.lock]
        if delivery:
            unexpired = [m for m in deferred if m is wanted and not m.is_expired]
            message = self._find(delivery, unexpired, "deferred")
            return self._deliver(message, delivery, session, locks)
        if wanted in deferred:
            require(not wanted.is_certain, f"{wanted.id} is deferred")
            if wanted.is_expired:
                self._remove_expired(wanted)
        return None

    def peekable(self, session: Lock | None) -> set[str]:
        """The messages that a peek must eventually show. [Browsing]"""
        return {m.id for m in self._seen_by(session) if m.is_certain}

    def peek(self, session: Lock | None, deliveries: Sequence[Delivery]) -> None:
        """The source of these rules is [Browsing]."""
        missing = sorted(self.peekable(session) - {each.id for each in deliveries})
        require(not missing, f"a peek shows {missing}")
        remaining, rank = self._seen_by(session), 0
        for delivery in deliveries:
            message = self._find(delivery, remaining, "stored")
            remaining.remove(message)
            state = message.state
            require(delivery.state == state or message.lock, f"{message.id} is {state}")
            # A peek follows the sequence numbers, so `scheduled-keeps-number` changes its order.
            if not message.was_scheduled and message.rank:
                require(message.rank >= rank, f"{message.id} arrived earlier")
                rank = message.rank
        for message in remaining:
            # A peek is how an application finds a deferred message. [Deferral]
            if message.is_expired and message.is_deferred:
                self._remove_expired(message)

    def settle(self, receipt: Receipt, how: str, succeeds: bool) -> None:
        """`how` is `complete`, `abandon`, `defer`, `dead_letter` or `renew`. The source is [Locks]."""
        message = receipt.message
        if not receipt.is_valid:
            is_gone = message not in self.messages or message.is_expired
            if succeeds and how == "complete" and is_gone:
                self.model.note_difference("late-complete-succeeds")
            else:
                require(not succeeds, f"the lock of {message.id} is lost")
            return
        if how == "dead_letter" and not self.dead_letter:
            require(not succeeds, "a dead-letter queue has no dead letters")
            return
        # A locked message does not expire. [Expiration]
        require(succeeds, f"{message.id} is locked")
        if how == "renew":
            receipt.lock.until_ms = self.lock_end_ms()
        elif how == "abandon":
            self._fail(message)
        elif how == "defer":
            # Microsoft does not say whether a deferral counts as a failed delivery.
            message.lock, message.is_deferred = None, True
            message.counts = {c + n for c in message.counts or () for n in (0, 1)}
        else:
            message.lock = None
            self.messages.remove(message)
            if how == "dead_letter" and self.dead_letter:
                self.dead_letter(message, {REJECTED})

    def _fail(self, message: Message) -> None:
        # An abandon and an expired lock both raise the count, up to the limit. [Dead letters]
        [count] = message.counts or {0}
        message.lock, message.counts = None, {count + 1}
        if not self.dead_letter or count + 1 < self.settings["MaxDeliveryCount"]:
            return
        self.messages.remove(message)
        if not self._is_overdue(message):
            self.dead_letter(message, {EXHAUSTED})
            return
        # Microsoft does not say whether the expiry or the limit comes first.
        for copy in self.dead_letter(message, {EXHAUSTED, EXPIRED}):
            copy.is_optional |= not self.settings.get(
                "DeadLetteringOnMessageExpiration"
            )

    def open_sessions(self) -> set[str]:
        """The sessions of which the service must give one to a receiver that accepts any."""
        waiting = {m.session for m in self._available(None) if m.is_certain}
        return {id for id in waiting if id and id not in self.session_locks}

    def accept(self, wanted: str | None, accepted: str | None) -> Lock | None:
        """One receiver at a time holds a session. [Sessions]"""
        if accepted is None:
            require(wanted in self.session_locks, f"session {wanted} is free")
            return None
        require(accepted not in self.session_locks, f"session {accepted} is locked")
        allowed = [wanted] if wanted else [m.session for m in self.messages]
        require(accepted in allowed, f"the receiver gets one of the sessions {allowed}")
        self.session_locks[accepted] = Lock(self.lock_end_ms(), accepted)
        return self.session_locks[accepted]

    def holds(self, session: Lock | None) -> bool:
        return not session or session in self.session_locks.values()

    def release(self, session: Lock) -> None:
        # Closing a session does not raise the delivery counts. [Sessions]
        if self.holds(session):
            del self.session_locks[str(session.session)]
        for message in self.messages:
            if message.lock is session:
                message.lock = None

    def apply_time(self) -> None:
        now_ms = self.model.now_ms
        for message in list(self.messages):
            # The expiry of a session's lock raises the delivery counts too. [Sessions]
            if message.lock and message.lock.until_ms <= now_ms:
                self._fail(message)
        for session in list(self.session_locks.values()):
            if session.until_ms <= now_ms:
                self.release(session)
        for message in self.messages:
            if (
                self._is_overdue(message)
                and not message.lock
                and not message.is_expired
            ):
                self._expire(message)

    def _is_overdue(self, message: Message) -> bool:
        return (
            message.expires_ms is not None and message.expires_ms <= self.model.now_ms
        )

    def _expire(self, message: Message) -> None:
        # An expired message is dropped, or dead-lettered if the entity says so. [Expiration]
        message.expired_as = []
        if self.dead_letter and self.settings.get("DeadLetteringOnMessageExpiration"):
            message.expired_as = self.dead_letter(message, {EXPIRED})
        for copy in message.expired_as:
            copy.is_pending = True
        # The whole session expires with it. [Sessions]
        for other in self.messages:
            if self.has_sessions and other.session == message.session:
                other.difference = "session-outlives-message"

    def _remove_expired(self, message: Message) -> None:
        self.messages.remove(message)
        for copy in message.expired_as or ():
            copy.is_pending = False

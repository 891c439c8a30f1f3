"""Runs a script with Microsoft's SDK, and gives the responses to the model."""

import contextlib
import functools
import operator
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

from azure.servicebus import NEXT_AVAILABLE_SESSION, ServiceBusMessage
from azure.servicebus.exceptions import ServiceBusError

from ..framework.trial import Trial
from ..models.clock import SECOND_MS, Clock, to_datetime
from ..models.driver import ModelDriver
from ..models.management import Management
from ..models.model import require
from .entity import REJECTED, Entity
from .message import Delivery, Lock, Message, Receipt
from .model import DEAD, ServiceBus
from .namespace import TARGETS, Namespace
from .sdk import (
    SOCKET_SECONDS,
    TIMEOUT_SECONDS,
    is_shut_down,
    receive_ready,
    without_prefetch,
)

PEEK_MAX = 250


def properties_of(message: Any) -> dict[str, Any]:
    properties = {
        name.decode(): value.decode() if isinstance(value, bytes) else value
        for name, value in (message.application_properties or {}).items()
        if not name.startswith(b"DeadLetter")
    }
    return properties | ({"subject": message.subject} if message.subject else {})


@dataclass
class Receiver:
    link: Any
    entity: Entity
    # False for receive-and-delete.
    locks: bool
    session: Lock | None
    # The unsettled messages, as the model and as the SDK know them.
    held: list[tuple[Receipt, Any]] = field(default_factory=list)


class ServiceBusDriver(ModelDriver[ServiceBus]):
    """Each entity has the receivers 0 and 1, which use peek-lock, and 2, which uses receive-and-delete.

    The receiver of an entity with sessions must `accept` one first. A step names a message by its `age`: 0 is the
    latest one that was received, deferred or scheduled, 1 the one before, and so on.
    """

    def __init__(
        self, client: Any, management: Management, clock: Clock, trial: Trial
    ) -> None:
        super().__init__(ServiceBus(clock.now_ms), clock, trial)
        self.client = client
        self.namespace = Namespace(management, self.model, trial.namespace)
        self.senders: dict[str, Any] = {}
        self.receivers: dict[tuple[str, int], Receiver] = {}
        self.scheduled: list[tuple[Entity, Message]] = []
        # The deferred messages of each entity, with their sequence numbers.
        self.deferred: dict[str, list[tuple[Message, int]]] = {}
        self.locking: set[str] = set()
        self.woken_ms = 0

    def define(
        self, entity: str, settings: Mapping[str, Any], is_topic: bool = False
    ) -> None:
        needed = [settings[name] for name in TARGETS if name in settings]
        needed += [entity.partition("/")[0]] if "/" in entity else []
        if any(name not in self.model.entities for name in needed):
            return
        # Microsoft does not say which default applies to a message that is scheduled before the change.
        existing = self.model.entities.get(entity)
        has_scheduled = existing and any(m.due_ms for m in existing.messages)
        if not (has_scheduled and "DefaultMessageTimeToLive" in settings):
            self.model.define(entity, settings, is_topic)
            self.namespace.define(entity)

    def send(
        self,
        entity: str,
        ids: Sequence[str],
        options: Mapping[str, Any],
        properties: Mapping[str, Any],
    ) -> None:
        """The options are `message_id`, `session`, and in seconds `ttl` and `delay`, which may be negative.

        With the option `cancellable`, a delayed message is scheduled by the operation that returns its number.
        """
        if not (state := self.model.entities.get(entity)):
            return
        sender, numbers = self._sender(entity), []
        outgoing = [self._outgoing(id, options, properties) for id in ids]
        due = outgoing[0].scheduled_enqueue_time_utc
        with self._attempt("send") as succeeded:
            if due and options.get("cancellable"):
                numbers = sender.schedule_messages(outgoing, due)
            else:
                sender.send_messages(outgoing if len(ids) > 1 else outgoing[0])
        messages = [self._message(id, options, properties) for id in ids]
        scheduled = self.model.send(state, messages, bool(succeeded))
        for message, number in zip(scheduled, numbers):
            if message:
                message.scheduled_number = number
                self.scheduled.append((state, message))

    def _sender(self, entity: str) -> Any:
        if entity not in self.senders:
            is_topic, client = entity in self.model.topics, self.client
            get = client.get_topic_sender if is_topic else client.get_queue_sender
            # Service Bus ignores the case of a name.
            path = self.namespace.path(entity).upper()
            self.senders[entity] = get(path, socket_timeout=SOCKET_SECONDS)
        return self.senders[entity]

    def _outgoing(
        self, id: str, options: Mapping[str, Any], properties: Mapping[str, Any]
    ) -> Any:
        ttl, delay = options.get("ttl"), options.get("delay")
        due = to_datetime(self.clock.now_ms + delay * SECOND_MS) if delay else None
        return ServiceBusMessage(
            id,
            message_id=options.get("message_id", id),
            session_id=options.get("session"),
            subject=properties.get("subject"),
            application_properties={
                name: value for name, value in properties.items() if name != "subject"
            },
            time_to_live=timedelta(seconds=ttl) if ttl else None,
            scheduled_enqueue_time_utc=due,
        )

    def _message(
        self, id: str, options: Mapping[str, Any], properties: Mapping[str, Any]
    ) -> Message:
        message_id = options.get("message_id", id)
        message = Message(id, message_id, options.get("session"), properties)
        if (delay := options.get("delay", 0)) > 0:
            message.due_ms = self.clock.now_ms + delay * SECOND_MS
        if ttl := options.get("ttl"):
            # The time to live counts from the enqueue time. ["Message expiration (Time to Live)"]
            message.expires_ms = (message.due_ms or self.clock.now_ms) + ttl * SECOND_MS
        return message

    def cancel(self, age: int) -> None:
        if self.scheduled:
            entity, message = self.scheduled[-1 - age % len(self.scheduled)]
            sender = self._sender(entity.name)
            with self._attempt(f"cancel {message.id}") as succeeded:
                sender.cancel_scheduled_messages(message.scheduled_number)
            self.model.cancel(entity, message, bool(succeeded))

    @contextlib.contextmanager
    def _attempt(self, what: str) -> Iterator[list[bool]]:
        """Catches a refusal. The list that it yields stays empty unless the block succeeds."""
        succeeded: list[bool] = []
        try:
            yield succeeded
        except ServiceBusError as error:
            self.responses.append(f"{what}: {type(error).__name__}")
        else:
            self.responses.append(f"{what}: ok")
            succeeded.append(True)

    def _link(self, entity: str, receiver: int, session: Any = None) -> Any:
        self.locking.add(entity)
        parent, _, subscription = entity.removesuffix(DEAD).partition("/")
        options = {
            "receive_mode": "receiveanddelete" if receiver == 2 else "peeklock",
            "sub_queue": "deadletter" if entity.endswith(DEAD) else None,
            "session_id": session,
            "max_wait_time": TIMEOUT_SECONDS,
            "socket_timeout": SOCKET_SECONDS,
        }
        path = self.namespace.path(parent)
        if subscription:
            link = self.client.get_subscription_receiver(path, subscription, **options)
        else:
            link = self.client.get_queue_receiver(path, **options)
        return without_prefetch(link)

    def _receiver(self, entity: str, receiver: int) -> Receiver | None:
        state, key = self.model.entities.get(entity), (entity, receiver)
        if not state or not self.model.has_receivers(state):
            return None
        if key not in self.receivers and not state.has_sessions:
            link = self._link(entity, receiver)
            self.receivers[key] = Receiver(link, state, receiver != 2, None)
        return self.receivers.get(key)

    def accept(self, entity: str, receiver: int, session: str | None = None) -> None:
        """Without `session`, the receiver accepts any."""
        state = self.model.entities.get(entity)
        if not state or not state.has_sessions:
            return
        self.release(entity, receiver)
        self.catch_up()
        if session or state.open_sessions():
            link = self._link(entity, receiver, session or NEXT_AVAILABLE_SESSION)
            accepted = None
            with self._attempt(f"accept {session or 'any'}"):
                accepted = link.__enter__().session.session_id
            if lock := state.accept(session, accepted):
                new = Receiver(link, state, receiver != 2, lock)
                self.receivers[entity, receiver] = new
            else:
                link.close()

    def release(self, entity: str, receiver: int) -> None:
        """Closes the receiver of a session."""
        if (opened := self.receivers.get((entity, receiver))) and opened.session:
            del self.receivers[entity, receiver]
            opened.link.close()
            opened.entity.release(opened.session)

    def _request(
        self, opened: Receiver, what: str, request: Callable[[], None]
    ) -> bool:
        """Makes a request that fails only if the receiver has lost its session, which then closes the receiver."""
        holds = opened.entity.holds(opened.session)
        if holds:
            request()
            return True
        with self._attempt(what) as succeeded:
            request()
        require(not succeeded, "the session's lock is lost")
        self.release(*next(k for k, v in self.receivers.items() if v is opened))
        return False

    def receive(self, entity: str, receiver: int, limit: int) -> int:
        """Returns the number of messages."""
        if not (opened := self._receiver(entity, receiver)):
            return 0
        state, messages = opened.entity, list[Any]()

        def request() -> None:
            messages[:] = self.poll(
                lambda: receive_ready(opened.link, limit),
                lambda got: (
                    got
                    or not state.holds(opened.session)
                    or not state.owed(opened.session)
                ),
            )

        if self._request(opened, "receive", request):
            deliveries = self._observe(f"{entity} delivers", messages)
            receipts = state.receive(opened.session, limit, opened.locks, deliveries)
            opened.held += [(r, message) for r, message in zip(receipts, messages) if r]
        return len(messages)

    def _observe(self, what: str, messages: Sequence[Any]) -> list[Delivery]:
        deliveries = [
            Delivery(
                str(message),
                message.session_id,
                message.sequence_number,
                message.delivery_count,
                message.state.name,
                message.dead_letter_reason,
                properties_of(message),
            )
            for message in messages
        ]
        listed = ", ".join(f"{d.id} (count {d.delivery_count})" for d in deliveries)
        self.responses.append(f"{what} {listed or 'nothing'}")
        return deliveries

    def settle(self, entity: str, receiver: int, age: int, how: str) -> None:
        """`how` is `complete`, `abandon`, `defer`, `dead_letter` or `renew`."""
        opened = self.receivers.get((entity, receiver))
        if not opened or not opened.held or is_shut_down(opened.link):
            return
        if how == "renew" and opened.session:
            if self._request(opened, "renew", opened.link.session.renew_lock):
                opened.session.until_ms = opened.entity.lock_end_ms()
            return
        receipt, message = held = opened.held[-1 - age % len(opened.held)]
        with self._attempt(f"{how} {message}") as succeeded:
            if how == "renew":
                opened.link.renew_message_lock(message)
            elif how == "dead_letter":
                opened.link.dead_letter_message(message, reason=REJECTED)
            else:
                getattr(opened.link, f"{how}_message")(message)
        opened.entity.settle(receipt, how, bool(succeeded))
        if not opened.entity.holds(opened.session):
            self.release(entity, receiver)
        elif succeeded and how != "renew":
            opened.held.remove(held)
            if how == "defer":
                deferred = self.deferred.setdefault(entity, [])
                deferred.append((receipt.message, message.sequence_number))

    def receive_deferred(self, entity: str, receiver: int, age: int) -> None:
        deferred = self.deferred.get(entity)
        opened = self._receiver(entity, receiver) if deferred else None
        if not deferred or not opened or not opened.entity.holds(opened.session):
            return
        wanted, number = deferred[-1 - age % len(deferred)]
        messages = []
        with self._attempt(f"receive the deferred {wanted.id}"):
            messages = opened.link.receive_deferred_messages(number)
        delivery = next(iter(self._observe(f"{entity} delivers", messages)), None)
        state = opened.entity
        if receipt := state.receive_deferred(
            opened.session, wanted, opened.locks, delivery
        ):
            opened.held.append((receipt, messages[0]))

    def peek(self, entity: str, receiver: int) -> None:
        opened = self._receiver(entity, receiver)
        if opened and opened.entity.holds(opened.session):
            wanted = opened.entity.peekable(opened.session)
            messages = self.poll(
                lambda: opened.link.peek_messages(PEEK_MAX, sequence_number=1),
                lambda got: wanted <= set(map(str, got)),
            )
            opened.entity.peek(
                opened.session, self._observe(f"{entity} shows", messages)
            )

    def swap_state(self, entity: str, receiver: int, state: str) -> None:
        """Reads and then replaces the session's state, which outlives its messages. ["Message sessions"]"""
        opened = self.receivers.get((entity, receiver))
        if not opened or not opened.session:
            return
        id, states = str(opened.session.session), opened.entity.session_states

        def request() -> None:
            stored = opened.link.session.get_state()
            text = stored.decode() if stored else None
            require(text == states.get(id), f"session {id} has {states.get(id)}")
            opened.link.session.set_state(state)

        if self._request(opened, "state", request):
            states[id] = state

    def await_transfers(self) -> None:
        """Dead letters have no guaranteed order and no expiry, so only a receive waits for them."""
        for name in self.model.forwarders():
            left = self.poll(
                functools.partial(self.namespace.wake, name), operator.not_
            )
            require(not left, f"{name} forwards its messages")
        if self.woken_ms != self.clock.now_ms:
            self.woken_ms = self.clock.now_ms
            # Only an entity that has had a receiver can have locks.
            for name in self.locking:
                self.namespace.wake(name)

    def drain(self) -> None:
        for entity, receiver in list(self.receivers):
            self.release(entity, receiver)
        self._drain_entities()
        ends_ms = [self.clock.now_ms, *self.model.event_times_ms()]
        self.advance((max(ends_ms) - self.clock.now_ms) // SECOND_MS + 1)
        self._drain_entities()

    def _drain_entities(self) -> None:
        # Dead letters go to dead-letter queues, or to entities that were defined earlier.
        entities = list(reversed(self.model.entities.values()))
        entities.sort(key=lambda entity: entity.name.endswith(DEAD))
        for entity in entities:
            if not entity.has_sessions:
                self._drain_entity(entity.name)
                continue
            for session in sorted({str(m.session) for m in entity.messages}):
                self.accept(entity.name, 2, session)
                self._drain_entity(entity.name)
            self.release(entity.name, 2)

    def _drain_entity(self, entity: str) -> None:
        for age in range(len(self.deferred.get(entity, ()))):
            self.receive_deferred(entity, 2, age)
        while self.receive(entity, 2, 100):
            pass
        self.peek(entity, 2)

    def close(self) -> None:
        for link in *self.senders.values(), *(r.link for r in self.receivers.values()):
            link.close()
        self.namespace.delete()

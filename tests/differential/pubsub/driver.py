"""Runs a script with Google's client, and gives the responses to the model."""

import contextlib
import functools
import json
import operator
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from google.api_core.exceptions import (
    BadRequest,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
)

from ..framework.trial import Trial
from ..models.clock import SECOND_MS, Clock, to_datetime
from ..models.driver import MARGIN_MS, ModelDriver
from ..models.management import Management
from ..models.model import require
from .model import SEEK_SECONDS, PubSub
from .schema import Revision, Schema, definition, encode
from .subscription import Delivery, Lease, Subscription

PROJECT = "differential"
# Retries would hide errors.
CALL: dict[str, Any] = {"retry": None, "timeout": 60}
# The name of the dead-letter topic, and of the subscription with which the driver watches it.
DEAD = "dead"
# The longest ack deadline and the longest backoff.
LEASE_AND_BACKOFF_SECONDS = 1200


class PubSubDriver(ModelDriver[PubSub]):
    """A step names a lease by its `age`: 0 is the subscription's latest one, 1 the one before, and so on."""

    def __init__(
        self,
        publisher: Any,
        subscriber: Any,
        schemas: Any,
        management: Management,
        clock: Clock,
        trial: Trial,
    ) -> None:
        super().__init__(PubSub(clock.now_ms), clock, trial)
        self.publisher, self.subscriber = publisher, subscriber
        self.schemas, self.management = schemas, management
        self.schema: Schema | None = None
        self.topic = self._path("topics", "main")
        for topic in self.topic, self._path("topics", DEAD):
            publisher.create_topic(name=topic, **CALL)
        subscriber.create_subscription(
            name=self._path("subscriptions", DEAD), topic=topic, **CALL
        )
        # The dead letters that have arrived, and that the model has not accounted for.
        self.arrived: list[str] = []
        # The messages that may or may not become dead letters.
        self.tolerated: set[str] = set()

    def _path(self, kind: str, name: str) -> str:
        return f"projects/{PROJECT}/{kind}/{self.trial.namespace}-{name}"

    def _request(self, subscription: str, **fields: Any) -> dict[str, Any]:
        return {"subscription": self._path("subscriptions", subscription), **fields}

    def _use(self, name: str) -> Subscription | None:
        if subscription := self.model.subscriptions.get(name):
            self.model.use(subscription)
        return subscription

    def set_topic_retention(self, seconds: int) -> None:
        """0 removes the retention."""
        topic: dict[str, Any] = {"name": self.topic}
        if seconds:
            topic["message_retention_duration"] = {"seconds": seconds}
        mask = {"paths": ["message_retention_duration"]}
        self.publisher.update_topic({"topic": topic, "update_mask": mask}, **CALL)
        self.model.set_topic_retention(seconds)

    def subscribe(self, subscription: str, settings: Mapping[str, Any]) -> None:
        if subscription not in self.model.subscriptions:
            settings = {"ack_deadline": 10, **settings}
            fields = {"name": self._path("subscriptions", subscription)}
            fields |= self._encode(settings) | {"topic": self.topic}
            self.subscriber.create_subscription(fields, **CALL)
            self.model.subscribe(subscription, settings)

    def update(self, subscription: str, settings: Mapping[str, Any]) -> None:
        if settings and (state := self._use(subscription)):
            fields = self._encode(settings)
            named = fields | {"name": self._path("subscriptions", subscription)}
            request = {"subscription": named, "update_mask": {"paths": list(fields)}}
            self.subscriber.update_subscription(request, **CALL)
            self.model.update(state, settings)

    def _encode(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """A `ttl` of 0 means never, and a `max_attempts` of 0 means no dead-letter policy."""
        fields: dict[str, Any] = {}
        for name, value in settings.items():
            match name:
                case "ack_deadline":
                    fields["ack_deadline_seconds"] = value
                case "retention":
                    fields["message_retention_duration"] = {"seconds": value}
                case "retain_acked":
                    fields["retain_acked_messages"] = value
                case "ordered":
                    fields["enable_message_ordering"] = value
                case "exactly_once":
                    fields["enable_exactly_once_delivery"] = value
                case "filter":
                    fields["filter"] = value
                case "ttl":
                    ttl = {"ttl": {"seconds": value}} if value else {}
                    fields["expiration_policy"] = ttl
                case "backoff":
                    fields["retry_policy"] = {
                        "minimum_backoff": {"seconds": value[0]},
                        "maximum_backoff": {"seconds": value[1]},
                    }
                case "max_attempts":
                    policy = {
                        "dead_letter_topic": self._path("topics", DEAD),
                        "max_delivery_attempts": value,
                    }
                    fields["dead_letter_policy"] = policy if value else None
                case _:
                    raise ValueError(f"{name} is not a setting")
        return fields

    def unsubscribe(self, subscription: str) -> None:
        if self.model.subscriptions.pop(subscription, None):
            self.subscriber.delete_subscription(self._request(subscription), **CALL)

    def _schema(self) -> Schema:
        """The first use creates the schema."""
        if not self.schema:
            parent, id = self._path("schemas", "main").split("/schemas/")
            created = self.schemas.create_schema(
                parent=parent, schema=definition(""), schema_id=id, **CALL
            )
            self.schema = Schema(created.name, [Revision(created.revision_id, "")])
        return self.schema

    def commit_revision(self, fields: str) -> None:
        schema, id = self._schema(), None
        with contextlib.suppress(BadRequest):
            request = {"name": schema.name, "schema": definition(fields)}
            id = self.schemas.commit_schema(request, **CALL).revision_id
        schema.commit(fields, id)

    def roll_back(self, age: int) -> None:
        schema, id = self._schema(), None
        original = schema.by_age(age)
        with contextlib.suppress(BadRequest):
            request = {"name": schema.name, "revision_id": original.id}
            id = self.schemas.rollback_schema(request, **CALL).revision_id
        schema.commit(original.letters, id)

    def delete_revision(self, age: int) -> None:
        schema = self._schema()
        revision = schema.by_age(age)
        request = {"name": f"{schema.name}@{revision.id}"}
        succeeds = self._succeeds(
            "delete the revision",
            lambda: self.schemas.delete_schema_revision(request, **CALL),
            BadRequest,
        )
        schema.delete(revision, succeeds)

    def attach_schema(self, ages: Mapping[str, int]) -> None:
        """`ages` may have the `first` and the `last` revision of the range."""
        schema = self._schema()
        settings = {"schema": schema.name, "encoding": "JSON"}
        at = {end: schema.history.index(schema.by_age(n)) for end, n in ages.items()}
        if at.get("first", 0) > at.get("last", len(schema.history)):
            return
        settings |= {f"{end}_revision_id": schema.history[at[end]].id for end in at}
        topic = {"name": self.topic, "schema_settings": settings}
        mask = {"paths": ["schema_settings"]}
        self.publisher.update_topic({"topic": topic, "update_mask": mask}, **CALL)
        schema.bounds = at.get("first"), at.get("last")

    def publish(
        self,
        ids: Sequence[str],
        attributes: Mapping[str, str],
        key: str = "",
        fields: str = "",
    ) -> None:
        messages = [
            {"data": encode(id, fields), "attributes": attributes, "ordering_key": key}
            for id in ids
        ]
        succeeds = self._succeeds(
            "publish",
            lambda: self.publisher.publish(topic=self.topic, messages=messages, **CALL),
            BadRequest,
        )
        added = self.schema.attributes(fields) if self.schema else {}
        require(succeeds == (added is not None), "only valid messages are published")
        if added is not None:
            for id in ids:
                self.model.publish(id, key, {**attributes, **added})

    def pull(self, subscription: str, limit: int) -> Sequence[Lease]:
        if not (state := self._use(subscription)):
            return []
        deliveries = self.poll(
            lambda: self._pull(subscription, limit), lambda got: got or not state.owed()
        )
        listed = ", ".join(f"{d.id} (attempt {d.attempt})" for d in deliveries)
        self.responses.append(f"{subscription} delivers {listed or 'nothing'}")
        earlier = len(state.leases)
        state.pull(limit, deliveries)
        return state.leases[earlier:]

    def _pull(self, subscription: str, limit: int) -> list[Delivery]:
        request = self._request(
            subscription, max_messages=limit, return_immediately=True
        )
        return [
            Delivery(
                json.loads(received.message.data)["id"],
                received.message.ordering_key,
                dict(received.message.attributes),
                received.delivery_attempt,
                received.ack_id,
            )
            for received in self.subscriber.pull(request, **CALL).received_messages
        ]

    def acknowledge(self, subscription: str, age: int) -> None:
        if (lease := self._lease(subscription, age)) and (
            state := self._use(subscription)
        ):
            request = self._request(subscription, ack_ids=[lease.ack_id])
            succeeds = self._succeeds(
                f"acknowledge {lease.entry.message.id}",
                lambda: self.subscriber.acknowledge(request, **CALL),
                InvalidArgument,
            )
            state.acknowledge(lease, succeeds)

    def modify_deadline(self, subscription: str, age: int, seconds: int) -> None:
        if not (lease := self._lease(subscription, age)):
            return
        state = self.model.subscriptions[subscription]
        if state.is_outstanding(lease) or state.settings.get("exactly_once"):
            self.model.use(state)
            request = self._request(
                subscription, ack_ids=[lease.ack_id], ack_deadline_seconds=seconds
            )
            succeeds = self._succeeds(
                f"modify {lease.entry.message.id}",
                lambda: self.subscriber.modify_ack_deadline(request, **CALL),
                InvalidArgument,
            )
            state.modify_deadline(lease, seconds, succeeds)

    def fail(self, subscription: str, limit: int, times: int) -> None:
        """Pulls and nacks repeatedly, which reaches a dead-letter policy's limit in one step."""
        for _ in range(times):
            for age in range(len(self.pull(subscription, limit))):
                self.modify_deadline(subscription, age, 0)
            self.catch_up()
            state = self.model.subscriptions.get(subscription)
            if state and (backoff := state.settings.get("backoff")):
                self.advance(backoff[1])

    def _lease(self, subscription: str, age: int) -> Lease | None:
        state = self.model.subscriptions.get(subscription)
        if not state or not state.leases:
            return None
        return state.leases[-1 - age % len(state.leases)]

    def _succeeds(
        self, what: str, request: Callable[[], object], refusal: type[Exception]
    ) -> bool:
        try:
            request()
        except refusal:
            self.responses.append(f"{what}: {refusal.__name__}")
            return False
        self.responses.append(f"{what}: ok")
        return True

    def create_snapshot(self, snapshot: str, subscription: str) -> None:
        if snapshot in self.model.snapshots or not (state := self._use(subscription)):
            return
        request = self._request(subscription, name=self._path("snapshots", snapshot))
        expires_ms = None
        with contextlib.suppress(FailedPrecondition):
            created = self.subscriber.create_snapshot(request, **CALL)
            expires_ms = round(created.expire_time.timestamp() * SECOND_MS)
        self.model.create_snapshot(snapshot, state, expires_ms)

    def delete_snapshot(self, snapshot: str) -> None:
        if snapshot in self.model.snapshots:
            path = self._path("snapshots", snapshot)
            with contextlib.suppress(NotFound):
                self.subscriber.delete_snapshot(snapshot=path, **CALL)
            self.model.delete_snapshot(snapshot)

    def seek_to_snapshot(self, subscription: str, snapshot: str) -> None:
        """Also moves the clock beyond the time that the seek may take."""
        saved = self.model.snapshots.get(snapshot)
        if saved and (state := self.model.subscriptions.get(subscription)):
            path = self._path("snapshots", snapshot)
            request = self._request(subscription, snapshot=path)
            succeeds = self._succeeds(
                "seek", lambda: self.subscriber.seek(request, **CALL), NotFound
            )
            self.model.seek_to_snapshot(state, saved, succeeds)
            # Google does not say whether a failed request counts as use, so a pull decides it.
            if succeeds:
                self.model.use(state)
            else:
                self.pull(subscription, 1)
            self.advance(SEEK_SECONDS)

    def seek_to_time(self, subscription: str, seconds_ago: int) -> None:
        """Also moves the clock beyond the time that the seek may take."""
        if state := self._use(subscription):
            # No message is published at this time.
            time_ms = self.clock.now_ms - seconds_ago * SECOND_MS + MARGIN_MS // 2
            request = self._request(subscription, time=to_datetime(time_ms))
            self.subscriber.seek(request, **CALL)
            self.model.seek_to_time(state, time_ms)
            self.advance(SEEK_SECONDS)

    def await_transfers(self) -> None:
        for name, subscription in self.model.subscriptions.items():
            self.management.wake(f"pubsub.{self.trial.namespace}-{name}")
            if subscription.dead_letters:
                self._await_dead_letters(name, subscription)
        for name in self.model.expired_subscriptions():
            exists = self.poll(functools.partial(self._exists, name), operator.not_)
            require(not exists, f"the subscription {name} has expired")
            del self.model.subscriptions[name]

    def _exists(self, subscription: str) -> bool:
        try:
            self.subscriber.get_subscription(self._request(subscription), **CALL)
        except NotFound:
            return False
        return True

    def _await_dead_letters(self, name: str, subscription: Subscription) -> None:
        def missing() -> list[str]:
            self._collect_dead_letters()
            certain = [e for e in subscription.dead_letters if not e.is_optional]
            return [e.message.id for e in certain if e.message.id not in self.arrived]

        lost = self.poll(missing, operator.not_)
        require(not lost, f"{name} forwards {lost} to the dead-letter topic")
        for entry in subscription.dead_letters:
            if entry.is_optional:
                self.tolerated.add(entry.message.id)
            else:
                self.arrived.remove(entry.message.id)
        subscription.dead_letters.clear()

    def _collect_dead_letters(self) -> None:
        for delivery in self._pull(DEAD, 1000):
            self.responses.append(f"dead letter {delivery.id}")
            self.arrived.append(delivery.id)
            request = self._request(DEAD, ack_ids=[delivery.ack_id])
            self.subscriber.acknowledge(request, **CALL)

    def drain(self) -> None:
        self._drain_subscriptions()
        self.advance(LEASE_AND_BACKOFF_SECONDS)
        self._drain_subscriptions()
        self._collect_dead_letters()
        surplus = sorted(set(self.arrived) - self.tolerated)
        require(not surplus, f"{surplus} are not dead letters")

    def _drain_subscriptions(self) -> None:
        for name in self.model.subscriptions:
            while leases := self.pull(name, 100):
                for age in range(len(leases)):
                    self.acknowledge(name, age)

    def close(self) -> None:
        for name in list(self.model.snapshots):
            self.delete_snapshot(name)
        for name in [*self.model.subscriptions, DEAD]:
            with contextlib.suppress(NotFound):
                self.subscriber.delete_subscription(self._request(name), **CALL)
        for name in "main", DEAD:
            self.publisher.delete_topic(topic=self._path("topics", name), **CALL)
        if self.schema:
            self.schemas.delete_schema(name=self.schema.name, **CALL)

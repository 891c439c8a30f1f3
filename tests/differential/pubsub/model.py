"""A model of one Pub/Sub topic with its subscriptions and snapshots: retention, expiration and seeks.

A source in brackets is a message or a method of pubsub.proto. "Seek" is Google's guide "Replay and purge messages with
seek".
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ..models.clock import DAY_MS, HOUR_MS, SECOND_MS
from ..models.model import Model, require
from .subscription import Entry, Message, Subscription

# [Snapshot]
SNAPSHOT_LIFETIME_MS = 7 * DAY_MS
SNAPSHOT_LIFETIME_MIN_MS = HOUR_MS
# [Subscription]
DEFAULT_TTL_MS = 31 * DAY_MS
# How long a seek may take to have its full effect. [Seek]
SEEK_SECONDS = 60
SEEK_DIFFERENCE = "seek-beyond-retention"


@dataclass
class Snapshot:
    # The unacknowledged messages, each with whether the snapshot may lack it.
    backlog: dict[Message, bool]
    # The snapshot also holds every message from this position on.
    first_rank: int
    expires_ms: int


class PubSub(Model):
    def __init__(self, now_ms: int) -> None:
        super().__init__(now_ms)
        self.log: list[Message] = []
        self.topic_retention_ms = 0
        # The messages that the topic's own retention certainly keeps.
        self.retained: set[Message] = set()
        self.subscriptions: dict[str, Subscription] = {}
        self.snapshots: dict[str, Snapshot] = {}

    def set_topic_retention(self, seconds: int) -> None:
        # A retention applies to earlier messages too, unless they have been deleted. [Topic]
        earlier_ms = self.topic_retention_ms
        self.topic_retention_ms = seconds * SECOND_MS
        for subscription in self.subscriptions.values():
            entries = subscription.backlog()
            self.retained |= {e.message for e in entries if not e.is_optional}
            own_ms = subscription.retention_ms
            is_changed = max(own_ms, earlier_ms) != max(own_ms, self.topic_retention_ms)
            # Only an operation on the subscription itself counts as use. [Subscription]
            if is_changed and subscription.settings.get("ttl"):
                self.note_difference("topic-retention-is-use")
                self.use(subscription)

    def subscribe(self, name: str, settings: Mapping[str, Any]) -> None:
        self.subscriptions[name] = Subscription(self, dict(settings), self.now_ms)

    def update(self, subscription: Subscription, settings: Mapping[str, Any]) -> None:
        subscription.settings |= settings
        for entry in subscription.entries.values():
            if not subscription.settings.get("retain_acked"):
                entry.may_be_deleted |= entry.is_acknowledged
            # Google does not say whether a new retry policy applies to a backoff that has begun.
            if "backoff" in settings and entry.failures:
                entry.earliest_ms = 0
                latest_ms = self.now_ms + settings["backoff"][1] * SECOND_MS
                entry.latest_ms = max(entry.latest_ms, latest_ms)

    def publish(self, id: str, key: str, attributes: Mapping[str, str]) -> None:
        message = Message(id, len(self.log), key, attributes, self.now_ms)
        self.log.append(message)
        self.retained.add(message)
        for subscription in self.subscriptions.values():
            if subscription.matches(message):
                subscription.entries[id] = Entry(message)

    def _age_ms(self, message: Message) -> int:
        return self.now_ms - message.published_ms

    def create_snapshot(
        self, name: str, subscription: Subscription, expires_ms: int | None
    ) -> None:
        """`expires_ms` is the new snapshot's `expire_time`, or None if the request failed its precondition."""
        # [CreateSnapshotRequest]
        backlog = {e.message: e.is_optional for e in subscription.backlog()}
        # The oldest message shortens the lifetime, which must be at least an hour. [Snapshot]
        ages = [
            self._age_ms(m) for m, is_optional in backlog.items() if not is_optional
        ]
        longest_ms = SNAPSHOT_LIFETIME_MS - max(ages, default=0)
        shortest_ms = SNAPSHOT_LIFETIME_MS - max(map(self._age_ms, backlog), default=0)
        if expires_ms is None:
            require(shortest_ms < SNAPSHOT_LIFETIME_MIN_MS, "the backlog is recent")
            return
        lifetime_ms = expires_ms - self.now_ms
        is_possible = shortest_ms <= lifetime_ms <= SNAPSHOT_LIFETIME_MS
        require(is_possible, f"the snapshot lives {longest_ms} ms, not {lifetime_ms}")
        if lifetime_ms > longest_ms:
            self.note_difference("snapshot-lives-seven-days")
        # A snapshot may hold older messages that the subscription's filter rejects. [Seek]
        backlog |= {m: True for m in self.log if not subscription.matches(m)}
        self.snapshots[name] = Snapshot(backlog, len(self.log), expires_ms)

    def delete_snapshot(self, name: str) -> None:
        # The snapshot's messages are dropped. [DeleteSnapshot]
        del self.snapshots[name]
        for subscription in self.subscriptions.values():
            for entry in subscription.entries.values():
                entry.kept_until_ms = min(entry.kept_until_ms, self.now_ms)

    def seek_to_snapshot(
        self, subscription: Subscription, snapshot: Snapshot, succeeds: bool
    ) -> None:
        # A snapshot exists at least until its `expire_time`. [Snapshot]
        require(succeeds or snapshot.expires_ms <= self.now_ms, "the snapshot exists")
        if not succeeds:
            return
        # What the seek makes unacknowledged is delivered, whatever the subscription's settings. [Seek]
        subscription.restored_ms = self.now_ms
        later = dict.fromkeys(self.log[snapshot.first_rank :], False)
        entries = [
            Entry(message, kept_until_ms=snapshot.expires_ms, may_be_deleted=optional)
            for message, optional in (snapshot.backlog | later).items()
        ]
        self._replace_backlog(subscription, entries)

    def seek_to_time(self, subscription: Subscription, time_ms: int) -> None:
        # Only retained messages become unacknowledged [SeekRequest], including those of the topic. [Topic]
        entries = []
        for message in self.log:
            old = subscription.entries.get(message.id)
            if message.published_ms < time_ms:
                continue
            if self._age_ms(message) < self.topic_retention_ms:
                is_own = old and self._is_retained(subscription, old)
                is_certain = is_own or message in self.retained
                entries.append(Entry(message, may_be_deleted=not is_certain))
            elif old and (
                subscription.settings.get("retain_acked") or not old.is_acknowledged
            ):
                entry = Entry(message, kept_until_ms=old.kept_until_ms)
                entry.may_be_deleted = not self._is_retained(subscription, old)
                entry.difference = old.difference
                entries.append(entry)
            elif self.topic_retention_ms:
                entries.append(
                    Entry(message, may_be_deleted=True, difference=SEEK_DIFFERENCE)
                )
        self._replace_backlog(subscription, entries)

    def _is_retained(self, subscription: Subscription, entry: Entry) -> bool:
        if subscription.settings.get("retain_acked"):
            return not entry.may_be_deleted
        return not entry.is_optional

    def _replace_backlog(
        self, subscription: Subscription, entries: Sequence[Entry]
    ) -> None:
        """The filter applies, and the delivery attempts and the backoff start again. [Seek]"""
        for old in subscription.backlog():
            old.is_acknowledged, old.deadline_ms = True, None
            old.may_be_deleted |= not subscription.settings.get("retain_acked")
        for entry in entries:
            if subscription.matches(entry.message):
                subscription.entries[entry.message.id] = entry

    def expired_subscriptions(self) -> list[str]:
        """Those with a `ttl` that have had no operation for that long. [Subscription]"""
        return [
            name
            for name, subscription in self.subscriptions.items()
            if (ttl := subscription.settings.get("ttl"))
            and subscription.used_ms + ttl * SECOND_MS <= self.now_ms
        ]

    def use(self, subscription: Subscription) -> None:
        """Records a successful operation."""
        is_overdue = subscription.used_ms + DEFAULT_TTL_MS <= self.now_ms
        if is_overdue and "ttl" not in subscription.settings:
            self.note_difference("no-default-expiration")
        subscription.used_ms = self.now_ms

    def event_times_ms(self) -> Iterator[int]:
        for subscription in self.subscriptions.values():
            for entry in subscription.backlog():
                if entry.deadline_ms is not None:
                    yield entry.deadline_ms

    def apply_time(self) -> None:
        self.retained = {
            m for m in self.retained if self._age_ms(m) < self.topic_retention_ms
        }
        for subscription in self.subscriptions.values():
            for entry in list(subscription.entries.values()):
                self._apply_retention(subscription, entry)
            subscription.end_leases()

    def _apply_retention(self, subscription: Subscription, entry: Entry) -> None:
        # The longer of the two retentions applies, and both count from the publication. [Subscription, Topic]
        retention_ms = max(subscription.retention_ms, self.topic_retention_ms)
        if self._age_ms(entry.message) < retention_ms:
            # A longer retention does not restore what has expired. [SeekRequest]
            if entry.difference not in (None, SEEK_DIFFERENCE):
                entry.difference = "expired-returns"
            return
        # A restored message must be deliverable [Seek], but no backlog is kept for longer than the retention.
        # [Subscription]
        kept_until_ms = min(
            entry.kept_until_ms, subscription.restored_ms + retention_ms
        )
        if kept_until_ms > self.now_ms and not entry.is_acknowledged:
            return
        entry.may_be_deleted = True
        is_renewed = subscription.restored_ms + retention_ms > self.now_ms
        if is_renewed and entry.difference == SEEK_DIFFERENCE:
            return
        # Google does not say how long a message from a snapshot stays.
        if not entry.kept_until_ms:
            entry.difference = "delivered-after-retention"

"""Reads and drains all that a seed has left in a cluster, and compares two such observations."""

import time
from typing import Any

from application import Application, Refused, attempt, result
from clusters import TIMEOUT
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    TopicPartition,
)
from confluent_kafka import admin as kafka
from differential.service_bus import sdk
from sites import PROJECT

# By what was read, and its name.
Observation = dict[tuple[str, str], Any]
# What the guide says that a restore changes or omits.
NOT_RESTORED = {
    "offsets",
    "commits",
    "pending",
    "deferred",
    "mqtt_session",
    "auto_delete",
}
# An auto-delete queue waits for half a minute for its consumers to return.
GRACE_SECONDS = 90


def body_of(fields: dict[str, str]) -> str:
    """The other fields of another protocol's message have its random id."""
    return fields.get("body") or fields["value"]


class Observer:
    def __init__(self, app: Application) -> None:
        self.app, self.site = app, app.site
        self.logs: dict[str, dict[int, Any]] = {}

    def read_logs(self) -> None:
        self.logs = {
            name: {}
            for name in self.site.admin.list_topics(timeout=TIMEOUT).topics
            if name in self.app.names
        }
        consumer = Consumer(
            self.site.config
            | {
                "group.id": "observer",
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                "fetch.wait.max.ms": 50,
            }
        )
        consumer.assign(
            [TopicPartition(name, 0, OFFSET_BEGINNING) for name in self.logs]
        )
        unread = set(self.logs)
        while unread:
            message = consumer.poll(TIMEOUT)
            if not message.error():
                self.logs[message.topic()][message.offset()] = message.value()
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unread.discard(message.topic())
        consumer.close()

    def records(self, name: str) -> Any:
        return name in self.logs and list(self.logs[name].values())

    def offsets(self, name: str) -> Any:
        return list(self.logs.get(name, {}))

    def commits(self, name: str) -> Any:
        found = result(
            self.site.admin.list_consumer_group_offsets(
                [ConsumerGroupTopicPartitions(name)]
            )
        )
        return {each.topic: each.offset for each in found.topic_partitions}

    def backlog(self, name: str) -> Any:
        return {
            topic: [
                value
                for offset, value in self.logs.get(topic, {}).items()
                if offset >= commit
            ]
            for topic, commit in self.commits(name).items()
        }

    def settings(self, name: str, kind: str = "topic") -> Any:
        found = result(
            self.site.admin.describe_configs([kafka.ConfigResource(kind, name)])
        )
        # This one belongs to each site.
        return {
            key: entry.value
            for key, entry in found.items()
            if key != "min.insync.replicas"
        }

    def group_settings(self, name: str) -> Any:
        return self.settings(name, "group")

    def user(self, name: str) -> Any:
        return len(
            result(
                self.site.admin.describe_user_scram_credentials([name])
            ).scram_credential_infos
        )

    def acls(self, name: str) -> Any:
        wanted = kafka.AclBindingFilter(
            "ANY", None, "ANY", f"User:{name}", None, "ANY", "ANY"
        )
        return sorted(map(str, self.site.admin.describe_acls(wanted).result(TIMEOUT)))

    def schemas(self, name: str) -> Any:
        path = f"/subjects/{name}/versions"
        return {
            number: self.site.http("GET", f"{path}/{number}")["schema"]
            for number in self.site.http("GET", path)
        }

    def tags(self, name: str) -> Any:
        return self.site.sqs.list_queue_tags(QueueUrl=self.app.url(name)).get("Tags")

    def entries(self, name: str) -> Any:
        return [body_of(fields) for _, fields in self.site.redis.xrange(name)]

    def pending(self, name: str) -> Any:
        return {
            group["name"]: (group["pending"], group["consumers"])
            for group in self.site.redis.xinfo_groups(name)
        }

    def redis_jobs(self, name: str) -> Any:
        def read(group: str, start: str) -> list[Any]:
            streams = self.site.redis.xreadgroup(group, "worker", {name: start})
            return [
                body_of(fields)
                for _, entries in streams
                for _, fields in entries
                if fields
            ]

        return {
            group: read(group, "0") + read(group, ">") for group in self.pending(name)
        }

    def peek(self, name: str) -> Any:
        self.app.url(name)
        with (
            self.app.bus() as client,
            sdk.without_prefetch(client.get_queue_receiver(name)) as receiver,
        ):
            return receiver.peek_messages(200)

    def unfinished(self, name: str) -> Any:
        return sorted(map(str, self.peek(name)))

    def deferred(self, name: str) -> Any:
        return [
            str(each).encode()
            for each in self.peek(name)
            if each.state.name == "DEFERRED"
        ]

    def route(self, name: str) -> None:
        """Shows the bindings, and that a new message does not count as finished."""
        with self.app.channel() as channel:
            channel.basic_publish("", name, f"to {name}")
            channel.basic_publish(name, "", f"through {name}")

    def subscription(self, name: str) -> Any:
        request, found = (
            {
                "subscription": f"{PROJECT}/subscriptions/{name}",
                "max_messages": 200,
                "return_immediately": True,
            },
            [],
        )
        while pulled := self.site.subscriber.pull(request).received_messages:
            found += [each.message.data for each in pulled]
        return sorted(found)

    def queue(self, name: str) -> Any:
        with self.app.channel() as channel:
            return list(iter(lambda: channel.basic_get(name, auto_ack=True)[2], None))

    def dead_letters(self, name: str) -> Any:
        return sorted(self.queue(name))

    def notified(self, prefix: str) -> Any:
        endpoints = (
            self.site.sns.get_paginator("list_subscriptions")
            .paginate()
            .search("Subscriptions[].Endpoint")
        )
        return sorted(each for each in endpoints if prefix in each)

    def mqtt_session(self, name: str) -> Any:
        return self.app.mqtt_drain(name)

    def retained(self, prefix: str) -> Any:
        return self.app.mqtt_drain("", f"+/{prefix}/#")

    def auto_delete(self, name: str) -> bool:
        deadline = time.monotonic() + GRACE_SECONDS
        while time.monotonic() < deadline:
            if isinstance(attempt(self.app.partitions, name), Refused):
                return True
            time.sleep(0.5)
        return False


def observe(app: Application, is_restored: bool = False) -> Observation:
    it = Observer(app)
    it.read_logs()
    reads = [
        it.records,
        it.offsets,
        it.commits,
        it.backlog,
        it.settings,
        it.group_settings,
        it.user,
        it.acls,
        it.schemas,
        it.tags,
        it.entries,
        it.pending,
        it.unfinished,
        it.deferred,
    ]
    drains = [it.redis_jobs, it.route, it.subscription, it.queue]
    plan = [(read, name) for read in reads + drains for name in app.names]
    plan += [
        (it.dead_letters, name)
        for name in [app.dead, *(f"{name}.dlq" for name in app.names)]
    ]
    plan += [
        (it.notified, app.prefix),
        (it.retained, app.prefix),
        (it.mqtt_session, app.names[0]),
        (it.auto_delete, app.fleeting),
    ]
    return {
        (read.__name__, name): attempt(read, name)
        for read, name in plan
        if not (is_restored and read.__name__ in NOT_RESTORED)
    }


def is_restored_form(expected: Observation, kind: str, name: str, found: Any) -> bool:
    """The other differences that the guide lists for a restore."""
    wanted = expected[kind, name]
    if isinstance(wanted, Refused) or isinstance(found, Refused):
        return False
    if kind == "queue":
        # Deferred messages are ready again, and returned ones lose their precedence.
        deferred = expected["deferred", name]
        return sorted(found) == sorted(
            wanted + (deferred if isinstance(deferred, list) else [])
        )
    if kind == "redis_jobs" and wanted.keys() == found.keys():
        # A group starts again at its first pending entry.
        entries, pending = expected["entries", name], expected["pending", name]
        return all(
            jobs == wanted[group]
            or (
                pending[group][0]
                and jobs == entries[len(entries) - len(jobs) :]
                and all(job in jobs for job in wanted[group])
            )
            for group, jobs in found.items()
        )
    return False


def differences(
    expected: Observation, found: Observation, is_restored: bool
) -> list[str]:
    lines = []
    for (kind, name), value in found.items():
        wanted = expected[kind, name]
        if value == wanted or (
            is_restored and is_restored_form(expected, kind, name, value)
        ):
            continue
        pair = [value, wanted]
        if isinstance(value, dict) and isinstance(wanted, dict):
            pair = [
                {key: each[key] for key in each if value.get(key) != wanted.get(key)}
                for each in pair
            ]
        lines.append(f"{kind} of {name}: {pair[0]!r}, expected {pair[1]!r}")
    return lines

"""Runs a seed in which two of the users own a tenant, and all permissions come from these owners.

The ledger checks what is read and written. This module checks what is changed, and what the tenants have.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from confluent_kafka import KafkaException, admin

from ..framework.servers import HOST, wait_until
from .clients import SECONDS, Refused, User
from .cluster import Cluster
from .generator import WITHOUT_TOPIC, Generator, Operation
from .ledger import Violation
from .rules import Rule
from .world import World

DAY_MS = 86_400_000


def results(futures: dict[Any, Any]) -> list[Any]:
    try:
        return [future.result(SECONDS) for future in futures.values()]
    except KafkaException as error:
        raise Refused(str(error)) from None


@dataclass
class Tenant:
    cluster: Cluster
    # Also the prefix of its users and their groups.
    name: str
    prefixes: list[str]
    owner: User
    partitions: int
    queues: int

    @property
    def all_prefixes(self) -> list[str]:
        """With the derived ones. Both tenants list their prefixes for Pub/Sub and SNS."""
        derivations = ("", "dlq.", "mqtt-share.", "redis.", "webhook.")
        return [a + b for a in derivations for b in (self.name, *self.prefixes)]

    def has(self, name: str) -> bool:
        return name.startswith(tuple(self.all_prefixes))

    @property
    def service(self) -> str:
        return f"{self.name}_service"

    @cached_property
    def kafka(self) -> Any:
        return admin.AdminClient(
            {
                "bootstrap.servers": f"{HOST}:{self.owner.ports['kafka']}",
                "security.protocol": "SASL_PLAINTEXT",
                "log_level": 0,
                **self.owner.kafka_login(),
            }
        )

    def command(self, *words: str) -> Any:
        try:
            return self.cluster.command(*words, user=self.owner.name)
        except RuntimeError as error:
            raise Refused(str(error)) from None


class TenantGenerator(Generator):
    def __init__(self, world: World, seed: int, log: list[str]) -> None:
        super().__init__(world, seed, log)
        self.tenants: list[Tenant] = []
        # The topics that the owners have created with Kafka's request.
        self.topics: set[str] = set()

    def set_up(self) -> None:
        world, prefix = self.world, self.world.prefix
        world.kafka_queue(self.kafka)
        self.set_rules(frozenset())
        self.observe(world.admin)
        others = [self.kafka, self.mqtt, f"{prefix}delayed", f"sns.{prefix}"]
        self.random.shuffle(others)
        for at, (letter, owner) in enumerate(zip("ab", world.users)):
            own = [prefix + letter, f"pubsub.{prefix}{letter}", *others[at::2]]
            limits = self.random.randint(2, 6), self.random.randint(1, 4)
            name = f"{prefix[:-1]}_{letter}"
            self.create(Tenant(world.cluster, name, own, owner, *limits))
        self.set_rules(world.rules)
        for tenant in self.tenants:
            world.cluster.add_users([tenant.service], tenant.owner.name)
            world.users.append(User(world.cluster, tenant.service, self.pick(0, 1, 2)))
            for kind in ("allow", "group"):
                self.change_acl(
                    tenant, Rule(tenant.service, kind, "ALL", f"{tenant.prefixes[0]}*")
                )

    def create(self, tenant: Tenant) -> None:
        command, owner = self.world.cluster.command, tenant.owner.name
        prefixes = [tenant.name, *tenant.prefixes]
        if self.pick(True, False):
            group = f"{tenant.name}_owners"
            command("user", "group", "add", group, owner)
            self.world.stack.callback(command, "user", "group", "remove", group, owner)
            self.implied |= {Rule(owner, "member", "", group)}
            owner = f"Group:{group}"
        options = [
            *(f"--prefix={it}" for it in prefixes),
            f"--owner={owner}",
            f"--partitions={tenant.partitions}",
            f"--queues={tenant.queues}",
            "--min=replication.factor=3",
            f"--max=retention.ms={DAY_MS}",
        ]
        self.log.append(f"create the tenant {tenant.name} {' '.join(options)}")
        command("tenant", "create", tenant.name, *options)
        self.world.stack.callback(command, "tenant", "delete", tenant.name)
        self.world.stack.enter_context(tenant.kafka)
        self.implied |= {
            Rule(owner, kind, "ALL", f"{it}*")
            for kind in ("allow", "group")
            for it in tenant.all_prefixes
        }
        self.tenants.append(tenant)

    def rules_of(self, principal: str, *kinds: str) -> list[Rule]:
        rights = self.ledger.history[-1]
        names = rights.names_of(principal)
        return [it for it in rights.rules if it.user in names and it.kind in kinds]

    def may_change(self, user: User, name: str) -> bool:
        own = self.rules_of(user.name, "allow", "group")
        return user is self.world.admin or any(
            it.operation == "ALL" and it.covers(name) for it in own
        )

    def holds(self, tenant: Tenant, rule: Rule) -> bool:
        """Whether the owner has everything that the rule is about."""
        name, denials = (
            rule.name.removesuffix("*"),
            self.rules_of(tenant.owner.name, "deny"),
        )
        return (
            rule.kind != "permission"
            and tenant.has(name)
            and not any(
                rule.kind != "group"
                and rule.operation in ("ALL", it.operation)
                and (it.covers(name) or rule.covers(it.name.removesuffix("*")))
                for it in denials
            )
        )

    def judge(
        self, tenant: Tenant, what: str, is_safe: bool, action: Callable[[], Any]
    ) -> bool:
        """Makes an owner's change. Unless the owner has a denial, every safe one must succeed."""
        self.log.append(f"{tenant.owner.name}: {what}")
        try:
            action()
        except Refused as refusal:
            self.log.append(f"    refused: {str(refusal)[-300:]}")
            if is_safe and not self.rules_of(tenant.owner.name, "deny"):
                raise Violation(f"needless refusal: {what}") from None
            return False
        if not is_safe:
            raise Violation(f"forbidden change: {tenant.owner.name} could {what}")
        return True

    def record(self, rule: Rule) -> None:
        """Notes a rule that an owner has added or removed."""
        self.world.rules ^= {rule}
        self.set_rules(self.world.rules)

    def change_acl(self, tenant: Tenant, rule: Rule) -> None:
        """Removes the ACL if it exists, and else adds it."""
        exists, kafka = rule in self.world.rules, tenant.kafka
        is_own = rule.kind != "permission" and tenant.has(rule.name.removesuffix("*"))
        if rule.kind == "deny":
            concerns_owner = rule.user in self.ledger.history[-1].names_of(
                tenant.owner.name
            )
            is_safe = not concerns_owner and (
                self.holds(tenant, rule) if exists else is_own and tenant.has(rule.user)
            )
        else:
            is_safe = is_own if exists else self.holds(tenant, rule)

        def change() -> None:
            if not exists:
                results(kafka.create_acls([rule.acl(admin.AclBinding)]))
            elif not results(kafka.delete_acls([rule.acl(admin.AclBindingFilter)]))[0]:
                raise Refused("the filter has matched nothing")

        if self.judge(
            tenant, f"{'remove' if exists else 'add'} {rule}", is_safe, change
        ):
            self.record(rule)

    def draw_acl(self, tenant: Tenant) -> None:
        users = [it.name for it in self.world.users]
        kind = self.pick("allow", "allow", "allow", "group", "deny", "permission")
        groups = [f"Group:{it.name}_staff" for it in self.tenants] * (
            kind in ("allow", "group")
        )
        name = self.pick(*self.names, self.world.prefix, *tenant.prefixes * 2)
        new = Rule(
            self.pick(*users, *groups),
            kind,
            self.pick("READ", "WRITE", *["ALL"] * (kind in ("allow", "group"))),
            name + self.pick("", "*"),
        )
        stored = sorted(it for it in self.world.rules if it.kind != "member")
        self.change_acl(tenant, self.pick(new, new, self.pick(new, *stored)))

    def draw_member(self, tenant: Tenant) -> None:
        ending, other = (
            self.pick("staff", "staff", "owners"),
            self.pick(tenant, *self.tenants),
        )
        group = self.pick(*[f"{other.name}_{ending}"] * 3, f"{self.world.prefix}barred")
        rule = Rule(self.pick(*self.world.users).name, "member", "", group)
        exists = rule in self.world.rules
        of_group = self.rules_of(f"Group:{group}", "allow", "group", "deny")
        is_safe = (
            tenant.has(group)
            and not any(it in self.implied for it in of_group)
            and all(
                self.holds(tenant, it)
                if exists == (it.kind == "deny")
                else exists or (tenant.has(it.name) and tenant.has(rule.user))
                for it in of_group
            )
        )
        words = "user", "group", "remove" if exists else "add", group, rule.principal
        if self.judge(tenant, " ".join(words), is_safe, lambda: tenant.command(*words)):
            self.record(rule)

    def draw_credential(self, tenant: Tenant) -> None:
        user = self.pick(
            tenant.service, self.pick(*self.world.users, self.world.admin).name
        )
        if user == tenant.service and self.pick(True, False, False):
            self.set_rules(
                self.world.rules | {Rule(user, "allow", "READ", self.existing())}
            )
        own = self.rules_of(user, "allow", "group", "permission")
        is_safe = tenant.has(user) and all(self.holds(tenant, it) for it in own)
        words = self.pick(
            ("key", "create", user),
            ("password", user, f"--password-file={tenant.cluster.password_file}"),
        )
        if user != tenant.owner.name:
            self.judge(
                tenant, " ".join(words), is_safe, lambda: tenant.command("user", *words)
            )

    def draw_limit(self, tenant: Tenant) -> None:
        other = self.pick(*self.tenants)
        words = self.pick(
            ("tenant", "alter", other.name, "--partitions=unlimited"),
            ("tenant", "alter", other.name, f"--owner={tenant.service}"),
            ("tenant", "create", f"{tenant.name}2", f"--prefix={self.world.prefix}z"),
            ("tenant", "delete", other.name),
            ("quota", "set", f"--user={other.service}", "--produce=1GB"),
            ("user", "revoke", other.owner.name),
        )
        self.judge(tenant, " ".join(words), False, lambda: tenant.command(*words))

    def draw_topic(self, tenant: Tenant) -> None:
        name, kafka = (
            f"{self.pick(tenant, *self.tenants).prefixes[0]}-plain",
            tenant.kafka,
        )
        partitions, retention = (
            self.pick(1, 2, 9),
            self.pick("1000000", "-1", str(2 * DAY_MS)),
        )
        settings = self.pick({}, {}, {"retention.ms": retention})
        new = admin.NewTopic(name, partitions, self.pick(-1, -1, 1, 3), config=settings)
        setting = admin.ConfigEntry(
            "retention.ms",
            retention,
            incremental_operation=admin.AlterConfigOpType[self.pick("SET", "DELETE")],
        )
        call, argument = (
            self.pick(
                (kafka.create_partitions, admin.NewPartitions(name, partitions + 1)),
                (
                    kafka.incremental_alter_configs,
                    admin.ConfigResource("TOPIC", name, incremental_configs=[setting]),
                ),
                (kafka.delete_topics, name),
            )
            if name in self.topics
            else (kafka.create_topics, new)
        )
        self.log.append(
            f"{tenant.owner.name}: {call.__name__} {name} {partitions} {retention}"
        )
        try:
            results(call([argument]))
        except Refused as refusal:
            self.log.append(f"    refused: {refusal}")
            return
        granted = self.rules_of(tenant.owner.name, "allow")
        if not any(it.operation == "ALL" and it.covers(name) for it in granted):
            raise Violation(f"foreign change: {tenant.owner.name} has changed {name}")
        self.topics = self.topics - {name} if argument is name else self.topics | {name}

    def observe(self, user: User, *arguments: Any, **options: Any) -> None:
        before = set(self.ledger.entries)
        super().observe(user, *arguments, **options)
        for name in before ^ set(self.ledger.entries):
            if not self.may_change(user, name):
                raise Violation(
                    f"foreign change: {user.name} has created or deleted {name}"
                )

    def definitions(self) -> dict[str, dict[str, Any]]:
        """The exported entries, by their text."""
        kinds = "--only=topic,queue,subscription,exchange,binding"
        found = self.world.cluster.command(
            "export", f"{self.world.prefix}*", kinds, "--allow-partial"
        )
        found = [it for it in found if "barrier" not in it["fields"].get("name", "")]
        return {json.dumps(it): it["fields"] for it in found}

    def operate(self, user: User, operations: list[Operation]) -> list[str]:
        changes = [
            *[self.draw_acl] * 4,
            *[self.draw_topic] * 2,
            self.draw_member,
            self.draw_credential,
            self.draw_limit,
        ]
        for _ in range(2):
            self.pick(*changes)(self.pick(*self.tenants))
        own = [
            it
            for it in self.names
            if self.may_change(user, it) and it not in self.ledger.entries
        ]
        operation: Operation = self.pick(*operations)
        # The administrator has a part in these two.
        if operation in (self.set_policy, self.send_delayed):
            return operation(user, self.pick(*self.names))
        before, rights = self.definitions(), self.ledger.history[-1]
        names = operation(user, self.pick(*self.names, *own * 4))
        after = self.definitions()
        # The subscription of a Service Bus topic may be another user's.
        for text in (
            set(before) ^ set(after) if operation != self.create_bus_topic else ()
        ):
            fields = (before | after)[text]
            if "destination" in fields:
                is_allowed = text in before or (
                    rights.on_exchange(user.name, "READ", fields["source"])
                    and rights.on_queue(user.name, "WRITE", fields["destination"])
                )
            else:
                is_allowed = self.may_change(user, fields["name"])
            if not is_allowed:
                raise Violation(f"foreign change: {user.name} has changed {text}")
        self.check_limits(
            [it for it in after.values() if it.get("name") in self.topics]
        )
        return names

    def check_limits(self, plain_topics: list[dict[str, Any]]) -> None:
        """No limit refuses a dead-letter queue."""
        topics = self.world.cluster.kafka.list_topics(timeout=SECONDS).topics
        for tenant in self.tenants:

            def own(names: Any, tenant: Tenant = tenant) -> list[str]:
                return [
                    it for it in names if tenant.has(it) and not it.endswith(".dlq")
                ]

            partitions = [
                it for name in own(topics) for it in topics[name].partitions.values()
            ]
            if len(partitions) > tenant.partitions or any(
                len(it.replicas) < 3 for it in partitions
            ):
                raise Violation(
                    f"exceeded limit: {tenant.name} has the topics {own(topics)}"
                )
            if len(queues := own(self.ledger.entries)) > tenant.queues:
                raise Violation(
                    f"exceeded limit: {tenant.name} has the queues {queues}"
                )
        for fields in plain_topics:
            if not 0 <= int(fields.get("settings.retention.ms", -1)) <= DAY_MS:
                raise Violation(f"exceeded limit: the retention of {fields}")

    def account(self) -> None:
        super().account()
        names = [
            name
            for name, entry in sorted(self.ledger.entries.items())
            if entry.kind not in WITHOUT_TOPIC and not name.endswith(".dlq")
        ]
        tenant = self.pick(*self.tenants)
        if own := [it for it in names if tenant.has(it)]:
            self.fill(tenant, own)

    def fill(self, tenant: Tenant, names: list[str]) -> None:
        """Checks that no user stores a message in a tenant that is at its limit of bytes."""
        world = self.world
        world.cluster.command("tenant", "alter", tenant.name, "--stored-bytes=1")
        self.set_rules(world.rules)

        def is_full() -> bool:
            try:
                world.admin.produce(names[0], "filler")
            except Refused as refusal:
                return "POLICY_VIOLATION" in str(refusal)
            return False

        wait_until(f"{tenant.name} to reach its limit", is_full)
        # Each broker may admit one more write, until it has measured the tenant itself.
        line = f"tenant {tenant.name} is at its limit"
        logs = [world.cluster.log(it) for it in world.cluster.ids]
        wait_until(line, lambda: all(line in it.read_text() for it in logs))
        for _ in range(8):
            name = self.pick(*names)
            self.send(self.pick(*world.users), name)
            # A delayed message may have passed before, in the log of its exchange.
            *_, (body, message) = self.ledger.messages.items()
            if not message.exchange and body in world.stored(name):
                raise Violation(f"exceeded limit: {name} has stored {body}")

"""The known differences of docs/reference/stomp.md and amqp10.md, and how the generator avoids those without a rule."""

from collections import Counter
from dataclasses import replace

from ..framework.differences import Difference, Fields, field_rule
from ..framework.observation import Message, Observation
from ..framework.script import Script, Step
from .client import GROUP
from .generator import VIRTUAL_QUEUE, VIRTUAL_TOPIC


def send(client: str, destination: str, *ids: str, **properties: object) -> Step:
    step = {"op": "send", "client": client, "destination": destination}
    return step | {"ids": list(ids), "properties": properties}


def subscribe(client: str, destination: str, name: str, **options: object) -> Step:
    step = {"op": "subscribe", "client": client, "destination": destination}
    return step | {"subscription": name} | options


def requeues_by_nack(script: Script) -> bool:
    return any(step["op"] == "nack" and "requeue" not in step for step in script)


def add_group_header(
    steps: Script, expected: Observation, actual: Observation
) -> Observation:
    groups = {
        identity: step["properties"][GROUP]
        for step in steps
        if GROUP in step.get("properties", {})
        for identity in step["ids"]
    }

    def complete(message: Message) -> Message:
        # Only the deliveries of JMS have a delivery count.
        if message.id not in groups or "JMSXDeliveryCount" in message.fields:
            return message
        return replace(message, fields=message.fields | {GROUP: groups[message.id]})

    return replace(expected, messages=[complete(m) for m in expected.messages])


def name_real_destination(theirs: Message, ours: Message) -> Fields:
    """ActiveMQ gives a JMS sender's copy its kind of destination, with a name that has the other prefix."""
    destination = str(theirs.fields["destination"])
    destination = destination.replace("/queue/topic://", "/topic/")
    destination = destination.replace("/topic/queue://", "/queue/")
    # Only a JMS consumer sees the virtual topic instead of its queue.
    topic = destination.replace("/queue/Consumer.A.", "/topic/")
    if "JMSXDeliveryCount" in ours.fields and ours.fields["destination"] == topic:
        destination = topic
    return theirs.fields | {"destination": destination}


def nacks_in_transaction(script: Script) -> bool:
    transactional = {step["client"] for step in script if step["op"] == "begin"}
    return any(s["op"] == "nack" and s["client"] in transactional for s in script)


def mark_redeliveries(
    steps: Script, expected: Observation, actual: Observation
) -> Observation:
    count = "JMSXDeliveryCount"
    has_transactions = any(step.get("client") == "jms-tx" for step in steps)

    def change(theirs: Message, ours: Message) -> Fields:
        if (
            has_transactions
            and count in theirs.fields
            and ours.fields.get(count) == theirs.fields[count] + 1
        ):
            return theirs.fields | {count: ours.fields[count], "redelivered": True}
        is_stomp = count not in theirs.fields
        if (
            is_stomp
            and (has_transactions or " of " in theirs.source)
            and ours.fields["redelivered"]
        ):
            return theirs.fields | {"redelivered": True}
        return theirs.fields

    return field_rule(change)(steps, expected, actual)


def count_rollbacks(
    steps: Script, expected: Observation, actual: Observation
) -> Observation:
    """Permits one more delivery for each rollback between a message's send and the end of a transacted consumer."""
    count = "JMSXDeliveryCount"
    rollbacks: Counter[str] = Counter()
    forgotten: Counter[str] = Counter()
    sent: list[str] = []
    for step in steps:
        sent += step.get("ids", ())
        if step.get("client") != "jms-tx":
            continue
        if step["op"] == "rollback":
            rollbacks.update(sent)
        elif step["op"] in ("unsubscribe", "disconnect"):
            forgotten = rollbacks.copy()

    def change(theirs: Message, ours: Message) -> Fields:
        surplus = ours.fields.get(count, 0) - theirs.fields.get(count, 0)
        # A surplus of one belongs to `redelivered-flag`.
        if count in theirs.fields and 1 < surplus <= 1 + forgotten[theirs.id]:
            return theirs.fields | {count: ours.fields[count], "redelivered": True}
        return theirs.fields

    return field_rule(change)(steps, expected, actual)


def deletes_a_missing_subscription(script: Script) -> bool:
    existing = set()
    for step in script:
        key = step["client"], step.get("durable")
        if step["op"] == "subscribe":
            existing.add(key)
        elif step["op"] == "delete_durable" and step["client"].startswith("stomp"):
            if key not in existing:
                return True
            existing.remove(key)
    return False


def is_durable_without_local(script: Script) -> bool:
    return any("durable" in step and "no_local" in step for step in script)


def acknowledges_in_transaction_with_prefetch(script: Script) -> bool:
    def clients(operation: str, option: str = "op") -> set[str]:
        return {s["client"] for s in script if s["op"] == operation and option in s}

    return bool(clients("begin") & clients("ack") & clients("subscribe", "prefetch"))


def commits_after_unsubscribing(script: Script) -> bool:
    """Whether a STOMP transaction has these steps in this order."""
    order = ("begin", "ack", "unsubscribe", "commit")
    matched: Counter[str] = Counter()
    for step in script:
        client = step["client"]
        if client.startswith("stomp") and step["op"] == order[matched[client]]:
            matched[client] += 1
        elif step["op"] in ("commit", "rollback", "disconnect", "drop"):
            matched[client] = 0
        if matched[client] == len(order):
            return True
    return False


def nacks_several(script: Script) -> bool:
    cumulative = {step["client"] for step in script if step.get("ack") == "client"}
    return any(
        step["op"] == "nack"
        and step["client"] in cumulative
        and step.get("delivery", 0) != 0
        for step in script
    )


def creates_virtual_queue_before_commit(script: Script) -> bool:
    """Whether the queue is first used while a transaction holds a message for its virtual topic."""
    begun: set[str] = set()
    uncommitted: set[str] = set()
    for step in script:
        client, destination = step["client"], step.get("destination")
        if destination == VIRTUAL_QUEUE:
            return bool(uncommitted)
        if step["op"] == "begin":
            begun.add(client)
        elif step["op"] in ("commit", "rollback", "disconnect", "drop"):
            begun.discard(client)
            uncommitted.discard(client)
        elif destination == VIRTUAL_TOPIC and (client == "jms-tx" or client in begun):
            uncommitted.add(client)
    return False


DIFFERENCES = (
    Difference(
        "nack-is-cumulative",
        [
            send("stomp-b", "/queue/q0", "m1", "m2", "m3", "m4"),
            subscribe("stomp-a", "/queue/q0", "s1", ack="client", prefetch=2),
            {"op": "nack", "client": "stomp-a", "delivery": -1, "requeue": "false"},
        ],
    ),
    Difference(
        "prefetch-in-transaction",
        [
            send("stomp-b", "/queue/q0", "m1", "m2"),
            subscribe("stomp-a", "/queue/q0", "s1", ack="client", prefetch=1),
            {"op": "begin", "client": "stomp-a"},
            {"op": "ack", "client": "stomp-a"},
            {"op": "commit", "client": "stomp-a"},
        ],
    ),
    Difference(
        "redelivered-flag",
        [
            subscribe("stomp-a", "/topic/t.a", "s1", durable="d0", ack="client"),
            send("stomp-b", "/topic/t.a", "m1"),
            {"op": "disconnect", "client": "stomp-a"},
            subscribe("stomp-a", "/topic/t.a", "s2", durable="d0"),
        ],
        mark_redeliveries,
    ),
    Difference(
        "rollback-count",
        [
            send("jms-auto", "/queue/q0", "m1"),
            subscribe("jms-tx", "/queue/q0", "s1"),
            {"op": "rollback", "client": "jms-tx"},
            {"op": "rollback", "client": "jms-tx"},
            {"op": "disconnect", "client": "jms-tx"},
            subscribe("jms-auto", "/queue/q0", "s2"),
        ],
        count_rollbacks,
    ),
    Difference(
        "durable-no-local",
        [
            subscribe("jms-auto", "/topic/t.a", "s1", durable="d0", no_local=True),
            {"op": "disconnect", "client": "jms-auto"},
            send("jms-auto", "/topic/t.a", "m1"),
            subscribe("jms-auto", "/topic/t.a", "s2", durable="d0", no_local=True),
        ],
    ),
    Difference(
        "delete-missing-subscription",
        [{"op": "delete_durable", "client": "stomp-a", "durable": "d0"}],
    ),
    Difference(
        "default-dead-letter-queue",
        [
            send("stomp-a", "/queue/q0", "m1", colour="dead"),
            subscribe("stomp-a", "/queue/q0", "s1", ack="client-individual"),
            {"op": "nack", "client": "stomp-a", "requeue": "false"},
            subscribe(
                "stomp-b", "/queue/ActiveMQ.DLQ", "s2", selector="colour = 'dead'"
            ),
        ],
        missing_feature=True,
    ),
    Difference(
        "commit-after-unsubscribe",
        [
            send("stomp-a", "/queue/q0", "m1"),
            subscribe("stomp-a", "/queue/q0", "s1", ack="client-individual"),
            {"op": "begin", "client": "stomp-a"},
            {"op": "ack", "client": "stomp-a"},
            {"op": "unsubscribe", "client": "stomp-a", "subscription": "s1"},
            {"op": "commit", "client": "stomp-a"},
        ],
    ),
    Difference(
        "nack-in-transaction",
        [
            send("stomp-a", "/queue/q0", "m1"),
            subscribe("stomp-a", "/queue/q0", "s1", ack="client-individual"),
            {"op": "begin", "client": "stomp-a"},
            {"op": "nack", "client": "stomp-a", "requeue": "false"},
        ],
    ),
    Difference(
        "requeue-position",
        [
            send("stomp-a", "/queue/q0", "m1"),
            send("stomp-a", "/queue/q0", "m2", colour="red"),
            subscribe(
                "stomp-a", "/queue/q0", "s1", ack="client", selector="colour = 'red'"
            ),
            {"op": "disconnect", "client": "stomp-a"},
            subscribe("stomp-a", "/queue/q0", "s2", ack="client", prefetch=1),
            {"op": "ack", "client": "stomp-a"},
        ],
    ),
    Difference(
        "group-header",
        [
            send("stomp-a", "/queue/q0", "m1", **{GROUP: "g0"}),
            subscribe("stomp-a", "/queue/q0", "s1"),
        ],
        add_group_header,
    ),
    Difference(
        "nack-returns",
        [
            send("stomp-a", "/queue/q0", "m1"),
            subscribe("stomp-a", "/queue/q0", "s1", ack="client-individual"),
            {"op": "nack", "client": "stomp-a"},
        ],
    ),
    Difference(
        "destination-of-copy",
        [
            subscribe("jms-auto", VIRTUAL_QUEUE, "s1"),
            send("jms-auto", VIRTUAL_TOPIC, "m1"),
        ],
        field_rule(name_real_destination),
    ),
    Difference(
        "virtual-topic-at-commit",
        [
            send("jms-tx", VIRTUAL_TOPIC, "m1"),
            subscribe("stomp-a", VIRTUAL_QUEUE, "s1"),
            {"op": "commit", "client": "jms-tx"},
        ],
    ),
    Difference(
        "wildcard-queues",
        [
            subscribe("stomp-a", "/queue/q0.*", "s1"),
            send("stomp-a", "/queue/q0.a", "m1"),
        ],
        missing_feature=True,
    ),
)
AVOIDED = (
    requeues_by_nack,
    nacks_in_transaction,
    commits_after_unsubscribing,
    deletes_a_missing_subscription,
    is_durable_without_local,
    nacks_several,
    acknowledges_in_transaction_with_prefetch,
    creates_virtual_queue_before_commit,
)

"""Microsoft's SDK for Python: the administration API, rule actions, dead letters and WebSocket."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from azure.core.exceptions import (
    HttpResponseError,
    ResourceExistsError,
    ResourceNotFoundError,
)
from azure.servicebus import ServiceBusClient, TransportType, exceptions
from azure.servicebus import ServiceBusMessage as Message
from azure.servicebus.management import (
    CorrelationRuleFilter,
    ServiceBusAdministrationClient,
    SqlRuleAction,
    SqlRuleFilter,
)
from harness import (
    TIMEOUT_SECONDS,
    Broker,
    check,
    expect,
    leader_first,
    tidelog,
    until,
)
from service_bus import cluster, connection_string


def administer(broker: Broker) -> Any:
    return ServiceBusAdministrationClient.from_connection_string(
        connection_string(broker)
    )


def connect(broker: Broker, **options: object) -> Any:
    return ServiceBusClient.from_connection_string(
        connection_string(broker), retry_total=0, **options
    )


def one(receiver: Any) -> Any:
    (message,) = receiver.receive_messages(max_wait_time=TIMEOUT_SECONDS)
    return message


def fails(kind: type[Exception], text: str, attempt: Callable[[], object]) -> None:
    try:
        attempt()
    except kind as error:
        if text not in str(error):
            raise
    else:
        raise AssertionError(f"no {kind.__name__}")


def queues(admin: Any, client: Any) -> None:
    admin.create_queue(
        "Jobs/EU",
        lock_duration=timedelta(seconds=90),
        max_delivery_count=2,
        user_metadata="<b> & co",
    )
    fails(ResourceExistsError, "exists", lambda: admin.create_queue("jobs/eu"))
    queue = admin.get_queue("JOBS/eu")
    expect(
        (queue.lock_duration.seconds, queue.max_delivery_count, queue.user_metadata),
        (90, 2, "<b> & co"),
    )
    sender = client.get_queue_sender("jobs/eu")
    # A queue's first scheduled message counts as active until a receiver has passed it.
    sender.schedule_messages(Message("d"), datetime.now(UTC) + timedelta(hours=1))
    sender.send_messages([Message("a"), Message("b"), Message("c")])
    receiver = client.get_queue_receiver("jobs/eu")
    receiver.dead_letter_message(one(receiver))

    def counts() -> list[int]:
        now = admin.get_queue_runtime_properties("Jobs/EU")
        kinds = "active", "dead_letter", "scheduled", "total"
        return [getattr(now, f"{kind}_message_count") for kind in kinds]

    until("the counts", lambda: counts() == [2, 1, 1, 4])
    admin.update_queue(queue, status="SendDisabled")
    fails(
        exceptions.MessagingEntityDisabledError,
        "disabled",
        lambda: sender.send_messages(Message("e")),
    )
    fails(
        HttpResponseError,
        "RequiresSession",
        lambda: admin.update_queue(queue, requires_session=True),
    )
    fails(
        HttpResponseError,
        "at most PT5M",
        lambda: admin.create_queue("slow", lock_duration="PT6M"),
    )
    admin.create_queue("relay", forward_to="jobs/eu")
    listed = {it.name: it.forward_to for it in admin.list_queues(max_page_size=1)}
    expect(list(listed), ["Jobs/EU", "relay"])
    expect(listed["relay"].endswith("/Jobs/EU"), True)
    for name in listed:
        admin.delete_queue(name.lower())
    fails(ResourceNotFoundError, "not be found", lambda: admin.get_queue("relay"))
    expect(admin.get_namespace_properties().messaging_sku, "Standard")


def rules_with_actions(admin: Any, client: Any) -> None:
    admin.create_topic("orders")
    admin.create_subscription("orders", "all")
    admin.create_rule(
        "orders",
        "all",
        "large",
        filter=SqlRuleFilter("total > @limit", {"@limit": 100}),
        action=SqlRuleAction("SET total = total * 2; SET sys.Label = 'big'; REMOVE x"),
    )
    admin.create_rule(
        "orders", "all", "eu", filter=CorrelationRuleFilter(properties={"total": 5})
    )
    rules = {rule.name: rule for rule in admin.list_rules("Orders", "ALL")}
    expect(sorted(rules), ["$Default", "eu", "large"])
    expect(rules["large"].filter.parameters, {"@limit": 100})
    expect(rules["eu"].filter.properties, {"total": 5})
    client.get_topic_sender("orders").send_messages(
        [Message("", application_properties={"total": n, "x": 1}) for n in (500, 5)]
    )
    receiver = client.get_subscription_receiver("orders", "all")
    expect(
        [(m.subject, m.application_properties) for m in map(one, [receiver] * 3)],
        [
            (None, {b"total": 500, b"x": 1}),
            ("big", {b"total": 1000, b"RuleName": b"large"}),
            (None, {b"total": 5, b"x": 1}),
        ],
    )
    admin.update_rule("orders", "all", rules["large"], action=SqlRuleAction("REMOVE y"))
    expect(admin.get_rule("orders", "all", "large").action.sql_expression, "REMOVE y")
    fails(
        HttpResponseError,
        "invalid action at position 1",
        lambda: admin.create_rule("orders", "all", "bad", action=SqlRuleAction("GO")),
    )
    expect(admin.get_topic_runtime_properties("orders").subscription_count, 1)
    admin.delete_topic("orders")
    expect([*admin.list_topics(), *admin.list_queues()], [])


def dead_letters_of_a_plain_queue(broker: Broker, client: Any) -> None:
    tidelog(broker, "queue", "create", "plain")
    client.get_queue_sender("plain").send_messages(Message("a"))
    receiver = client.get_queue_receiver("plain")
    receiver.dead_letter_message(one(receiver), reason="bad")
    dead = client.get_queue_receiver("plain", sub_queue="deadletter")
    expect(one(dead).dead_letter_reason, "bad")


def websocket(broker: Broker) -> None:
    options = {
        "transport_type": TransportType.AmqpOverWebsocket,
        "custom_endpoint_address": f"sb://{broker.endpoints['amqp']}",
    }
    with connect(broker, **options) as client:
        client.get_queue_sender("plain").send_messages(Message("w" * 300_000))
        expect(str(one(client.get_queue_receiver("plain"))), "w" * 300_000)


def copies_across_a_failover(brokers: list[Broker]) -> None:
    admin = administer(brokers[0])
    admin.create_topic("events")
    admin.create_subscription("events", "twice")
    admin.create_rule("events", "twice", "copy", action=SqlRuleAction("SET copy = 1"))
    leader, survivor, other = leader_first(brokers, "events")
    with connect(survivor) as client:
        sender = client.get_topic_sender("events")
        sender.send_messages([Message(str(number)) for number in range(500)])
        leader.kill()
        admin = administer(other)
        admin.create_subscription("events", "late", max_delivery_count=3)
        sender.send_messages(Message("last"))
        expect(str(one(client.get_subscription_receiver("events", "late"))), "last")

        def active() -> int:
            now = admin.get_subscription_runtime_properties("events", "twice")
            return int(now.active_message_count)

        until("all copies", lambda: active() >= 1002)
        expect(active(), 1002)


with cluster() as brokers:
    with administer(brokers[0]) as admin, connect(brokers[1]) as client:
        with check("queues are created, counted, updated, listed and deleted"):
            queues(admin, client)
        with check("a rule with an action adds a changed copy"):
            rules_with_actions(admin, client)
        with check("a queue from `tidelog queue create` has a dead-letter queue"):
            dead_letters_of_a_plain_queue(brokers[2], client)
    with check("messages travel over WebSocket"):
        websocket(brokers[2])
    with check("each copy arrives once while the topic's leader dies"):
        copies_across_a_failover(brokers)

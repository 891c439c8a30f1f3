"""Microsoft's Python SDKs. They get only connection strings for loopback, never default credentials."""

import json
import queue
import subprocess
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path

import guide
from azure.eventhub import EventData, EventHubConsumerClient, EventHubProducerClient
from azure.servicebus import NEXT_AVAILABLE_SESSION, ServiceBusClient, exceptions
from azure.servicebus import ServiceBusMessage as Message
from brokers import TIMEOUT_SECONDS, leader_first, until
from report import check, expect


def address(broker):
    return f"Endpoint=sb://127.0.0.1:{broker.port('amqp')};SharedAccessKeyName=any;SharedAccessKey=any;UseDevelopmentEmulator=true"


def connect(broker):
    return ServiceBusClient.from_connection_string(address(broker), retry_total=0)


def create_entities(binary, broker):
    command = [binary, "definitions", "import", Path(__file__).with_name("Config.json")]
    command += [
        "--url",
        f"http://{broker.endpoints['amqp-management']}",
        "--output",
        "json",
    ]
    for flags, changed in [([], 8), (["--execute"], 8), (["--execute"], 0)]:
        report = json.loads(subprocess.check_output([*command, *flags]))
        expect((sum(report["changed"].values()), report["skipped"]), (changed, []))
    subprocess.check_output(
        [
            binary,
            "topic",
            "create",
            "hub",
            "--partitions",
            "2",
            "--bootstrap",
            broker.kafka,
        ]
    )


def one(receiver):
    (message,) = receiver.receive_messages(max_wait_time=TIMEOUT_SECONDS)
    return message


def fails(kind, attempt):
    try:
        attempt()
    except kind:
        return
    raise AssertionError(f"no {kind.__name__}")


def locks_and_dead_letters(client):
    receiver, dead = (
        client.get_queue_receiver("jobs"),
        client.get_queue_receiver("jobs", sub_queue="deadletter"),
    )
    client.get_queue_sender("jobs").send_messages(
        [Message("a", application_properties={"n": 1}), Message("b" * 200_000)]
    )
    expect([len(str(m)) for m in receiver.peek_messages(5)], [1, 200_000])
    message = one(receiver)
    expect(receiver.renew_message_lock(message) > datetime.now(UTC), True)
    expect(message.time_to_live, timedelta(hours=1))
    receiver.dead_letter_message(message, reason="bad")
    expect(one(dead).application_properties, {b"n": 1, b"DeadLetterReason": b"bad"})
    for count in range(2):
        message = one(receiver)
        expect(message.delivery_count, count)
        receiver.abandon_message(message)
    expect(one(dead).dead_letter_reason, "MaxDeliveryCountExceeded")
    client.get_queue_sender("brief").send_messages(Message("c"))
    receiver = client.get_queue_receiver("brief")
    first, second = one(receiver), one(receiver)
    expect(second.sequence_number, first.sequence_number)
    fails(exceptions.ServiceBusError, lambda: receiver.renew_message_lock(first))
    fails(
        exceptions.MessagingEntityNotFoundError,
        lambda: one(client.get_queue_receiver("missing")),
    )


def scheduling_and_deferral(client):
    sender, receiver = (
        client.get_queue_sender("once"),
        client.get_queue_receiver("once"),
    )
    soon = datetime.now(UTC) + timedelta(seconds=1)
    sender.cancel_scheduled_messages(
        sender.schedule_messages(Message("never"), soon + timedelta(hours=1))
    )
    numbers = sender.schedule_messages(Message("soon", message_id="1"), soon)
    sender.send_messages(Message("duplicate", message_id="1"))
    message = one(receiver)
    expect(
        (str(message), datetime.now(UTC) > soon - timedelta(milliseconds=1)),
        ("soon", True),
    )
    receiver.defer_message(message)
    expect(
        [m.state.name for m in receiver.peek_messages(5, sequence_number=1)],
        ["DEFERRED"],
    )
    receiver.complete_message(*receiver.receive_deferred_messages(numbers))
    fails(
        exceptions.MessageNotFoundError,
        lambda: receiver.receive_deferred_messages(numbers),
    )
    receiver.close()
    sender.send_messages(Message("stale", time_to_live=timedelta(seconds=1)))
    expect(
        one(
            client.get_queue_receiver("once", sub_queue="deadletter")
        ).dead_letter_reason,
        "TTLExpiredException",
    )


def topics(client):
    totals = [
        Message(str(total), application_properties={"total": total})
        for total in (5, 500)
    ]
    client.get_queue_sender("relay").send_messages([*totals, Message("eu", to="eu")])
    for name, expected in [("all", ["5", "500", "eu"]), ("some", ["500", "eu"])]:
        receiver = client.get_subscription_receiver(
            "orders", name, receive_mode="receiveanddelete"
        )
        expect([str(one(receiver)) for _ in expected], expected)
    until(
        "an empty subscription", lambda: not receiver.peek_messages(sequence_number=1)
    )
    bodies = [str(number) for number in range(600)]
    client.get_topic_sender("orders").send_messages([Message(body) for body in bodies])
    receiver = client.get_subscription_receiver("orders", "all", prefetch_count=600)
    expect([str(one(receiver)) for _ in bodies], bodies)


def event_hubs(brokers):
    with EventHubProducerClient.from_connection_string(
        address(brokers[0]), eventhub_name="hub"
    ) as producer:
        expect(producer.get_partition_ids(), ["0", "1"])
        producer.send_batch([EventData(body) for body in "abc"], partition_id="1")
        expect(
            producer.get_partition_properties("1")["last_enqueued_sequence_number"], 2
        )
    events = queue.Queue()
    with EventHubConsumerClient.from_connection_string(
        address(brokers[1]), "$Default", eventhub_name="hub"
    ) as consumer:
        options = {
            "on_event": lambda _, event: events.put(event),
            "partition_id": "1",
            "starting_position": 0,
        }
        threading.Thread(target=consumer.receive, kwargs=options, daemon=True).start()
        event = events.get(timeout=TIMEOUT_SECONDS)
        expect((event.body_as_str(), event.offset), ("b", "1"))


def sessions_across_a_failover(brokers):
    leader, survivor, other = leader_first(brokers, "carts")
    with connect(survivor) as client, connect(other) as rival:
        sender = client.get_queue_sender("carts")
        sender.send_messages(
            [Message(body, session_id=body[0]) for body in ["a1", "b1", "a2"]]
        )
        with client.get_queue_receiver(
            "carts", session_id=NEXT_AVAILABLE_SESSION
        ) as receiver:
            held = one(receiver)
            receiver.session.set_state("one item")
            leader.kill()
            fails(
                exceptions.SessionCannotBeLockedError,
                lambda: one(rival.get_queue_receiver("carts", session_id="a")),
            )
            receiver.session.renew_lock()
            receiver.complete_message(held)
            expect((receiver.session.session_id, str(one(receiver))), ("a", "a2"))
        for expected in [("b1", None), ("a2", b"one item")]:
            receiver = rival.get_queue_receiver(
                "carts", session_id=NEXT_AVAILABLE_SESSION
            )
            expect((str(one(receiver)), receiver.session.get_state()), expected)


def run(binary, brokers):
    create_entities(binary, brokers[0])
    with check("the example for Service Bus"):
        expect(
            guide.output_of("amqp10.md", 5672, brokers[0].port("amqp")), "resize 7\n"
        )
    for broker, scenario in zip(
        brokers, [locks_and_dead_letters, scheduling_and_deferral, topics]
    ):
        with check(f"azure-servicebus: {scenario.__name__}"), connect(broker) as client:
            scenario(client)
    for scenario in [event_hubs, sessions_across_a_failover]:
        with check(f"Azure's Python SDKs: {scenario.__name__}"):
            scenario(brokers)

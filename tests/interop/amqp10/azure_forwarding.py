"""What Service Bus entities pass on to others arrives once, and by the settings that it met."""

import json
import subprocess
import tempfile

from azure.servicebus import ServiceBusMessage as Message
from azure_sdk import connect, one
from brokers import leader_first
from report import check, expect

COUNT = 1000


def define(binary, broker, queues=(), topics=()):
    namespace = {"Name": "test", "Queues": list(queues), "Topics": list(topics)}
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        json.dump({"UserConfig": {"Namespaces": [namespace]}}, file)
        file.flush()
        command = [binary, "definitions", "import", file.name, "--execute"]
        command += [
            "--url",
            f"http://{broker.endpoints['amqp-management']}",
            "--output",
            "json",
        ]
        expect(json.loads(subprocess.check_output(command))["skipped"], [])


def entity(name, subscriptions=None, **properties):
    named = {"Name": name, "Properties": properties}
    return named | ({"Subscriptions": subscriptions} if subscriptions else {})


def send(client, topic, bodies, **options):
    with client.get_topic_sender(topic) as sender:
        sender.send_messages([Message(body, **options) for body in bodies])


def until_last(client, topic, subscription, **options):
    """The bodies before the message `last`."""
    options |= {"receive_mode": "receiveanddelete", "prefetch_count": COUNT}
    with client.get_subscription_receiver(topic, subscription, **options) as receiver:
        return list(iter(lambda: str(one(receiver)), "last"))


def rules_apply_as_of_the_send(binary, brokers):
    bodies = [str(number) for number in range(COUNT)]
    define(binary, brokers[0], topics=[entity("ruled", [entity("old")])])
    rule = entity("late", FilterType="Sql", SqlFilter={"SqlExpression": "late = 1"})
    changed = [entity("old") | {"Rules": [rule]}, entity("new")]
    with connect(brokers[1]) as client:
        send(client, "ruled", bodies, session_id="s")
        define(binary, brokers[2], topics=[entity("ruled", changed)])
        late = {"application_properties": {"late": 1}}
        send(client, "ruled", ["last"], session_id="s", **late)
        expect(until_last(client, "ruled", "old"), bodies)
        expect(until_last(client, "ruled", "new"), [])


def only_the_subscription_expires(binary, brokers):
    subscription = entity("s", DeadLetteringOnMessageExpiration=True)
    topic = entity("brief", [subscription], DefaultMessageTimeToLive="PT0.001S")
    define(binary, brokers[0], topics=[topic])
    bodies = [str(number) for number in range(COUNT)]
    with connect(brokers[1]) as client:
        send(client, "brief", [*bodies, "last"], session_id="s")
        expect(until_last(client, "brief", "s", sub_queue="deadletter"), bodies)


def dead_letters_reach_a_topic_or_are_parked(binary, brokers):
    def failing(name, target):
        return entity(name, MaxDeliveryCount=1, ForwardDeadLetteredMessagesTo=target)

    queues = [failing("source", "sink"), failing("a", "b"), failing("b", "a")]
    define(binary, brokers[0], queues, [entity("sink", [entity("s")])])
    with connect(brokers[1]) as client:
        for first in "source", "a":
            client.get_queue_sender(first).send_messages(Message(first))
        for name in ["source", *"ababa"]:
            with client.get_queue_receiver(name) as receiver:
                receiver.abandon_message(one(receiver))
        expect(str(one(client.get_subscription_receiver("sink", "s"))), "source")
        expect(str(one(client.get_queue_receiver("a", sub_queue="deadletter"))), "a")


def a_failover_repeats_nothing(binary, brokers):
    define(binary, brokers[0], topics=[entity("busy", [entity("s")])])
    leader, survivor, _ = leader_first(brokers, "busy")
    bodies = [str(number) for number in range(3 * COUNT)]
    with connect(survivor) as client:
        send(client, "busy", bodies)
        leader.kill()
        send(client, "busy", ["last"])
        expect(until_last(client, "busy", "s"), bodies)


def run(binary, brokers):
    for scenario in [
        rules_apply_as_of_the_send,
        only_the_subscription_expires,
        dead_letters_reach_a_topic_or_are_parked,
        a_failover_repeats_nothing,
    ]:
        with check(f"azure-servicebus: {scenario.__name__}"):
            scenario(binary, brokers)

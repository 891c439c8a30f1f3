"""Generates scripts. A step's result must not depend on time, so that all clusters give the same one."""

import datetime
import json
import queue
import random
from collections.abc import Callable
from typing import Any, NamedTuple

import pika
import requests
import stomp
from application import Application, attempt, names_of, result
from azure.servicebus import ServiceBusMessage
from clusters import TIMEOUT, until
from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka import admin as kafka
from differential.service_bus import sdk
from sites import PROJECT

STEPS = 60
DISTANT = datetime.datetime(2100, 1, 1, tzinfo=datetime.UTC)


class Step(NamedTuple):
    operation: Callable[..., Any]
    name: str
    other: str
    # Chooses among the variants of the operation.
    number: int
    bodies: list[str]

    def __str__(self) -> str:
        return f"{self.bodies[0]} {self.operation.__name__} {self.name} {self.other} {self.number}"


def end_of(app: Application, topic: str) -> int:
    app.partitions(topic)
    return result(
        app.site.admin.list_offsets(
            {TopicPartition(topic, 0): kafka.OffsetSpec.latest()}
        )
    ).offset


def kafka_create(app: Application, step: Step) -> None:
    result(app.site.admin.create_topics([kafka.NewTopic(step.name, 1)]))


def kafka_produce(app: Application, step: Step) -> None:
    end, is_transactional = end_of(app, step.name), step.number % 3 == 0
    producer = Producer(
        app.site.config
        | {"enable.idempotence": True}
        | ({"transactional.id": step.name} if is_transactional else {})
    )
    if is_transactional:
        producer.init_transactions(TIMEOUT)
        producer.begin_transaction()
    for body in step.bodies:
        producer.produce(step.name, body, partition=0)
    producer.flush(TIMEOUT)
    if is_transactional:
        (
            producer.abort_transaction
            if step.number % 2
            else producer.commit_transaction
        )(TIMEOUT)
        until(
            "the marker",
            lambda: attempt(end_of, app, step.name) > end + len(step.bodies),
        )


def kafka_commit(app: Application, step: Step) -> None:
    offset = TopicPartition(step.name, 0, step.number % (end_of(app, step.name) + 1))
    result(
        app.site.admin.alter_consumer_group_offsets(
            [ConsumerGroupTopicPartitions(step.other, [offset])]
        )
    )


def kafka_trim(app: Application, step: Step) -> None:
    result(
        app.site.admin.delete_records(
            [TopicPartition(step.name, 0, end_of(app, step.name) // 3)]
        )
    )


def kafka_delete(app: Application, step: Step) -> None:
    result(app.site.admin.delete_topics([step.name]))


def configure(app: Application, step: Step) -> None:
    kind, setting = [
        ("topic", "max.message.bytes"),
        ("group", "consumer.session.timeout.ms"),
    ][step.number % 2]
    entry = kafka.ConfigEntry(
        setting,
        str(50_000 + step.number),
        incremental_operation=kafka.AlterConfigOpType.SET,
    )
    result(
        app.site.admin.incremental_alter_configs(
            [kafka.ConfigResource(kind, step.name, incremental_configs=[entry])]
        )
    )


def change_access(app: Application, step: Step) -> None:
    acl = f"--user {step.name} --topic {step.name} --read"
    commands = [f"user add {step.name} --generate", f"acl add {acl}"] * 2 + [
        f"user remove {step.name}",
        f"acl remove {acl}",
    ]
    app.site.run(commands[step.number % len(commands)])


def change_schema(app: Application, step: Step) -> None:
    if step.number % 4 == 0:
        app.site.http("DELETE", f"/subjects/{step.name}")
        return
    field = {"name": f"f{step.number}", "type": "int", "default": 0}
    schema = json.dumps({"type": "record", "name": "r", "fields": [field]})
    app.site.http("POST", f"/subjects/{step.name}/versions", json={"schema": schema})


def rest_produce(app: Application, step: Step) -> None:
    app.site.http(
        "POST",
        f"/topics/{step.name}",
        json={"records": [{"value": step.bodies[0]}]},
        headers={"Content-Type": "application/vnd.kafka.json.v2+json"},
    )


def amqp_declare(app: Application, step: Step) -> None:
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": app.dead}
    arguments |= [{}, {"x-max-priority": 3}, {"x-queue-type": "quorum"}][
        step.number % 3
    ]
    with app.channel() as channel:
        channel.queue_declare(app.dead, durable=True)
        channel.queue_declare(step.name, durable=True, arguments=arguments)


def amqp_bind(app: Application, step: Step) -> None:
    with app.channel() as channel:
        channel.exchange_declare(step.other, "fanout", durable=True)
        (channel.queue_bind if step.number % 4 else channel.queue_unbind)(
            step.name, step.other, ""
        )


def amqp_publish(app: Application, step: Step) -> None:
    with app.channel() as channel:
        for priority, body in enumerate(step.bodies):
            channel.basic_publish(
                "" if step.number % 4 else step.other,
                step.name,
                body,
                pika.BasicProperties(priority=priority),
            )


def amqp_take(app: Application, step: Step) -> list[bytes]:
    """Finishes only the last message that it gets, which leaves a hole in the progress."""
    with app.channel() as channel:
        taken = [
            got
            for got in (
                channel.basic_get(step.name) for _ in range(1 + step.number % 2)
            )
            if got[0]
        ]
        for index, (method, _, _) in enumerate(reversed(taken)):
            if index == 0 and step.number % 3:
                channel.basic_ack(method.delivery_tag)
            else:
                channel.basic_reject(method.delivery_tag, requeue=index > 0)
        channel.queue_declare(step.name, passive=True)
        return [body for _, _, body in taken]


def amqp_remove(app: Application, step: Step) -> None:
    with app.channel() as channel:
        [channel.queue_delete, channel.queue_purge, channel.exchange_delete][
            step.number % 3
        ](step.name)


def amqp_stay(app: Application, step: Step) -> None:
    """A consumer that is still connected at the switch, with an auto-delete queue and a lease."""
    connection = app.held.enter_context(app.site.amqp())
    channel = connection.channel()
    channel.queue_declare(app.fleeting, durable=True, auto_delete=True)
    channel.basic_consume(app.fleeting, lambda *_: None)
    connection.channel().basic_get(step.name)


def stomp_send(app: Application, step: Step) -> str:
    connection = stomp.Connection12([("127.0.0.1", app.site.port("stomp"))], vhost="/")
    listener, frames = stomp.ConnectionListener(), queue.Queue()
    listener.on_receipt = listener.on_error = frames.put
    connection.set_listener("", listener)
    connection.connect(wait=True)
    connection.send(f"/queue/{step.name}", step.bodies[0], receipt="sent")
    frame = frames.get(timeout=TIMEOUT)
    connection.transport.disconnect_socket()
    return frame.cmd


def redis_add(app: Application, step: Step) -> None:
    for body in step.bodies:
        app.site.redis.xadd(step.name, {"body": body})


def redis_read(app: Application, step: Step) -> list[Any]:
    client = app.site.redis
    attempt(client.xgroup_create, step.name, step.other, "0$"[step.number % 5 == 0])
    entries = [
        entry
        for _, found in client.xreadgroup(step.other, "worker", {step.name: ">"}, 2)
        for entry in found
    ]
    for identity, _ in entries[step.number % 3 :]:
        client.xack(step.name, step.other, identity)
    return [fields.get("body") for _, fields in entries]


def redis_cancel(app: Application, step: Step) -> None:
    if entries := app.site.redis.xrange(step.name):
        app.site.redis.xdel(step.name, entries[step.number % len(entries)][0])


def redis_remove(app: Application, step: Step) -> None:
    commands = [
        ["XTRIM", step.name, "MAXLEN", 3],
        ["XGROUP", "DESTROY", step.name, step.other],
        ["DEL", step.name],
    ]
    app.site.redis.execute_command(*commands[step.number % 3])


def sqs_create(app: Application, step: Step) -> None:
    app.site.sqs.create_queue(QueueName=step.name, tags={"number": str(step.number)})


def sqs_send(app: Application, step: Step) -> None:
    for body in step.bodies:
        app.site.sqs.send_message(QueueUrl=app.url(step.name), MessageBody=body)


def sqs_take(app: Application, step: Step) -> list[str]:
    sqs, url = app.site.sqs, app.url(step.name)
    messages = sqs.receive_message(
        QueueUrl=url, MaxNumberOfMessages=2, VisibilityTimeout=600
    ).get("Messages", [])
    for index, message in enumerate(messages):
        if index == step.number % 2:
            sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
        else:
            sqs.change_message_visibility(
                QueueUrl=url,
                ReceiptHandle=message["ReceiptHandle"],
                VisibilityTimeout=0,
            )
    return [message["Body"] for message in messages]


def sns_subscribe(app: Application, step: Step) -> None:
    """The topic has a name of its own, because its messages would arrive at no certain moment."""
    attributes = app.site.sqs.get_queue_attributes(
        QueueUrl=app.url(step.name), AttributeNames=["QueueArn"]
    )["Attributes"]
    topic = app.site.sns.create_topic(Name=f"{app.prefix}news")["TopicArn"]
    app.site.sns.subscribe(
        TopicArn=topic, Protocol="sqs", Endpoint=attributes["QueueArn"]
    )


def pubsub_subscribe(app: Application, step: Step) -> None:
    topic = f"{PROJECT}/topics/{step.name}"
    attempt(app.site.publisher.create_topic, {"name": topic})
    # The client repeats a slow creation, and then reports that the subscription exists.
    attempt(
        app.site.subscriber.create_subscription,
        {
            "name": f"{PROJECT}/subscriptions/{step.name}",
            "topic": topic,
            "ack_deadline_seconds": 600,
        },
    )


def pubsub_publish(app: Application, step: Step) -> None:
    app.site.publisher.publish(
        topic=f"{PROJECT}/topics/{step.name}",
        messages=[{"data": body.encode()} for body in step.bodies],
    )


def pubsub_take(app: Application, step: Step) -> list[bytes]:
    client, named = (
        app.site.subscriber,
        {"subscription": f"{PROJECT}/subscriptions/{step.name}"},
    )
    pulled = client.pull(
        named | {"max_messages": 2, "return_immediately": True}
    ).received_messages
    for index, each in enumerate(pulled):
        settle = (
            client.acknowledge
            if index == step.number % 2
            else client.modify_ack_deadline
        )
        settle(named | {"ack_ids": [each.ack_id]})
    return [each.message.data for each in pulled]


def pubsub_unsubscribe(app: Application, step: Step) -> None:
    app.site.subscriber.delete_subscription(
        subscription=f"{PROJECT}/subscriptions/{step.name}"
    )


def bus_create(app: Application, step: Step) -> None:
    """The SDK's client for administration speaks only HTTPS."""
    description = '<QueueDescription xmlns="http://schemas.microsoft.com/netservices/2010/10/servicebus/connect"/>'
    entry = f'<entry xmlns="http://www.w3.org/2005/Atom"><content type="application/xml">{description}</content></entry>'
    requests.put(
        f"http://127.0.0.1:{app.site.port('amqp')}/{step.name}?api-version=2021-05",
        entry,
        headers={"Authorization": sdk.TOKEN, "Content-Type": "application/atom+xml"},
        timeout=TIMEOUT,
    ).raise_for_status()


def bus_send(app: Application, step: Step) -> None:
    first, *others = map(ServiceBusMessage, step.bodies)
    with app.bus() as client, client.get_queue_sender(step.name) as sender:
        numbers = sender.schedule_messages(first, DISTANT, timeout=TIMEOUT)
        sender.send_messages(others, timeout=TIMEOUT)
        if step.number % 2:
            sender.cancel_scheduled_messages(numbers)


def bus_take(app: Application, step: Step) -> list[str]:
    with (
        app.bus() as client,
        sdk.without_prefetch(client.get_queue_receiver(step.name)) as receiver,
    ):
        messages = sdk.receive_ready(receiver, 1)
        for message in messages:
            [
                receiver.complete_message,
                receiver.defer_message,
                receiver.dead_letter_message,
            ][step.number % 3](message)
        receiver.peek_messages()
        return [str(message) for message in messages]


def mqtt_publish(app: Application, step: Step) -> None:
    root = "moved" if step.number % 3 else "stays"
    app.mqtt_publish(
        f"{root}/{app.prefix}/{step.name}",
        step.bodies[0] if step.number % 7 else "",
        step.number % 4 > 0,
    )


def mqtt_subscribe(app: Application, step: Step) -> list[str]:
    return app.mqtt_drain(app.names[0], f"+/{app.prefix}/{step.name}")


# The first operation of each family creates what the others use.
FAMILIES = [
    [
        kafka_create,
        kafka_produce,
        kafka_produce,
        rest_produce,
        kafka_commit,
        kafka_trim,
    ],
    [
        amqp_declare,
        amqp_publish,
        amqp_publish,
        amqp_take,
        amqp_take,
        amqp_bind,
        stomp_send,
        amqp_remove,
    ],
    [
        redis_add,
        redis_add,
        redis_read,
        redis_read,
        redis_cancel,
        redis_cancel,
        redis_remove,
    ],
    [sqs_create, sqs_send, sqs_send, sqs_take, sqs_take, sns_subscribe],
    [
        pubsub_subscribe,
        pubsub_publish,
        pubsub_publish,
        pubsub_take,
        pubsub_take,
        pubsub_unsubscribe,
    ],
    [bus_create, bus_send, bus_send, bus_take, bus_take],
]
GENERAL = [
    kafka_commit,
    kafka_commit,
    configure,
    change_access,
    change_schema,
    mqtt_publish,
    mqtt_publish,
    mqtt_subscribe,
]


def generate(seed: int) -> list[Step]:
    """Each name mostly belongs to one family of operations, until its topic is deleted."""
    chance, names, steps, families = random.Random(seed), names_of(seed), [], {}
    for index in range(STEPS):
        name, other, draw = chance.choice(names), chance.choice(names), chance.random()
        if index == STEPS - 1 and draw < 0.5:
            operation = amqp_stay
        elif name not in families:
            families[name] = chance.choice(FAMILIES)
            operation = families[name][0]
        elif draw < 0.03:
            operation = kafka_delete
            del families[name]
        elif draw < 0.3:
            operation = chance.choice(GENERAL)
        else:
            operation = chance.choice(
                chance.choice(FAMILIES) if draw < 0.45 else families[name]
            )
        steps.append(
            Step(
                operation,
                name,
                other,
                chance.randrange(420),
                [f"m{index}.{part}" for part in range(3)],
            )
        )
    return steps

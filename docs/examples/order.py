"""One order crosses four protocols, with one trace id. See ../guides/one-log.md."""

import argparse
import collections
import contextlib
import json
import queue
import secrets
import sys
import time
import urllib.request
import warnings
from collections.abc import Iterator

import confluent_kafka
import paho.mqtt.client as mqtt
import pika
from pika.adapters.blocking_connection import BlockingChannel

TIMEOUT_SECONDS = 60

# Most pika applications use this class, which the version in requirements.txt still has.
warnings.filterwarnings("ignore", "BlockingConnection is deprecated")


def log(traceparent: str, protocol: str, text: str) -> None:
    print(f"{traceparent.split('-')[1]}  {protocol:5}  {text}")


@contextlib.contextmanager
def using(protocol: str, address: str) -> Iterator[None]:
    """Exits with the name of the protocol that fails."""
    try:
        yield
    except (
        OSError,
        queue.Empty,
        pika.exceptions.AMQPError,
        confluent_kafka.KafkaException,
    ) as error:
        sys.exit(
            f"{protocol} at {address} failed: {error!r}\n"
            "Start `tidelog dev --enable rest,amqp,mqtt`, "
            f"or name another broker with --{protocol.lower()} HOST:PORT."
        )


def declare(channel: BlockingChannel) -> None:
    """Declares two queues, which are topics too. Each retry waits 0.5 s longer."""
    backoff = {
        "x-queue-type": "quorum",
        "x-delayed-retry-type": "all",
        "x-delayed-retry-min": 500,
        "x-delayed-retry-max": 10_000,
    }
    channel.queue_declare("shop-orders", durable=True, arguments=backoff)
    channel.queue_declare(
        "shipments", durable=True, arguments={"x-queue-type": "stream"}
    )
    channel.confirm_delivery()


def subscribe(address: str) -> queue.Queue[mqtt.MQTTMessage]:
    """The customer's phone."""
    messages: queue.Queue[mqtt.MQTTMessage] = queue.Queue()
    subscribed: queue.Queue[None] = queue.Queue()
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, protocol=mqtt.MQTTv5)
    client.on_subscribe = lambda *_: subscribed.put(None)
    client.on_message = lambda _client, _data, message: messages.put(message)
    host, port = address.split(":")
    client.connect(host, int(port))
    client.subscribe("$kafka/shipments/#", qos=1)
    client.loop_start()
    subscribed.get(timeout=TIMEOUT_SECONDS)
    return messages


def place_order(address: str, traceparent: str) -> int:
    """The web shop. Returns the order's offset."""
    request = urllib.request.Request(
        f"http://{address}/topics/shop-orders",
        json.dumps({"records": [{"key": "ann", "value": {"tea": 3}}]}).encode(),
        {
            "Content-Type": "application/vnd.kafka.json.v2+json",
            "traceparent": traceparent,
        },
    )
    with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as response:
        [stored] = json.load(response)["offsets"]
    if stored["error"]:
        raise OSError(stored["error"])
    log(traceparent, "REST", f"order {stored['offset']} is stored")
    return int(stored["offset"])


def build_view(address: str, last_offset: int) -> None:
    """The sales report replays the log, which takes nothing from the queue."""
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": address, "group.id": "sales", "enable.auto.commit": False}
    )
    start = confluent_kafka.OFFSET_BEGINNING
    consumer.assign([confluent_kafka.TopicPartition("shop-orders", 0, start)])
    sold: collections.Counter[str] = collections.Counter()
    with contextlib.closing(consumer):
        while (record := consumer.poll(TIMEOUT_SECONDS)) is not None:
            if record.error():
                raise confluent_kafka.KafkaException(record.error())
            sold.update(json.loads(record.value()))
            if record.offset() == last_offset:
                traceparent = dict(record.headers())["traceparent"].decode()
                log(traceparent, "Kafka", f"sold so far: {dict(sold)}")
                return
    raise TimeoutError("the order did not arrive")


def ship(channel: BlockingChannel, last_trace: str) -> None:
    """The worker, which fails twice. It also ships the orders of interrupted runs."""
    failed_at: dict[str, float] = {}
    orders = channel.consume("shop-orders", inactivity_timeout=TIMEOUT_SECONDS)
    for method, properties, body in orders:
        if method is None:
            break
        traceparent = properties.headers["traceparent"]
        attempt = properties.headers.get("x-delivery-count", 0) + 1
        now = time.monotonic()
        text = f"attempt {attempt} after {now - failed_at.get(traceparent, now):.1f} s"
        if attempt < 3:
            log(traceparent, "AMQP", f"{text} fails")
            failed_at[traceparent] = now
            channel.basic_reject(method.delivery_tag, requeue=True)
            continue
        log(traceparent, "AMQP", f"{text} ships the order")
        traced = pika.BasicProperties(headers={"traceparent": traceparent})
        channel.basic_publish("", "shipments", body, traced)
        channel.basic_ack(method.delivery_tag)
        if traceparent == last_trace:
            return
    raise TimeoutError("the order did not arrive")


def notify(messages: queue.Queue[mqtt.MQTTMessage], last_trace: str) -> None:
    traceparent = ""
    while traceparent != last_trace:
        message = messages.get(timeout=TIMEOUT_SECONDS)
        traceparent = dict(message.properties.UserProperty)["traceparent"]
        log(traceparent, "MQTT", f"on its way: {message.payload.decode()}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name, port in ("rest", 9292), ("kafka", 9092), ("amqp", 5672), ("mqtt", 1883):
        parser.add_argument(
            f"--{name}", default=f"127.0.0.1:{port}", metavar="HOST:PORT"
        )
    addresses = parser.parse_args()
    trace = f"00-{secrets.token_hex(16)}-{secrets.token_hex(8)}-01"
    amqp = pika.URLParameters(f"amqp://{addresses.amqp}")
    with using("AMQP", addresses.amqp), pika.BlockingConnection(amqp) as connection:
        channel = connection.channel()
        declare(channel)
        with using("MQTT", addresses.mqtt):
            notifications = subscribe(addresses.mqtt)
        with using("REST", addresses.rest):
            offset = place_order(addresses.rest, trace)
        with using("Kafka", addresses.kafka):
            build_view(addresses.kafka, offset)
        ship(channel, trace)
    with using("MQTT", addresses.mqtt):
        notify(notifications, trace)


if __name__ == "__main__":
    main()

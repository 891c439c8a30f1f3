"""The connections and names of one seed in one cluster."""

import contextlib
import queue
import time
from collections.abc import Callable, Iterator
from typing import Any

import requests
from azure.servicebus.exceptions import ServiceBusError
from botocore.exceptions import ClientError
from clusters import TIMEOUT, CommandError
from confluent_kafka import KafkaException, TopicCollection
from differential.service_bus import sdk
from google.api_core.exceptions import GoogleAPICallError
from paho.mqtt import client as mqtt
from pika.exceptions import ChannelClosedByBroker, ConnectionClosedByBroker, NackError
from redis import ResponseError
from sites import Site

REFUSALS = (
    ChannelClosedByBroker,
    ConnectionClosedByBroker,
    ClientError,
    CommandError,
    GoogleAPICallError,
    KafkaException,
    NackError,
    ResponseError,
    ServiceBusError,
    requests.HTTPError,
)
MOVED = {
    "FENCED_LEADER_EPOCH",
    "UNKNOWN_LEADER_EPOCH",
    "NOT_LEADER_FOR_PARTITION",
    "LEADER_NOT_AVAILABLE",
    "NOT_COORDINATOR",
    "COORDINATOR_LOAD_IN_PROGRESS",
}


class Refused(str):
    """The kind of a refusal. Its message may name a cluster, so it is shown but not compared."""

    message = ""

    def __repr__(self) -> str:
        return f"<{self} {self.message:.200}>"


def is_transient(error: Exception) -> bool:
    """librdkafka's administrative calls do not follow a new leader, and the registry may time out under load."""
    if isinstance(error, requests.HTTPError):
        return error.response.status_code >= 500 and "/subjects/" in error.response.url
    return isinstance(error, KafkaException) and error.args[0].name() in MOVED


def attempt(call: Callable[..., Any], *arguments: Any) -> Any:
    """Names collide, so a refusal is an ordinary result."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return call(*arguments)
        except REFUSALS as error:
            if not is_transient(error) or time.monotonic() > deadline:
                refused = Refused(type(error).__name__)
                refused.message = str(error)
                return refused
        time.sleep(0.2)


def result(futures: dict[Any, Any]) -> Any:
    [future] = futures.values()
    return future.result(TIMEOUT)


def names_of(seed: int) -> list[str]:
    """These serve as topics, queues, exchanges, groups, subscriptions, users and subjects."""
    return [f"s{seed}-{letter}" for letter in "abcd"]


class Application:
    def __init__(self, site: Site, seed: int) -> None:
        self.site, self.prefix, self.names = site, f"s{seed}-", names_of(seed)
        # Dead letters arrive at no certain moment, so only the final observation reads them.
        self.dead = f"{self.prefix}dead"
        self.fleeting = f"{self.prefix}fleeting"
        # The connections that stay open until the switch.
        self.held = contextlib.ExitStack()

    @contextlib.contextmanager
    def channel(self) -> Iterator[Any]:
        with self.site.amqp() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            yield channel

    def partitions(self, topic: str) -> range:
        return range(
            len(
                result(
                    self.site.admin.describe_topics(TopicCollection([topic]))
                ).partitions
            )
        )

    def url(self, name: str) -> str:
        return self.site.sqs.get_queue_url(QueueName=name)["QueueUrl"]

    def bus(self) -> Any:
        return sdk.connect(f"127.0.0.1:{self.site.port('amqp')}")

    def mqtt_publish(self, name: str, body: str, retain: bool = False) -> None:
        with self.mqtt("") as (client, _):
            client.publish(name, body, 1, retain).wait_for_publish(TIMEOUT)

    @contextlib.contextmanager
    def mqtt(self, name: str, *filters: str) -> Iterator[tuple[Any, Any]]:
        """A client that has subscribed and acknowledges nothing by itself, and its messages."""
        client = mqtt.Client(
            mqtt.CallbackAPIVersion.VERSION2,
            name,
            clean_session=not name,
            manual_ack=True,
        )
        events, messages = queue.Queue(), queue.Queue()
        client.on_connect = client.on_subscribe = lambda *_: events.put(None)
        client.on_message = lambda _client, _data, message: messages.put(message)
        client.connect("127.0.0.1", self.site.port("mqtt"))
        client.loop_start()
        try:
            events.get(timeout=TIMEOUT)
            for each in filters:
                client.subscribe(each, 1)
                events.get(timeout=TIMEOUT)
            yield client, messages
        finally:
            client.disconnect()
            client.loop_stop()

    def mqtt_drain(self, name: str, *filters: str) -> list[str]:
        """Reads up to a marker in each routed topic."""
        markers = {f"{root}/{self.prefix}end/{name}" for root in ("moved", "stays")}
        found = []
        with self.mqtt(name, *filters, *sorted(markers)) as (client, messages):
            for marker in markers:
                client.publish(marker, "", 1)
            while markers:
                message = messages.get(timeout=TIMEOUT)
                client.ack(message.mid, message.qos)
                markers.discard(message.topic)
                found += [message.payload.decode()] if message.payload else []
        # The next connection gets the session only when this one has saved it.
        with self.mqtt(name):
            return sorted(found)

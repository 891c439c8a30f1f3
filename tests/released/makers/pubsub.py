"""Pub/Sub topics, subscriptions, leases, receipts and a snapshot."""

from collections.abc import Iterator
from contextlib import contextmanager

import grpc
from google.pubsub_v1 import PublisherClient, ReceivedMessage, SubscriberClient
from google.pubsub_v1.services.publisher.transports import PublisherGrpcTransport
from google.pubsub_v1.services.subscriber.transports import SubscriberGrpcTransport

from .context import HOST, Context, expect
from .receiver import Receiver

PROJECT = "projects/shop"
TOPIC = f"{PROJECT}/topics/top"
DEAD_LETTERS = f"{PROJECT}/topics/dead"
SUBSCRIPTION = f"{PROJECT}/subscriptions/sub"
SNAPSHOT = f"{PROJECT}/snapshots/saved"


@contextmanager
def clients(context: Context) -> Iterator[tuple[PublisherClient, SubscriberClient]]:
    """With a channel of their own, the clients look for no credentials."""
    address = f"{HOST}:{context.ports['pubsub.listeners']}"
    with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        yield (
            PublisherClient(transport=PublisherGrpcTransport(channel=channel)),
            SubscriberClient(transport=SubscriberGrpcTransport(channel=channel)),
        )


def pull(subscriber: SubscriberClient, data: str) -> ReceivedMessage:
    response = subscriber.pull(subscription=SUBSCRIPTION, max_messages=1)
    (received,) = response.received_messages
    expect(received.message.data, data.encode())
    return received


def acknowledge(subscriber: SubscriberClient, received: ReceivedMessage) -> None:
    subscriber.acknowledge(subscription=SUBSCRIPTION, ack_ids=[received.ack_id])


def release(subscriber: SubscriberClient, received: ReceivedMessage) -> None:
    subscriber.modify_ack_deadline(
        subscription=SUBSCRIPTION, ack_ids=[received.ack_id], ack_deadline_seconds=0
    )


def write_expiring(context: Context) -> None:
    with clients(context) as (publisher, subscriber):
        publisher.create_topic({"name": TOPIC, "labels": {"team": "sales"}})
        publisher.create_topic(name=DEAD_LETTERS)
        subscriber.create_subscription(
            {
                "name": SUBSCRIPTION,
                "topic": TOPIC,
                "ack_deadline_seconds": 600,
                "enable_exactly_once_delivery": True,
                "filter": 'attributes.region = "eu"',
                "dead_letter_policy": {
                    "dead_letter_topic": DEAD_LETTERS,
                    "max_delivery_attempts": 9,
                },
            }
        )
        for data in ["before", "after", "filtered", "leased", "returned"]:
            attributes = {"region": "us" if data == "filtered" else "eu"}
            message = {"data": data.encode(), "attributes": attributes}
            publisher.publish(topic=TOPIC, messages=[message])
        acknowledge(subscriber, pull(subscriber, "before"))
        subscriber.create_snapshot(name=SNAPSHOT, subscription=SUBSCRIPTION)

        # The acknowledgement of a second delivery leaves a receipt.
        superseded = pull(subscriber, "after")
        release(subscriber, superseded)
        acknowledge(subscriber, pull(subscriber, "after"))
        context.values["pubsub.superseded"] = superseded.ack_id
        context.values["pubsub.leased"] = pull(subscriber, "leased").ack_id
        release(subscriber, pull(subscriber, "returned"))


def write_journal(context: Context, receiver: Receiver) -> None:
    with clients(context) as (publisher, subscriber):
        release(subscriber, pull(subscriber, "returned"))
        subscriber.update_snapshot(
            {
                "snapshot": {"name": SNAPSHOT, "labels": {"reason": "deploy"}},
                "update_mask": {"paths": ["labels"]},
            }
        )
        # The topic stays empty, so that no later build has anything to push.
        quiet = publisher.create_topic(name=f"{PROJECT}/topics/quiet").name
        subscriber.create_subscription(
            {
                "name": f"{PROJECT}/subscriptions/push",
                "topic": quiet,
                "push_config": {"push_endpoint": receiver.url("/pubsub")},
                "enable_message_ordering": True,
                "retain_acked_messages": True,
                "retry_policy": {
                    "minimum_backoff": {"seconds": 3},
                    "maximum_backoff": {"seconds": 30},
                },
            }
        )


def describe(context: Context) -> None:
    for collection in ["topics", "subscriptions", "snapshots"]:
        context.describe_path("pubsub.listeners", f"/v1/{PROJECT}/{collection}")

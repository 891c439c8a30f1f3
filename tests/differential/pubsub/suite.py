"""The suite, its known differences, and clients that know no endpoint but Tidelog's."""

import contextlib
import functools
import warnings
from collections.abc import Iterator
from random import Random

import grpc
from google.pubsub_v1.services import publisher, schema_service, subscriber

from ..framework.script import Script
from ..framework.servers import Servers
from ..framework.suite import Sides, Suite
from ..models.clock import Clock
from ..models.management import Management
from ..models.sides import known, model_sides
from .driver import PROJECT, PubSubDriver
from .generator import DAY, Generator

REDELIVERED_KEY: Script = [
    {"op": "subscribe", "subscription": "s1", "settings": {"ordered": True}},
    {"op": "publish", "ids": ["m1", "m2"], "attributes": {}, "key": "a"},
    {"op": "pull", "subscription": "s1", "limit": 2},
    {"op": "acknowledge", "subscription": "s1", "age": 0},
    {"op": "advance", "seconds": 15},
]
LATE_ACKNOWLEDGEMENT: Script = [
    {"op": "subscribe", "subscription": "s1", "settings": {"exactly_once": True}},
    {"op": "publish", "ids": ["m1"], "attributes": {}},
    {"op": "fail", "subscription": "s1", "limit": 1, "times": 1},
    {"op": "pull", "subscription": "s1", "limit": 1},
    {"op": "acknowledge", "subscription": "s1", "age": 0},
    {"op": "advance", "seconds": DAY},
    {"op": "acknowledge", "subscription": "s1", "age": 1},
]
SNAPSHOT_OF_BACKLOG: Script = [
    {"op": "subscribe", "subscription": "s1", "settings": {}},
    {"op": "publish", "ids": ["m1"], "attributes": {}},
    {"op": "advance", "seconds": DAY},
    {"op": "create_snapshot", "subscription": "s1", "snapshot": "n1"},
]
IDLE_SUBSCRIPTION: Script = [
    {"op": "subscribe", "subscription": "s1", "settings": {}},
    {"op": "advance", "seconds": 32 * DAY},
]
INHERITED_RETENTION: Script = [
    {"op": "subscribe", "subscription": "s1", "settings": {"ttl": DAY}},
    {"op": "advance", "seconds": DAY * 3 // 4},
    {"op": "set_topic_retention", "seconds": 10 * DAY},
    {"op": "advance", "seconds": DAY * 3 // 4},
    {"op": "pull", "subscription": "s1", "limit": 1},
]
RAISED_RETENTION: Script = [
    {
        "op": "subscribe",
        "subscription": "s1",
        "settings": {"retention": 600, "ordered": True},
    },
    {"op": "publish", "ids": ["m1"], "attributes": {}, "key": "a"},
    {"op": "pull", "subscription": "s1", "limit": 1},
    {"op": "modify_deadline", "subscription": "s1", "age": 0, "seconds": 600},
    {"op": "publish", "ids": ["m2"], "attributes": {}, "key": "a"},
    {"op": "advance", "seconds": 500},
    {"op": "modify_deadline", "subscription": "s1", "age": 0, "seconds": 600},
    {"op": "advance", "seconds": 200},
    {"op": "update", "subscription": "s1", "settings": {"retention": 3600}},
    {"op": "acknowledge", "subscription": "s1", "age": 0},
    {"op": "pull", "subscription": "s1", "limit": 10},
]
SEEK_BEYOND_RETENTION: Script = [
    {"op": "set_topic_retention", "seconds": 600},
    {"op": "subscribe", "subscription": "s1", "settings": {}},
    {"op": "publish", "ids": ["m1"], "attributes": {}},
    {"op": "advance", "seconds": 700},
    {"op": "subscribe", "subscription": "s2", "settings": {}},
    {"op": "seek_to_time", "subscription": "s2", "seconds_ago": DAY},
]


class PubSubSuite(Suite):
    reference = "Pub/Sub"
    pages = ("pubsub.md",)
    differences = (
        known("acknowledged-not-repeated", REDELIVERED_KEY),
        known("old-ack-id-succeeds", LATE_ACKNOWLEDGEMENT),
        known("snapshot-lives-seven-days", SNAPSHOT_OF_BACKLOG),
        known("no-default-expiration", IDLE_SUBSCRIPTION),
        known("topic-retention-is-use", INHERITED_RETENTION),
        known("expired-returns", RAISED_RETENTION),
        known("seek-beyond-retention", SEEK_BEYOND_RETENTION),
    )
    jobs = 2
    shares_servers = False

    def generate(self, random: Random) -> Script:
        return Generator(random).script()

    @contextlib.contextmanager
    def start(self, servers: Servers) -> Iterator[Sides]:
        # Only a pull that returns immediately shows that a subscription has nothing to deliver.
        warnings.filterwarnings("ignore", "The return_immediately flag is deprecated")
        clock = Clock(servers.directory / "clock")
        brokers = servers.tidelog("pubsub,amqp", environment=clock.environment())
        address, options = (
            brokers[0].endpoints["pubsub"],
            [("grpc.enable_http_proxy", 0)],
        )
        # A client that is given a channel looks for no credentials, and contacts no metadata server.
        with grpc.insecure_channel(address, options) as channel:
            publishing = publisher.transports.PublisherGrpcTransport(channel=channel)
            pulling = subscriber.transports.SubscriberGrpcTransport(channel=channel)
            schemas = schema_service.transports.SchemaServiceGrpcTransport(
                channel=channel
            )
            clients = (
                publisher.PublisherClient(transport=publishing),
                subscriber.SubscriberClient(transport=pulling),
                schema_service.SchemaServiceClient(transport=schemas),
                Management(brokers[0], PROJECT),
            )
            yield model_sides(functools.partial(PubSubDriver, *clients, clock))


SUITE = PubSubSuite()

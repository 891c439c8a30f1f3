"""Clusters that serve every protocol, and the clients that all scripts share."""

import functools
from typing import Any

import boto3
import botocore.config
import grpc
import pika
import redis
import requests
from clusters import EXTRA, TIMEOUT, Tidelog, address, bootstrap, port, until
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
)
from google.pubsub_v1 import PublisherClient, SubscriberClient
from google.pubsub_v1.services.publisher.transports import PublisherGrpcTransport
from google.pubsub_v1.services.subscriber.transports import SubscriberGrpcTransport

# The distance of each listener's port from the Kafka port of its broker.
LISTENERS = {
    "amqp": 100,
    "sqs": 103,
    "mqtt": 106,
    "redis": 109,
    "pubsub": 112,
    "stomp": 115,
}
FIRST_ROUTES, LATER_ROUTES = "#=mqtt", "moved/#=moved,#=mqtt"
PROJECT = "projects/shop"
SETTINGS = {
    "link.source.east.bootstrap.servers": bootstrap(0),
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "delegation.token.secret.key": "the key of all sites",
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 1,
    "pubsub.default.project": "shop",
    "auto.leader.rebalance.enable": "false",
    "rest.enable": "true",
    "schema.registry.enable": "true",
    # Each cluster would delete consumed records at another moment.
    "log.retention.check.interval.ms": 86_400_000,
}


class Site(Tidelog):
    def __init__(self, name: str, site: int, routes: str, brokers: int = 3) -> None:
        super().__init__(
            name,
            site,
            SETTINGS | {"mqtt.routes": routes, "default.replication.factor": brokers},
            brokers,
        )

    def own_settings(self, broker: int) -> dict[str, str]:
        return {
            f"{name}.listeners": address(self.site, broker, distance)
            for name, distance in LISTENERS.items()
        }

    def start(self, *brokers: int) -> None:
        super().start(*brokers)
        for broker in brokers:
            until("the broker is ready", functools.partial(self.is_ready, broker))
        until("a healthy cluster", lambda: bool(self.run("cluster status")))
        self.connect()

    def is_ready(self, broker: int) -> bool:
        return requests.get(
            f"http://{address(self.site, broker, EXTRA)}/readyz", timeout=TIMEOUT
        ).ok

    def keep_consumed(self) -> None:
        """A broker checks the retention soon after its start, whatever the interval is."""
        entry = ConfigEntry(
            "retention.consumed.ms",
            "86400000",
            incremental_operation=AlterConfigOpType.SET,
        )
        names = [
            name
            for name in self.admin.list_topics(timeout=TIMEOUT).topics
            if name.startswith("s")
        ]
        resources = [
            ConfigResource("topic", name, incremental_configs=[entry]) for name in names
        ]
        for future in self.admin.incremental_alter_configs(
            resources, request_timeout=TIMEOUT
        ).values():
            future.result()

    def port(self, protocol: str) -> int:
        return port(self.site, 1, LISTENERS[protocol])

    def connect(self) -> None:
        # At a first use, each thread could make its own client, and a client that is dropped never answers.
        self.admin = AdminClient(self.config)
        self.redis = redis.Redis(
            "127.0.0.1",
            self.port("redis"),
            protocol=2,
            decode_responses=True,
            encoding_errors="replace",
            socket_timeout=TIMEOUT,
        )
        self.sqs, self.sns = (
            boto3.client(
                service,
                endpoint_url=f"http://127.0.0.1:{self.port('sqs')}",
                region_name="us-east-1",
                aws_access_key_id="any",
                aws_secret_access_key="any",
                config=botocore.config.Config(retries={"max_attempts": 0}),
            )
            for service in ("sqs", "sns")
        )
        channel = grpc.insecure_channel(
            f"127.0.0.1:{self.port('pubsub')}", [("grpc.use_local_subchannel_pool", 1)]
        )
        self.publisher = PublisherClient(
            transport=PublisherGrpcTransport(channel=channel)
        )
        self.subscriber = SubscriberClient(
            transport=SubscriberGrpcTransport(channel=channel)
        )

    def amqp(self) -> pika.BlockingConnection:
        return pika.BlockingConnection(
            pika.ConnectionParameters(
                "127.0.0.1", self.port("amqp"), heartbeat=0, stack_timeout=TIMEOUT
            )
        )

    def http(self, method: str, path: str, **options: Any) -> Any:
        response = requests.request(
            method,
            f"http://{address(self.site, 1, EXTRA)}{path}",
            timeout=TIMEOUT,
            **options,
        )
        response.raise_for_status()
        return response.json() if response.content else None

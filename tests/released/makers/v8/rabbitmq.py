"""RabbitMQ's hashes, permissions, virtual hosts, policies and hashed headers."""

import base64
import hashlib

import pika

from ..amqp import MANAGEMENT
from ..context import HOST, STAGES, Context
from .owners import SASL
from .queues import connect

PASSWORD = "an imported secret"
SHARDS = ["shard-0", "shard-1", "shard-2"]
POLICIES = [
    ("policies/{}/classic", "^limited", "classic_queues", {"max-length": 1}),
    ("policies/{}/quorum", "^limited", "quorum_queues", {"max-length": 9}),
    ("policies/{}/streams", "^history$", "streams", {"max-length-bytes": 1 << 30}),
    ("operator-policies/{}/cap", "^limited", "queues", {"max-length": 2}),
]


def add_user(context: Context, stage: str) -> None:
    salt = b"salt"
    digest = hashlib.sha256(salt + PASSWORD.encode()).digest()
    user = {"password_hash": base64.b64encode(salt + digest).decode()}
    context.http(MANAGEMENT, f"PUT /api/users/{stage}", user | {"tags": "monitoring"})
    permission = {"configure": "^own", "write": "", "read": "^own"}
    context.http(MANAGEMENT, f"PUT /api/permissions/{stage}/{stage}", permission)
    credentials = pika.PlainCredentials(stage, PASSWORD)
    parameters = pika.ConnectionParameters(
        HOST, context.ports[SASL], stage, credentials
    )
    with pika.BlockingConnection(parameters) as connection:
        connection.channel().queue_declare("own", durable=True)


def write(context: Context, stage: str) -> None:
    vhost = {"description": "a shop", "tags": "eu", "default_queue_type": "quorum"}
    context.http(MANAGEMENT, f"PUT /api/vhosts/{stage}", vhost)
    add_user(context, stage)
    channel = connect(context, stage)
    channel.confirm_delivery()
    channel.queue_declare("limited", durable=True)
    for name, kind in [("limited-classic", "classic"), ("history", "stream")]:
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind})
    for path, pattern, kind, definition in POLICIES:
        policy = {"pattern": pattern, "apply-to": kind, "definition": definition}
        context.http(MANAGEMENT, f"PUT /api/{path.format(stage)}", policy)

    # A later build must send each customer to the queue that has its first message.
    hashed = {"hash-header": "customer"}
    channel.exchange_declare(
        "hashed", "x-consistent-hash", durable=True, arguments=hashed
    )
    for shard in SHARDS:
        channel.queue_declare(shard, durable=True)
        channel.queue_bind(shard, "hashed", "1")
    for customer in "abcdefgh":
        properties = pika.BasicProperties(headers={"customer": customer})
        channel.basic_publish("hashed", "", customer.encode(), properties)


def describe(context: Context) -> None:
    context.describe_path(MANAGEMENT, "/api/operator-policies")
    for stage in STAGES:
        versions = ["rabbit_version", "rabbitmq_version", "product_version"]
        context.describe_path(MANAGEMENT, f"/api/definitions/{stage}", *versions)
        context.describe_path(MANAGEMENT, f"/api/users/{stage}")
        context.describe_path(MANAGEMENT, f"/api/users/{stage}/permissions")
        columns = "columns=name,description,tags,default_queue_type"
        context.describe_path(MANAGEMENT, f"/api/vhosts/{stage}?{columns}")

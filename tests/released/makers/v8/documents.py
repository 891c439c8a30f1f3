"""Pub/Sub's schemas, IAM policies and signing keys, SQS's policies, and Service Bus's actions."""

import json

from ..amqp import MANAGEMENT
from ..context import STAGES, Context
from ..sqs import connect

PUBSUB = "pubsub.listeners"
PROJECT = "/v1/projects/shop"
DEMANDS_TLS = {
    "Effect": "Deny",
    "Principal": "*",
    "Action": "sqs:SendMessage",
    "Condition": {"Bool": {"aws:SecureTransport": "false"}},
}


def write_pubsub(context: Context, stage: str) -> None:
    fields = [{"name": "id", "type": "long"}]
    record = json.dumps({"type": "record", "name": "Sale", "fields": fields})
    schema = {"type": "AVRO", "definition": record}
    created = context.http(PUBSUB, f"POST {PROJECT}/schemas?schemaId={stage}", schema)
    topic = f"{PROJECT}/topics/{stage}-sales"
    settings = {"schema": created["name"], "encoding": "JSON"}
    context.http(PUBSUB, f"PUT {topic}", {"schemaSettings": settings})
    binding = {"role": "roles/pubsub.viewer", "members": ["user:ann@example.com"]}
    policy = {"policy": {"bindings": [binding]}}
    context.http(PUBSUB, f"POST {topic}:setIamPolicy", policy)
    # The first request creates the keys.
    context.http(PUBSUB, "GET /.well-known/jwks.json")


def write_service_bus(context: Context, stage: str) -> None:
    rule = {
        "FilterType": "Sql",
        "SqlFilter": {"SqlExpression": "total > 100"},
        "Action": {"SqlExpression": "SET size = 'large'"},
    }
    subscription = {"Name": "large", "Rules": [{"Name": "total", "Properties": rule}]}
    topic = {"Name": f"{stage}-bills", "Subscriptions": [subscription]}
    config = {"UserConfig": {"Namespaces": [{"Name": "released", "Topics": [topic]}]}}
    context.http(MANAGEMENT, "POST /api/definitions", config)


def write(context: Context, stage: str) -> None:
    write_pubsub(context, stage)
    write_service_bus(context, stage)
    policy = json.dumps({"Statement": [DEMANDS_TLS]})
    sqs = connect(context, "sqs")
    sqs.create_queue(QueueName=f"{stage}-secure", Attributes={"Policy": policy})


def describe(context: Context) -> None:
    context.describe_path(PUBSUB, "/.well-known/jwks.json")
    context.describe_path(PUBSUB, f"{PROJECT}/topics")
    for stage in STAGES:
        context.describe_path(PUBSUB, f"{PROJECT}/schemas/{stage}?view=FULL")
        context.describe_path(PUBSUB, f"{PROJECT}/topics/{stage}-sales:getIamPolicy")

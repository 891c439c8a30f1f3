"""SQS queues with timed leases, receive counts and deduplication ids, and an SNS topic."""

import json
import os
from typing import Any

import boto3
from botocore.config import Config

from .context import Context, expect, until
from .receiver import Receiver

ARN_PREFIX = "arn:aws:sqs:us-east-1:000000000000:"


def connect(context: Context, service: str) -> Any:
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    os.environ["AWS_CONFIG_FILE"] = os.devnull
    os.environ["AWS_SHARED_CREDENTIALS_FILE"] = os.devnull
    return boto3.client(
        service,
        endpoint_url=context.url("sqs.listeners"),
        region_name="us-east-1",
        aws_access_key_id="dummy",
        aws_secret_access_key="dummy",
        config=Config(proxies={}),
    )


def receive(sqs: Any, body: str, seconds: int) -> str:
    """Leases the next message of `orders`, and returns its receipt handle."""
    response = sqs.receive_message(
        QueueUrl="orders", VisibilityTimeout=seconds, WaitTimeSeconds=20
    )
    (message,) = response["Messages"]
    expect(message["Body"], body)
    return str(message["ReceiptHandle"])


def write_queues(context: Context, sqs: Any) -> None:
    sqs.create_queue(QueueName="orders-dead")
    redrive = {"deadLetterTargetArn": f"{ARN_PREFIX}orders-dead", "maxReceiveCount": 5}
    attributes = {"VisibilityTimeout": "600", "RedrivePolicy": json.dumps(redrive)}
    sqs.create_queue(QueueName="orders", Attributes=attributes)
    size = {"size": {"DataType": "Number", "StringValue": "3"}}
    for body in ["deleted", "leased", "exhausted", "returned"]:
        sqs.send_message(QueueUrl="orders", MessageBody=body, MessageAttributes=size)
    sqs.send_message(QueueUrl="orders", MessageBody="delayed", DelaySeconds=900)
    sqs.delete_message(QueueUrl="orders", ReceiptHandle=receive(sqs, "deleted", 600))
    context.values["sqs.leased"] = receive(sqs, "leased", 43_200)
    for body in ["exhausted"] * 5 + ["returned"]:
        handle = receive(sqs, body, 600)
        sqs.change_message_visibility(
            QueueUrl="orders", ReceiptHandle=handle, VisibilityTimeout=0
        )
    until("the dead letter", lambda: count(sqs, "orders-dead") == 1)

    sqs.create_queue(QueueName="steps.fifo", Attributes={"FifoQueue": "true"})
    for body in ["a1", "a2"]:
        sqs.send_message(
            QueueUrl="steps.fifo",
            MessageBody=body,
            MessageGroupId="a",
            MessageDeduplicationId=body,
        )


def count(sqs: Any, queue: str) -> int:
    name = "ApproximateNumberOfMessages"
    response = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=[name])
    return int(response["Attributes"][name])


def write_expiring(context: Context, receiver: Receiver) -> None:
    sqs, sns = connect(context, "sqs"), connect(context, "sns")
    write_queues(context, sqs)
    sqs.create_queue(QueueName="notices")
    topic = sns.create_topic(Name="news")["TopicArn"]
    sns.subscribe(
        TopicArn=topic,
        Protocol="sqs",
        Endpoint=f"{ARN_PREFIX}notices",
        Attributes={"RawMessageDelivery": "true", "FilterPolicy": '{"letter":["a"]}'},
    )
    # The topic stays empty, so that no later build has anything to post.
    quiet = sns.create_topic(Name="quiet")["TopicArn"]
    sns.subscribe(TopicArn=quiet, Protocol="http", Endpoint=receiver.url("/sns"))
    until("the request for confirmation", lambda: "/sns" in receiver.bodies)
    token = json.loads(receiver.bodies["/sns"][0])["Token"]
    confirmed = sns.confirm_subscription(TopicArn=quiet, Token=token)
    context.values["sns.topic"] = topic
    context.values["sns.http.subscription"] = confirmed["SubscriptionArn"]
    context.values["sns.http.endpoint"] = receiver.url("/sns")


def write_journal(context: Context) -> None:
    """Takes a lease that has ended whenever a later build reads it from the journal."""
    sqs = connect(context, "sqs")
    sqs.tag_queue(QueueUrl="orders", Tags={"team": "sales"})
    receive(sqs, "returned", 10)

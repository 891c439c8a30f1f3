"""sqs-consumer and sqs-producer on a standard queue and a FIFO queue."""

import json
import urllib.request
from typing import Any

from balancer import balanced
from harness import (
    Process,
    check,
    cluster,
    leader_first,
    receives_all_while_killing,
    until,
)


def call(address: str, action: str, **request: object) -> Any:
    headers = {"X-Amz-Target": f"AmazonSQS.{action}"}
    post = urllib.request.Request(
        f"http://{address}", json.dumps(request).encode(), headers
    )
    with urllib.request.urlopen(post) as response:
        return json.load(response)


def is_empty(address: str, url: str) -> bool:
    names = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
    counts = call(address, "GetQueueAttributes", QueueUrl=url, AttributeNames=names)
    return set(counts["Attributes"].values()) == {"0"}


def run(name: str, attributes: dict[str, str]) -> None:
    with (
        check(f"{name}: every message is handled and deleted while the leader dies"),
        cluster("sqs") as brokers,
        balanced(brokers, "sqs") as balancer,
    ):
        created = call(
            balancer.address, "CreateQueue", QueueName=name, Attributes=attributes
        )
        balancer.brokers = leader_first(brokers, name)
        with Process("node", "main.js", created["QueueUrl"]) as program:
            receives_all_while_killing(program, balancer.brokers[0])
            until(
                "an empty queue",
                lambda: is_empty(balancer.address, created["QueueUrl"]),
            )


run("jobs", {})
run("jobs.fifo", {"FifoQueue": "true"})

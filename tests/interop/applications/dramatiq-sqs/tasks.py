"""An actor on the broker for SQS, as the README of dramatiq_sqs sets it up."""

import os
import sys

import dramatiq
from dramatiq.middleware import (
    AgeLimit,
    Callbacks,
    CurrentMessage,
    Pipelines,
    Retries,
    TimeLimit,
)
from dramatiq_sqs import SQSBroker

broker = SQSBroker(
    namespace="shop",
    middleware=[
        AgeLimit(),
        TimeLimit(),
        Callbacks(),
        CurrentMessage(),
        Pipelines(),
        Retries(min_backoff=1000, max_backoff=2000, max_retries=1),
    ],
    dead_letter=True,
    # With the default of 12 hours, a receive whose response is lost hides its messages that long.
    visibility_timeout=10,
    tags={"team": "shop"},
    endpoint_url=os.environ["SQS_URL"],
    region_name="us-east-1",
    aws_access_key_id="x",
    aws_secret_access_key="x",
)
dramatiq.set_broker(broker)


@dramatiq.actor
def report(number: int) -> None:
    is_retry = CurrentMessage.get_current_message().options.get("retries")
    if number < 0 or (number % 50 == 1 and not is_retry):
        raise ValueError("this attempt fails")
    # The worker redirects sys.stdout to its log.
    sys.__stdout__.write(f"got {number}\n")
    sys.__stdout__.flush()

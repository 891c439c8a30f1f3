"""The suite, its known differences, and a client that knows no endpoint but Tidelog's."""

import contextlib
import functools
import os
from collections.abc import Iterator
from random import Random
from typing import Any

import botocore.session
from botocore.config import Config

from ..framework.script import Script
from ..framework.servers import Servers
from ..framework.suite import Sides, Suite
from ..models.clock import Clock
from ..models.sides import known, model_sides
from .driver import SqsDriver
from .generator import Generator

EXHAUSTED_MESSAGE: Script = [
    {"op": "create", "queue": "dead", "attributes": {}},
    {"op": "create", "queue": "main", "attributes": {"maxReceiveCount": 1}},
    {"op": "send", "queue": "main", "ids": ["m1"], "options": {}},
    {"op": "receive", "queue": "main", "options": {}},
    {"op": "advance", "seconds": 45},
]
COUNTED_DELAY: Script = [
    {"op": "create", "queue": "main", "attributes": {}},
    {"op": "send", "queue": "main", "ids": ["m1"], "options": {}},
    {"op": "send", "queue": "main", "ids": ["m2"], "options": {"DelaySeconds": 900}},
    {"op": "count", "queue": "main"},
]
RAISED_RETENTION: Script = [
    {"op": "create", "queue": "main", "attributes": {"MessageRetentionPeriod": 60}},
    {"op": "send", "queue": "main", "ids": ["m1"], "options": {}},
    {"op": "advance", "seconds": 400},
    {
        "op": "set_attributes",
        "queue": "main",
        "attributes": {"MessageRetentionPeriod": 3600},
    },
    {"op": "receive", "queue": "main", "options": {}},
]
EXPIRED_IN_FLIGHT: Script = [
    {"op": "create", "queue": "dead", "attributes": {}},
    {
        "op": "create",
        "queue": "main",
        "attributes": {
            "MessageRetentionPeriod": 60,
            "VisibilityTimeout": 120,
            "maxReceiveCount": 1,
        },
    },
    {"op": "send", "queue": "main", "ids": ["m1"], "options": {}},
    {"op": "receive", "queue": "main", "options": {}},
    {"op": "advance", "seconds": 200},
]
EXTENDED_ATTEMPT: Script = [
    {
        "op": "create",
        "queue": "main.fifo",
        "attributes": {"ContentBasedDeduplication": True},
    },
    {
        "op": "send",
        "queue": "main.fifo",
        "ids": ["m1"],
        "options": {"MessageGroupId": "a"},
    },
    {"op": "receive", "queue": "main.fifo", "options": {"VisibilityTimeout": 600}},
    {"op": "advance", "seconds": 400},
    {"op": "change_visibility", "queue": "main.fifo", "age": 0, "seconds": 43_000},
]


class SqsSuite(Suite):
    reference = "SQS"
    pages = ("sqs.md",)
    differences = (
        known(
            "dead-letter-at-timeout",
            [*EXHAUSTED_MESSAGE, {"op": "receive", "queue": "dead", "options": {}}],
        ),
        known("dead-letter-starts-again", EXHAUSTED_MESSAGE),
        known("delayed-counts-as-visible", COUNTED_DELAY),
        known("expired-returns", RAISED_RETENTION),
        known("expired-dead-letter", EXPIRED_IN_FLIGHT),
        known("attempt-extends-beyond-limit", EXTENDED_ATTEMPT),
    )
    jobs = 2
    shares_servers = False

    def generate(self, random: Random) -> Script:
        return Generator(random).script()

    @contextlib.contextmanager
    def start(self, servers: Servers) -> Iterator[Sides]:
        clock = Clock(servers.directory / "clock")
        brokers = servers.tidelog("sqs", environment=clock.environment())
        with contextlib.closing(connect(brokers[0].endpoints["sqs"])) as client:
            yield model_sides(functools.partial(SqsDriver, client, clock))


def connect(address: str) -> Any:
    """Hides the user's AWS configuration. The client has no retries, which would hide errors."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ.update(
        AWS_EC2_METADATA_DISABLED="true",
        AWS_CONFIG_FILE=os.devnull,
        AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    )
    return botocore.session.Session().create_client(
        "sqs",
        endpoint_url=f"http://{address}",
        region_name="us-east-1",
        aws_access_key_id="dummy",
        aws_secret_access_key="dummy",
        config=Config(retries={"total_max_attempts": 1}, proxies={}),
    )


SUITE = SqsSuite()

"""A temporary cluster with SQS, and an environment in which SDKs know no other endpoint."""

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from typing import Any

import botocore.session
import temporary
from botocore.config import Config
from botocore.exceptions import ClientError
from tidelog import Node


class Broker(Node):
    @property
    def url(self) -> str:
        return f"http://{self.endpoints['sqs']}"

    def client(self, service: str) -> Any:
        return client(service, self.url)

    def environment(self, **more: str) -> dict[str, str]:
        return os.environ | {"AWS_ENDPOINT_URL": self.url} | more


def client(service: str, url: str, **options: str) -> Any:
    """A client without retries, which would hide errors."""
    config = Config(retries={"total_max_attempts": 1})
    return botocore.session.Session().create_client(
        service, endpoint_url=url, config=config, **options
    )


def isolate() -> None:
    """Hides the user's AWS configuration and proxies from this process and its children."""
    for name in list(os.environ):
        if name.startswith(("AWS_", "MOTO_")) or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ.update(
        AWS_ACCESS_KEY_ID="dummy",
        AWS_SECRET_ACCESS_KEY="dummy",
        AWS_REGION="us-east-1",
        AWS_DEFAULT_REGION="us-east-1",
        AWS_EC2_METADATA_DISABLED="true",
        AWS_CONFIG_FILE=os.devnull,
        AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    )


@contextlib.contextmanager
def cluster(binary: str, *settings: str) -> Iterator[list[Broker]]:
    with temporary.cluster(binary, "sqs", *settings) as nodes:
        yield [Broker(**vars(node)) for node in nodes]


@contextlib.contextmanager
def signing() -> Iterator[str]:
    """The setting that gives brokers a new key for SNS."""
    command = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=sns -keyout -"
    with tempfile.NamedTemporaryFile() as pem:
        subprocess.run(
            command.split(), stdout=pem, stderr=subprocess.DEVNULL, check=True
        )
        yield f"sns.signing.location={pem.name}"


def error_of(call: Callable[[], object]) -> ClientError | None:
    try:
        call()
    except ClientError as error:
        return error
    return None

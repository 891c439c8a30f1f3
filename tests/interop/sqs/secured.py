"""boto3 with TLS and access keys, and an HTTP endpoint that verifies the signatures of SNS."""

import base64
import contextlib
import http.server
import json
import os
import queue
import ssl
import subprocess
import tempfile
import threading
import urllib.request
from collections.abc import Callable
from typing import Any

import aws
from botocore.exceptions import BotoCoreError
from brokers import TIMEOUT_SECONDS, running, until
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding
from report import expect

SIGNED = {
    "Notification": "Message MessageId Subject Timestamp TopicArn Type",
    "SubscriptionConfirmation": "Message MessageId SubscribeURL Timestamp Token TopicArn Type",
}
Get = Callable[[str], bytes]
posted: queue.Queue[bytes] = queue.Queue()


class Endpoint(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        posted.put(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(204)
        self.end_headers()


def verified(get: Get) -> dict[str, str]:
    envelope = json.loads(posted.get(timeout=TIMEOUT_SECONDS))
    pem = get(envelope["SigningCertURL"])
    expect((envelope["SignatureVersion"], b"PRIVATE" in pem), ("2", False))
    text = "".join(
        f"{name}\n{envelope[name]}\n" for name in SIGNED[envelope["Type"]].split()
    )
    key = x509.load_pem_x509_certificate(pem).public_key()
    key.verify(
        base64.b64decode(envelope["Signature"]),
        text.encode(),
        padding.PKCS1v15(),
        hashes.SHA256(),
    )
    return envelope


def notifications(sns: Any, get: Get) -> None:
    with http.server.HTTPServer(("127.0.0.1", 0), Endpoint) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        topic = sns.create_topic(Name="signed")["TopicArn"]
        sns.subscribe(
            TopicArn=topic,
            Protocol="http",
            Endpoint=f"http://127.0.0.1:{server.server_port}/",
        )
        get(verified(get)["SubscribeURL"])
        message = {"TopicArn": topic, "Subject": "presigned", "Message": "é +\n~/"}
        get(sns.generate_presigned_url("publish", message, HttpMethod="GET"))
        expect(verified(get)["Message"], message["Message"])
        server.shutdown()


def run(binary: str) -> None:
    """`tidelog dev --secure` needs fixed ports, which begin at SQS_BASE_PORT."""
    port = int(os.environ["SQS_BASE_PORT"])
    with tempfile.TemporaryDirectory() as data, aws.signing() as signing:
        command = [
            binary,
            "dev",
            "--secure",
            "--enable=sqs",
            f"--data={data}",
            f"--base-port={port}",
        ]
        with running(
            [*command, f"--set={signing}", "--set=webhook.targets=127.0.0.1:*"],
            stdout=subprocess.PIPE,
        ) as process:
            assert process.stdout is not None
            hint = next(line for line in process.stdout if b"AWS_ENDPOINT_URL=" in line)
            host, first = hint.decode().split("=")[1].rsplit(":", 1)
            with_keys(binary, data, [f"{host}:{int(first) + n}" for n in range(3)])


def with_keys(binary: str, data: str, urls: list[str]) -> None:
    ca = f"{data}/certificates/ca.pem"
    variables = os.environ | {"TIDELOG_PROFILES": f"{data}/clients/profiles.toml"}

    def keys(*words: str) -> bytes:
        return subprocess.check_output(
            [binary, "user", "key", *words, "--profile=admin"], env=variables
        )

    def get(url: str) -> bytes:
        expect(url.startswith(f"{urls[0]}/"), True)
        with urllib.request.urlopen(
            url, context=ssl.create_default_context(cafile=ca)
        ) as response:
            return response.read()

    key = json.loads(keys("create", "admin", "--output=json"))
    options = {
        "verify": ca,
        "aws_access_key_id": key["id"],
        "aws_secret_access_key": key["secret"],
    }
    clients = [
        aws.client("sqs", url, region_name="eu-west-9", **options) for url in urls
    ]

    def errors() -> set[str | None]:
        found = (aws.error_of(client.list_queues) for client in clients)
        return {error and error.response["Error"]["Code"] for error in found}

    until("the key on all brokers", lambda: errors() == {None})
    expect(
        aws.client("sts", urls[0], **options).get_caller_identity()["UserId"], "admin"
    )
    url = clients[0].create_queue(QueueName="secret")["QueueUrl"]
    clients[1].send_message(QueueUrl=url, MessageBody="é")
    expect(clients[2].receive_message(QueueUrl=url)["Messages"][0]["Body"], "é")
    notifications(aws.client("sns", urls[0], **options), get)
    keys("delete", key["id"])

    def is_revoked() -> bool:
        # A broker closes the key's connections, possibly during a request.
        with contextlib.suppress(BotoCoreError):
            return errors() == {"SignatureDoesNotMatch"}
        return False

    until("the revocation on all brokers", is_revoked)

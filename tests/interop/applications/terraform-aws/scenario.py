"""Terraform's AWS provider, on `tidelog dev` and on brokers that have listeners with and without TLS."""

import contextlib
import tempfile
from collections.abc import Callable, Iterator
from typing import Any

import boto3
import terraform
from balancer import balanced
from botocore.exceptions import ClientError
from harness import (
    BINARY,
    Broker,
    Process,
    check,
    cluster,
    expect,
    free_port,
    leader_first,
    output,
    until,
)
from launcher.broker import free, member_settings, start_command, unready_reason


def client(service: str, url: str, ca_file: str | None = None) -> Any:
    return boto3.client(
        service,
        endpoint_url=url,
        region_name="us-east-1",
        aws_access_key_id="x",
        aws_secret_access_key="x",
        verify=ca_file,
    )


def error_of(request: Callable[[], object]) -> str | None:
    try:
        request()
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


@contextlib.contextmanager
def tls_cluster(directory: str) -> Iterator[list[Broker]]:
    output(BINARY, "cert", "ca", "--dir", directory)
    output(BINARY, "cert", "broker", "localhost", "127.0.0.1", "--dir", directory)
    ports, brokers = free((1, 2, 3)), []
    with contextlib.ExitStack() as processes:
        for id in ports:
            own = {name: f"127.0.0.1:{free_port()}" for name in ("plaintext", "tls")}
            settings = member_settings(id, ports, f"{directory}/{id}") | {
                "cluster.formation.delay.ms": 0,
                "journal.file.bytes": 4 << 20,
                "sqs.encryption.attributes.ignore": "true",
                "sqs.listeners": f"PLAINTEXT://{own['plaintext']},SSL://{own['tls']}",
                "ssl.keystore.location": f"{directory}/localhost.pem",
                "ssl.keystore.type": "PEM",
            }
            process = processes.enter_context(Process(*start_command(BINARY, settings)))
            kafka, http = settings["listeners"], f"http://{settings['http.listener']}"
            brokers.append(Broker(id, process.child.pid, kafka, http, own))
        http_ports = [it.http for it in ports.values()]
        until("the brokers", lambda: not any(map(unready_reason, http_ports)))
        yield brokers


def delivers(outputs: dict[str, str], url: str, ca_file: str | None = None) -> None:
    """A message of the topic reaches the queue."""
    sqs, sns = client("sqs", url, ca_file), client("sns", url, ca_file)
    kind = {"kind": {"DataType": "String", "StringValue": "order"}}
    sns.publish(TopicArn=outputs["topic_arn"], Message="tea", MessageAttributes=kind)
    queue = {"QueueUrl": outputs["queue_url"]}
    [message] = until("a message", lambda: sqs.receive_message(**queue).get("Messages"))
    expect(message["Body"], "tea")
    sqs.delete_message(**queue, ReceiptHandle=message["ReceiptHandle"])


def refuses(outputs: dict[str, str], broker: Broker) -> None:
    url = f"http://{broker.endpoints['plaintext']}"
    sqs, sns, queue = client("sqs", url), client("sns", url), outputs["queue_url"]
    errors = [
        error_of(lambda: sqs.send_message(QueueUrl=queue, MessageBody="x")),
        error_of(lambda: sqs.receive_message(QueueUrl=queue)),
        error_of(
            lambda: sqs.set_queue_attributes(QueueUrl=queue, Attributes={"Policy": ""})
        ),
        error_of(lambda: sns.publish(TopicArn=outputs["topic_arn"], Message="x")),
        error_of(lambda: sqs.get_queue_url(QueueName="orders-dead")),
    ]
    expect(errors, [*["AccessDenied"] * 3, "AuthorizationError", None])


with (
    tempfile.TemporaryDirectory() as directory,
    tls_cluster(directory) as brokers,
    balanced(brokers, "tls") as balancer,
):
    url, ca_file = f"https://{balancer.address}", f"{directory}/ca.pem"
    with terraform.initialized(endpoint=url, ca_file=ca_file) as template:
        with check("the template applies over TLS without drift"):
            template.apply()
        with check("its policies refuse plaintext requests, and allow those with TLS"):
            refuses(template.outputs(), brokers[1])
            delivers(template.outputs(), url, ca_file)
        with check("it is updated in place after the queue's leader was killed"):
            doomed, survivor, _ = leader_first(brokers, "orders")
            doomed.kill()
            report = template.apply(stage="second")
            expect("0 added, 4 changed, 0 destroyed" in report, True)
            refuses(template.outputs(), survivor)
            delivers(template.outputs(), url, ca_file)
        with check("destroy leaves nothing"):
            template.destroy()
            expect(client("sqs", url, ca_file).list_queues().get("QueueUrls"), None)
            sns = client("sns", url, ca_file)
            expect(sns.list_topics()["Topics"], [])
            expect(sns.list_subscriptions()["Subscriptions"], [])

with (
    check("on tidelog dev, it applies without drift and allows plaintext"),
    cluster("sqs") as brokers,
):
    url = f"http://127.0.0.1:{brokers[0].port('sqs')}"
    with terraform.initialized(endpoint=url) as template:
        template.apply()
        delivers(template.outputs(), url)

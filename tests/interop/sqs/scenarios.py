"""Unmodified clients of SQS and SNS against three brokers: scenarios.py TIDELOG BUILT NAME..."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import aws
import secured
from brokers import leader_first, running, until
from celery import Celery
from report import check, expect, failures

HERE = Path(__file__).resolve().parent
GUIDE = HERE.parents[2] / "docs/guides/sqs.md"
BINARY, BUILT, *NAMES = sys.argv[1:]
PATH = f"{HERE}:{os.environ['PYTHONPATH']}"
# Puts the old botocore first.
QUERY_PATH = f"{BUILT}/query:{PATH}"
MOTO_FILES = {
    "sqs": ["sqs", "sqs_message_attributes"],
    "sns": ["topics", "subscriptions", "publishing", "publish_batch"],
}


def run(command: list[str], broker: aws.Broker, **variables: str) -> None:
    subprocess.run(
        command, env=broker.environment(**variables), check=True, timeout=500
    )


def create(brokers: list[aws.Broker], queue: str) -> list[aws.Broker]:
    """The brokers, beginning with the new queue's leader."""
    attributes = {"FifoQueue": "true", "ContentBasedDeduplication": "true"}
    brokers[0].client("sqs").create_queue(
        QueueName=queue, Attributes=attributes if queue.endswith(".fifo") else {}
    )
    return leader_first(brokers, queue)


def take(sqs: Any, queue: str, count: int) -> list[int]:
    numbers = []

    def has_all() -> bool:
        for message in sqs.receive_message(QueueUrl=queue, WaitTimeSeconds=20).get(
            "Messages", []
        ):
            numbers.append(int(message["Body"]))
            sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
        return len(numbers) == count

    until(f"{count} messages", has_all)
    return numbers


def with_boto3() -> None:
    with aws.cluster(BINARY) as brokers:
        leader, one, other = create(brokers, "jobs.fifo")
        run(
            [
                sys.executable,
                "-c",
                GUIDE.read_text().split("```python\n")[1].split("```")[0],
            ],
            one,
        )
        for protocol, path in ("json", PATH), ("query", QUERY_PATH):
            run(
                [sys.executable, f"{HERE}/operations.py", one.url, protocol],
                one,
                PYTHONPATH=path,
            )
        sender = one.client("sqs")
        for number in range(20):
            if number == 10:
                leader.kill()
            for body in number, number // 2:
                sender.send_message(
                    QueueUrl="jobs.fifo", MessageBody=str(body), MessageGroupId="g"
                )
        expect(take(other.client("sqs"), "jobs.fifo", 20), list(range(20)))


def with_program(*command: str) -> None:
    """The program kills the leader of `jobs.fifo`, whose process id it gets."""
    with aws.cluster(BINARY) as brokers:
        leader, one, _ = create(brokers, "jobs.fifo")
        run([*command, str(leader.pid)], one)


def with_celery() -> None:
    with aws.cluster(BINARY) as brokers:
        create(brokers, "results")
        leader, one, other = create(brokers, "celery")
        command = [
            "env",
            f"AWS_ENDPOINT_URL={one.url}",
            f"PYTHONPATH={PATH}",
            sys.executable,
        ]
        with (
            running(
                [
                    *command,
                    "-m",
                    "celery",
                    "--quiet",
                    "--app=worker",
                    "worker",
                    "--concurrency=2",
                ]
            ),
            Celery(broker=other.url.replace("http://", "sqs://dummy:dummy@")) as app,
        ):
            for is_killed in False, True:
                if is_killed:
                    leader.kill()
                for number in range(5):
                    app.send_task("square", [number])
                expect(
                    sorted(take(other.client("sqs"), "results", 5)), [0, 1, 4, 9, 16]
                )


def with_moto(service: str) -> None:
    root = f"{BUILT}/moto-5.2.5"
    files = [
        f"{root}/tests/test_{service}/test_{name}.py" for name in MOTO_FILES[service]
    ]
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "--tb=short",
        "-Wignore",
        "-pmoto_plugin",
        f"--rootdir={root}",
    ]
    with (
        aws.signing() as signing,
        aws.cluster(BINARY, signing, "sqs.account=123456789012") as brokers,
    ):
        run(
            [*command, *files],
            brokers[0],
            BROKERS_HTTP=" ".join(broker.http for broker in brokers),
            PYTHONPATH=PATH,
            TEST_SERVER_MODE="true",
            TEST_SERVER_MODE_ENDPOINT=brokers[0].url,
            MOTO_CALL_RESET_API="false",
        )


CLASSES = f"{BUILT}/java/classes:{BUILT}/java/dependency/*"
SCENARIOS = {
    "boto3": with_boto3,
    "secured": lambda: secured.run(BINARY),
    "javascript": lambda: with_program("node", f"{BUILT}/sdk.mjs"),
    "java": lambda: with_program(
        "java", "-XX:TieredStopAtLevel=1", "-cp", CLASSES, "tidelog.interop.Sdk"
    ),
    "celery": with_celery,
    "moto-sqs": lambda: with_moto("sqs"),
    "moto-sns": lambda: with_moto("sns"),
}

if __name__ == "__main__":
    aws.isolate()
    for name in NAMES:
        with check(f"SQS and SNS: {name}"):
            SCENARIOS[name]()
    sys.exit(bool(failures))

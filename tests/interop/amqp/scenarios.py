"""Unmodified AMQP clients on three brokers. Each loses the leader of its queue to kill -9.

Usage: scenarios.py TIDELOG BUILT [pika|amqplib|celery|celery-quorum|spring ...]
"""

import importlib
import os
import subprocess
import sys
from pathlib import Path

import pika
from brokers import TIMEOUT_SECONDS, Broker, cluster, leader_first, running, until
from report import check, expect, failures

GUIDE = Path(__file__).parents[3] / "docs/guides/amqp.md"


def declare(
    brokers: list[Broker], queue: str, arguments: dict[str, str]
) -> list[Broker]:
    with pika.BlockingConnection(pika.URLParameters(brokers[0].url)) as connection:
        connection.channel().queue_declare(queue, durable=True, arguments=arguments)
    return leader_first(brokers, queue)


def with_pika(brokers: list[Broker]) -> None:
    example = GUIDE.read_text().split("```python\n")[1].split("```")[0]
    variables = os.environ | {"AMQP_URL": brokers[0].url}
    subprocess.run([sys.executable, "-c", example], env=variables, check=True)
    leader, one, other = declare(brokers, "jobs", {})
    with (
        pika.BlockingConnection(pika.URLParameters(one.url)) as publishing,
        pika.BlockingConnection(pika.URLParameters(other.url)) as consuming,
    ):
        publisher, consumer = publishing.channel(), consuming.channel()
        publisher.confirm_delivery()
        consumer.basic_qos(prefetch_count=5)
        deliveries = consumer.consume("jobs", inactivity_timeout=TIMEOUT_SECONDS)
        for number in range(50):
            if number == 25:
                leader.kill()
            headers = {"number": number, "nested": {"list": [True, "é", b"\xff"]}}
            properties = pika.BasicProperties(headers=headers, message_id=str(number))
            publisher.basic_publish("", "jobs", b"body", properties, mandatory=True)
            method, received, body = next(deliveries)
            expect((body, received), (b"body", properties))
            consumer.basic_ack(method.delivery_tag)


def with_program(brokers: list[Broker], command: list[str]) -> None:
    """The program gets two addresses, and prints a line when the leader is to be killed."""
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "pause"}
    leader, one, other = declare(brokers, "jobs", arguments)
    with running(
        [*command, str(one.port("amqp")), str(other.port("amqp"))], subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        expect(process.stdout.readline(), b"kill\n")
        leader.kill()
        expect(process.wait(2 * TIMEOUT_SECONDS), 0)


def with_celery(brokers: list[Broker], queue_type: str) -> None:
    """With quorum queues, Celery delays tasks through a chain of 28 queues with dead letters."""
    arguments = {"x-queue-type": "quorum"} if queue_type == "quorum" else {}
    leader, one, other = declare(brokers, "celery", arguments)
    os.environ.update(AMQP_URL=one.url, QUEUE_TYPE=queue_type)
    options = ["--pool=threads", "--concurrency=1", "--without-mingle", "-l", "warning"]
    celery = [
        sys.executable,
        "-m",
        "celery",
        "-q",
        "--workdir",
        str(Path(__file__).parent),
    ]
    with running([*celery, "-A", "tasks", "-b", other.url, "worker", *options]):
        sys.modules.pop("tasks", None)
        tasks = importlib.import_module("tasks")
        expect(tasks.add.delay(1, 2).get(TIMEOUT_SECONDS), 3)
        until("a ping", lambda: bool(tasks.app.control.ping(timeout=1, limit=1)))
        # The worker holds these, which must not keep it from taking others.
        for _ in range(3):
            tasks.add.apply_async((0, 0), countdown=3600, ignore_result=True)
        retried = tasks.third_try.delay(1)
        sums = [tasks.add.delay(number, 1) for number in range(10)]
        leader.kill()
        sums += [tasks.add.delay(number, 1) for number in range(10, 20)]
        expect([result.get(TIMEOUT_SECONDS) for result in sums], list(range(1, 21)))
        expect(retried.get(TIMEOUT_SECONDS), 2)
        tasks.app.close()


def main(binary: str, built: str, *names: str) -> None:
    classes = f"{built}/java/classes:{built}/java/dependency/*"
    scenarios = {
        "pika": with_pika,
        "amqplib": lambda brokers: with_program(
            brokers, ["node", f"{built}/amqplib.js"]
        ),
        "celery": lambda brokers: with_celery(brokers, "classic"),
        "celery-quorum": lambda brokers: with_celery(brokers, "quorum"),
        "spring": lambda brokers: with_program(
            brokers,
            [
                "java",
                "-XX:TieredStopAtLevel=1",
                "-cp",
                classes,
                "tidelog.interop.Spring",
            ],
        ),
    }
    for name in names:
        with (
            check(f"{name} over AMQP, the queue's leader killed"),
            cluster(binary) as brokers,
        ):
            scenarios[name](brokers)
    sys.exit(bool(failures))


if __name__ == "__main__":
    main(*sys.argv[1:])

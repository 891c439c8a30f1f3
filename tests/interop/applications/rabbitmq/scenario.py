"""Moves from a real RabbitMQ with the guide's commands, and then manages the cluster with rabbitmqadmin."""

import contextlib
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import harness
import pika
from differential.framework.servers import Servers
from differential.rabbitmq.server import Ports, start_rabbitmq
from harness import Broker, check, expect, until

GUIDE = (harness.REPOSITORY / "docs/guides/amqp.md").read_text()
ACCESS = (harness.REPOSITORY / "docs/reference/amqp-access.md").read_text()
RABBITMQADMIN = next(harness.INSTALLED.glob("conda/lib/**/cli/rabbitmqadmin"))
SETTINGS = (
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:admin",
    "first.user=admin:secret",
)
WAITING, LATER = 300, 1200


def rabbitmqadmin(port: int, login: str, command: str) -> str:
    user, password = login.split(":")
    options = ["-H", "127.0.0.1", "-P", port, "-u", user, "-p", password]
    options += ["-f", "raw_json"]
    return harness.output(
        sys.executable, RABBITMQADMIN, *options, *shlex.split(command)
    )


def succeeds(port: int, login: str, command: str) -> bool:
    with contextlib.suppress(subprocess.CalledProcessError):
        rabbitmqadmin(port, login, command)
        return True
    return False


def listed(broker: Broker, what: str, login: str = "admin:secret") -> Any:
    return json.loads(
        rabbitmqadmin(broker.port("amqp-management"), login, f"list {what}")
    )


def commands(heading: str, page: str = GUIDE) -> str:
    """The first block of shell commands below a heading of the page."""
    return re.findall(rf"# {heading}\n.*?```sh\n(.*?)```", page, re.DOTALL)[0]


def connect(port: int, login: str, vhost: str = "%2F") -> pika.BlockingConnection:
    url = f"amqp://{login}@127.0.0.1:{port}/{vhost}"
    return pika.BlockingConnection(pika.URLParameters(url))


def refusal(port: int, login: str, vhost: str, queue: str) -> int | None:
    """The reply code with which the declaration of a queue fails."""
    with connect(port, login, vhost) as connection:
        try:
            connection.channel().queue_declare(queue, auto_delete=True)
        except pika.exceptions.ChannelClosedByBroker as error:
            return error.reply_code
    return None


def properties(number: int) -> pika.BasicProperties:
    return pika.BasicProperties(
        delivery_mode=2, message_id=f"m{number}", type="order", headers={"n": number}
    )


def publish(old: Ports, numbers: range) -> None:
    with connect(old.amqp[0], "app:pencil") as connection:
        channel = connection.channel()
        for number in numbers:
            channel.basic_publish("sales", "eu", str(number), properties(number))


def prepare(old: Ports) -> None:
    """Sets RabbitMQ up as a team might have it."""
    for command in (
        "declare vhost name=bank",
        "declare user name=app password=pencil tags=",
        "declare user name=watcher password=eraser tags=monitoring",
        "declare permission vhost=/ user=app configure=.* write=.* read=.*",
        "declare exchange name=sales type=topic",
        """declare queue name=orders arguments='{"x-queue-type": "quorum"}'""",
        """declare queue name=history arguments='{"x-queue-type": "stream"}'""",
        "declare queue -V bank name=loans",
        "declare queue name=signed",
        """publish routing_key=signed payload=hello properties='{"user_id": "guest"}'""",
        "declare binding source=sales destination=orders routing_key=#",
        """declare policy name=week pattern=^history apply-to=streams definition='{"max-age": "7D"}'""",
        """declare operator_policy name=cap pattern=^orders apply-to=queues definition='{"max-length": 99999}'""",
    ):
        rabbitmqadmin(old.management, "guest:guest", command)
    command = ["rabbitmqctl", "update_vhost_metadata", "bank"]
    command += ["--default-queue-type", "quorum"]
    subprocess.run(
        command, env=os.environ | old.environment, stdout=sys.stderr, check=True
    )
    publish(old, range(WAITING))


def migrate(old: Ports, brokers: list[Broker], directory: Path) -> list[Broker]:
    """Returns the brokers that are still running."""
    (directory / "tidelog").symlink_to(harness.BINARY)
    management = brokers[0].endpoints["amqp-management"]
    variables = old.environment | {
        "PATH": f"{directory}:{old.environment['PATH']}",
        "MANAGEMENT_URL": f"http://admin:secret@{management}",
        "VHOST": "/",
        "QUEUE": "orders",
    }
    for number, broker in enumerate(brokers, 1):
        variables[f"BROKER_{number}"] = (
            f"amqp://app:pencil@{broker.endpoints['amqp']}/%2F"
        )

    def shell(script: str) -> str:
        command, environment = ["bash", "-euc", script], os.environ | variables
        return subprocess.check_output(
            command, env=environment, cwd=directory, text=True
        )

    def queue(name: str) -> Any:
        return next(it for it in listed(brokers[-1], "queues") if it["name"] == name)

    with check("the guide imports RabbitMQ's definitions"):
        # The file has the user `guest`, whom the import skips.
        options = "--with-access --allow-partial"
        script = commands("1. Import the definitions")
        report = shell(script.replace("--with-access", options))
        print(report, file=sys.stderr)
        expect(queue("history")["policy"], "week")
        expect(queue("orders")["operator_policy"], "cap")
        types = {
            it["name"]: it["default_queue_type"] for it in listed(brokers[1], "vhosts")
        }
        expect(types, {"/": "classic", "bank": "quorum"})

    with check("users have the access that they had"):
        port = brokers[1].port("amqp")
        expect(refusal(port, "app:pencil", "%2F", "celery@worker.pidbox"), None)
        expect(refusal(port, "app:pencil", "bank", "fraud"), 403)
        expect(refusal(port, "watcher:eraser", "%2F", "mine"), 403)
        seen = {it["name"] for it in listed(brokers[1], "queues", "watcher:eraser")}
        expect(seen >= {"orders", "loans"}, True)
        for login in "guest:guest", "app:wrong":
            expect(
                succeeds(brokers[1].port("amqp-management"), login, "list queues"),
                False,
            )

    with check("the guide's option moves messages that have another user's id"):
        option = re.findall(r'`("dest-publish-properties.*?)`', GUIDE)[0]
        option = option.replace("billing", "app") + ","
        shovel = commands("3. Move the waiting messages")
        shell("QUEUE=signed\n" + shovel.replace('"ack-mode"', option + '"ack-mode"'))
        until("the signed message", lambda: queue("signed").get("messages") == 1)

    with check("the guide's shovel moves every message while a broker dies"):
        shell(commands("3. Move the waiting messages"))
        until(
            "the waiting messages", lambda: queue("orders").get("messages") == WAITING
        )
        leader = int(queue("orders")["node"].split("@")[1])
        brokers = sorted(brokers, key=lambda broker: broker.id != leader)
        publish(old, range(WAITING, WAITING + LATER // 2))
        brokers.pop(0).kill()
        publish(old, range(WAITING + LATER // 2, WAITING + LATER))
        first: dict[int, None] = {}
        with connect(brokers[0].port("amqp"), "app:pencil") as connection:
            messages = connection.channel().consume(
                "orders", auto_ack=True, inactivity_timeout=harness.TIMEOUT_SECONDS
            )
            while len(first) < WAITING + LATER:
                _, received, body = next(messages)
                sent = properties(int(body))
                expect(
                    (received.message_id, received.type), (sent.message_id, sent.type)
                )
                expect(received.headers["n"], int(body))
                first.setdefault(int(body))
        expect(list(first), list(range(WAITING + LATER)))
        count, clear = commands("4. Remove the shovel").splitlines()
        until(
            "an empty queue",
            lambda: re.search(r"^orders\s+0$", shell(count), re.MULTILINE),
        )
        shell(clear)
    return brokers


def manage(brokers: list[Broker], directory: Path) -> None:
    one, other = brokers[0], brokers[-1]
    port = one.port("amqp-management")

    def run(command: str, login: str = "admin:secret") -> str:
        return rabbitmqadmin(port, login, command)

    with check("rabbitmqadmin declares a user and its permission as the manual does"):
        for line in commands("Users and permissions", ACCESS).splitlines():
            run(line.removeprefix("rabbitmqadmin "))
        permission = {"configure": "^billing", "write": ".*", "read": "^billing"}
        permission |= {"user": "billing", "vhost": "/"}
        expect(permission in listed(other, "permissions"), True)
        expect(refusal(other.port("amqp"), "billing:secret", "%2F", "billing.eu"), None)
        expect(refusal(other.port("amqp"), "billing:secret", "%2F", "mail"), 403)
        escalation = "declare user name=billing password=secret tags=administrator"
        expect(succeeds(port, "billing:secret", escalation), False)

    with check("rabbitmqadmin declares, publishes and gets"):
        run("declare queue -V bank name=audit")
        run(
            """declare operator_policy -V bank name=one pattern=^audit definition='{"max-length": 1}'"""
        )
        for body in "old", "new":
            run(f"publish -V bank routing_key=audit payload={body}")
        got = json.loads(
            run("get -V bank queue=audit count=5 ackmode=ack_requeue_false")
        )
        expect([message["payload"] for message in got], ["new"])
        types = {it["name"]: it["type"] for it in listed(other, "queues")}
        expect((types["audit"], types["loans"]), ("quorum", "classic"))

    with check("rabbitmqadmin exports, imports and deletes"):
        run(f"export {directory}/tidelog.json")
        run("delete operator_policy -V bank name=one")
        run("delete permission vhost=/ user=billing")
        expect(refusal(other.port("amqp"), "billing:secret", "%2F", "billing.us"), 403)
        run("delete user name=billing")
        expect("billing" in [it["name"] for it in listed(other, "users")], False)
        run(f"import {directory}/tidelog.json")
        expect(
            {it["name"] for it in listed(other, "operator_policies")}, {"cap", "one"}
        )


with contextlib.ExitStack() as stack:
    scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    servers = Servers(Path(harness.BINARY), 3, harness.INSTALLED, scratch, stack)
    rabbitmq = start_rabbitmq(servers, harness.INSTALLED / "conda")
    prepare(rabbitmq)
    cluster = stack.enter_context(harness.cluster("amqp", *SETTINGS))
    first_port = cluster[0].port("amqp-management")
    until("first.user", lambda: succeeds(first_port, "admin:secret", "list vhosts"))
    manage(migrate(rabbitmq, cluster, scratch), scratch)

"""Runs a script as an administrator, and as the users whom it creates."""

import base64
import contextlib
import hashlib
import http.client
import json
from collections.abc import Generator, Iterator
from typing import Any

from pika import spec

from ...framework.observation import Observation
from ...framework.script import Script, Step
from ...framework.servers import HOST, wait_until
from ...framework.trial import Trial
from ..connection import TIMEOUT_SECONDS, Closed, Connection
from ..server import Ports

ADMINISTRATOR = "guest:guest"
SETTINGS = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:guest",
    "first.user": ADMINISTRATOR,
    "connection.failed.authentication.delay.ms": 0,
}
# RabbitMQ refuses a user without a permission when it opens the virtual host, and Tidelog when it does anything there.
REFUSALS = ("channel error 403", "connection error 530")


def is_own(script: Script) -> bool:
    return any(step["op"].startswith("admin_") for step in script)


def drive(
    ports: Ports, script: Script, trial: Trial
) -> Generator[Observation, None, None]:
    with contextlib.closing(Session(ports, trial.namespace)) as session:
        for step in script:
            session.apply(step)
            yield trial.settle(session.observe)


def wait_for_administrator(ports: Ports) -> None:
    wait_until("first.user", lambda: _request(ports, "GET whoami")[0] == 200)


def _request(
    ports: Ports, line: str, body: object = None, login: str = ADMINISTRATOR
) -> tuple[int, Any]:
    method, path = line.split(" ")
    headers = {
        "Authorization": "Basic " + base64.b64encode(login.encode()).decode(),
        "Content-Type": "application/json",
    }
    api = http.client.HTTPConnection(HOST, ports.management, TIMEOUT_SECONDS)
    with contextlib.closing(api):
        encoded = None if body is None else json.dumps(body)
        api.request(method, f"/api/{path}", encoded, headers)
        response = api.getresponse()
        text = response.read()
        return response.status, json.loads(text) if response.status == 200 else None


class Session:
    """One trial. The operation `admin_NAME` of a script is the method `_do_NAME`."""

    def __init__(self, ports: Ports, vhost: str) -> None:
        self._ports = ports
        self._vhost = vhost
        self._users: set[str] = set()
        self._passwords: dict[str, str] = {}
        self._queues: set[str] = set()
        self._response: object = None
        self._status(f"PUT vhosts/{vhost}", {})

    def apply(self, step: Step) -> None:
        try:
            self._response = getattr(self, step["op"].replace("admin", "_do", 1))(step)
        except Closed as error:
            is_refusal = str(error) in REFUSALS and step["op"] != "admin_open"
            self._response = "refused" if is_refusal else str(error)

    def observe(self) -> Observation:
        facts = {"response": self._response}
        for user in sorted(self._users):
            name = self._name(user)
            facts[f"user {user}"] = self._fields(f"users/{name}", "tags")
            path = f"permissions/{self._vhost}/{name}"
            facts[f"permission {user}"] = self._fields(
                path, "configure", "write", "read"
            )
        for queue in sorted(self._queues):
            path = f"queues/{self._vhost}/{queue}"
            facts[f"queue {queue}"] = self._fields(
                path, "type", "policy", "operator_policy"
            )
        return Observation(facts)

    def close(self) -> None:
        self._status(f"DELETE vhosts/{self._vhost}")
        users = [self._name(user) for user in self._users]
        self._status("POST users/bulk-delete", {"users": users})

    def _do_put_user(self, step: Step) -> object:
        user, body = step["user"], {"tags": step["tags"]}
        self._users.add(user)
        if algorithm := step.get("hash"):
            salted = hashlib.new(str(algorithm), b"salt" + step["password"].encode())
            body["password_hash"] = base64.b64encode(b"salt" + salted.digest()).decode()
            body["hashing_algorithm"] = f"rabbit_password_hashing_{algorithm}"
        elif step["password"]:
            body["password"] = step["password"]
        else:
            body["password_hash"] = ""
        self._passwords[user] = step["password"]
        return self._status(f"PUT users/{self._name(user)}", body)

    def _do_delete_user(self, step: Step) -> object:
        return self._status(f"DELETE users/{self._name(step['user'])}")

    def _do_put_permission(self, step: Step) -> object:
        body = {right: step[right] for right in ("configure", "write", "read")}
        path = f"permissions/{self._vhost}/{self._name(step['user'])}"
        login = self._login(step["by"]) if "by" in step else ADMINISTRATOR
        return _request(self._ports, f"PUT {path}", body, login)[0]

    def _do_delete_permission(self, step: Step) -> object:
        path = f"permissions/{self._vhost}/{self._name(step['user'])}"
        return self._status(f"DELETE {path}")

    def _do_log_in(self, step: Step) -> object:
        login = f"{self._name(step['user'])}:{step['password']}"
        try:
            Connection(self._ports.amqp[-1], login, self._vhost).close()
        except Closed as error:
            return str(error) != "connection error 403"
        return True

    def _do_open(self, step: Step) -> object:
        with self._channel(step):
            return "opened"

    def _do_default_type(self, step: Step) -> object:
        path = f"vhosts/{self._vhost}"
        status = self._status(f"PUT {path}", {"default_queue_type": step["type"]})
        return status, self._fields(path, "default_queue_type")

    def _do_policy(self, step: Step) -> object:
        """Without a definition, the step deletes the policy."""
        path = f"{step['kind']}/{self._vhost}/p{step['priority']}"
        if not step.get("definition"):
            return self._status(f"DELETE {path}")
        fields = ("pattern", "priority", "apply-to", "definition")
        status = self._status(f"PUT {path}", {name: step[name] for name in fields})
        return status, self._fields(path, *fields)

    def _do_declare(self, step: Step) -> object:
        self._queues.add(step["queue"])
        declare = spec.Queue.Declare(
            queue=step["queue"],
            durable=True,
            auto_delete=step.get("auto_delete", False),
            arguments=step.get("arguments", {}),
        )
        return self._call(step, declare)

    def _do_delete(self, step: Step) -> object:
        if not self._exists(step["queue"]):
            return None
        return self._call(step, spec.Queue.Delete(queue=step["queue"]))

    def _do_bind(self, step: Step) -> object:
        bind = spec.Queue.Bind(0, step["queue"], "amq.direct", step["queue"])
        return self._call(step, bind)

    def _do_publish(self, step: Step) -> object:
        with self._channel(step) as channel:
            return _publish(channel, step["exchange"], step["queue"])

    def _do_purge(self, step: Step) -> object:
        return self._call(step, spec.Queue.Purge(queue=step["queue"]))

    def _do_fill(self, step: Step) -> object:
        """Shows the length limit of a queue: how many of five messages it keeps."""
        queue = step["queue"]
        if self._fields(f"queues/{self._vhost}/{queue}", "type") in (404, ["stream"]):
            return None
        with self._channel(step) as channel:
            channel.call(spec.Queue.Purge(queue=queue))
            for number in range(5):
                _publish(channel, "", queue, str(number))
            return _drain(channel, queue)

    def _do_hash(self, step: Step) -> object:
        """Whether equal values stay together whatever their routing keys are, and whether different ones are spread."""
        name, queues = step["name"], [f"{step['name']}-{n}" for n in range(3)]
        with self._channel(step) as channel:
            arguments = step["arguments"]
            declare = spec.Exchange.Declare(
                exchange=name, type="x-consistent-hash", arguments=arguments
            )
            channel.call(declare)
            for queue in queues:
                classic = {"x-queue-type": "classic"}
                channel.call(
                    spec.Queue.Declare(0, queue, False, True, arguments=classic)
                )
                channel.call(spec.Queue.Bind(0, queue, name, "1"))
            for number in range(48):
                value = number % 24
                properties = spec.BasicProperties(
                    headers={"h": value if value % 2 else str(value)} if value else {},
                    message_id=f"m{value}",
                    correlation_id=f"c{value}",
                    timestamp=1_700_000_000 + value,
                )
                _publish(channel, name, f"k{number}", str(value), properties)
            values = [set(_drain(channel, queue)) for queue in queues]
        return {
            "together": sum(map(len, values)) == 24,
            "spread": sum(map(bool, values)) > 1,
        }

    def _do_filter(self, step: Step) -> object:
        """The messages that a stream's consumer gets. Each is confirmed alone, because RabbitMQ filters whole chunks."""
        name, stream = step["name"], {"x-queue-type": "stream"}
        with self._channel(step) as channel:
            channel.call(spec.Queue.Declare(0, name, False, True, arguments=stream))
            for number, value in enumerate([*step["values"], "last"]):
                headers = {"x-stream-filter-value": value} if value else {}
                properties = spec.BasicProperties(headers=headers)
                _publish(channel, "", name, value or str(number), properties)
            channel.call(spec.Basic.Qos(prefetch_count=1))
            arguments = {
                "x-stream-offset": "first",
                "x-stream-filter": [*step["wanted"], "last"]
                if step["wanted"]
                else "last",
                "x-stream-match-unfiltered": step["unfiltered"],
            }
            channel.call(spec.Basic.Consume(queue=name, arguments=arguments))
            bodies: list[str] = []
            while "last" not in bodies:
                while not channel.events:
                    channel.read()
                delivery = channel.events.pop(0)
                bodies.append(delivery.body.decode())
                channel.send(spec.Basic.Ack(delivery.method.delivery_tag))
            return bodies

    @contextlib.contextmanager
    def _channel(self, step: Step) -> Iterator[Connection]:
        login = self._login(step["by"]) if "by" in step else ADMINISTRATOR
        connection = Connection(self._ports.amqp[-1], login, self._vhost)
        try:
            connection.open_channel()
            connection.call(spec.Confirm.Select())
            yield connection
        finally:
            if connection.is_open:
                connection.close()

    def _call(self, step: Step, method: Any) -> object:
        with self._channel(step) as channel:
            return channel.call(method).method.NAME

    def _exists(self, queue: str) -> bool:
        return self._fields(f"queues/{self._vhost}/{queue}") != 404

    def _name(self, user: str) -> str:
        return f"{self._vhost}-{user}"

    def _login(self, user: str) -> str:
        return f"{self._name(user)}:{self._passwords.get(user) or 'none'}"

    def _status(self, line: str, body: object = None) -> int:
        return _request(self._ports, line, body)[0]

    def _fields(self, path: str, *names: str) -> object:
        status, body = _request(self._ports, f"GET {path}")
        return [body.get(name) or None for name in names] if body else status


def _publish(
    channel: Connection, exchange: str, key: str, body: str = "", properties: Any = None
) -> str:
    method = spec.Basic.Publish(0, exchange, key)
    channel.publish(
        method, properties or spec.BasicProperties(), [body.encode() or b"."]
    )
    while not channel.events:
        channel.read()
    return str(channel.events.pop().method.NAME)


def _drain(channel: Connection, queue: str) -> list[str]:
    bodies = []
    get = spec.Basic.Get(queue=queue, no_ack=True)
    while isinstance((got := channel.call(get)).method, spec.Basic.GetOk):
        bodies.append(got.body.decode())
    return bodies

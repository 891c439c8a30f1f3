"""One user's clients. An operation that the broker refuses raises Refused."""

import base64
import contextlib
import hmac
import json
import queue
import re
import threading
import time
from collections.abc import Iterator
from functools import cached_property
from typing import Any
from urllib.parse import quote, quote_plus

import botocore.config
import botocore.exceptions
import botocore.session
import confluent_kafka
import paho.mqtt.client as mqtt
import pika
import redis
import stomp
import urllib3
from azure.servicebus import ServiceBusMessage
from azure.servicebus._pyamqp.error import AMQPException
from azure.servicebus.exceptions import ServiceBusError

from ..framework.servers import HOST
from ..service_bus import sdk
from .cluster import PASSWORD, Cluster

SECONDS = 60
# A session takes a second to load its models, and is not safe for threads.
AWS, AWS_LOCK = botocore.session.Session(), threading.Lock()
PROJECT = "projects/tidelog"
ARN = "arn:aws:{}:us-east-1:000000000000:{}"
DENIAL = re.compile(
    "access.*refused|unauthorized|not.authori|denied|permissions|AUTHORIZATION",
    re.IGNORECASE,
)


class Refused(Exception):
    @property
    def is_denial(self) -> bool:
        return bool(DENIAL.search(str(self)))


class Stomp:
    """A connection that collects its messages and its error."""

    def __init__(self, port: int, key: tuple[str, str]) -> None:
        self.bodies: list[str] = []
        self.error: str | None = None
        self._replies: queue.Queue[str | None] = queue.Queue()
        self._connection = stomp.Connection12(
            [(HOST, port)], vhost="/", try_loopback_connect=False
        )
        self._connection.set_listener("", self)
        self._connection.connect(*key)
        self._await_reply()

    def on_connected(self, _: Any) -> None:
        self._replies.put(None)

    on_receipt = on_connected

    def on_message(self, frame: Any) -> None:
        self.bodies.append(frame.body)

    def on_error(self, frame: Any) -> None:
        self.error = f"{frame.headers.get('message')} {frame.body}"
        self._replies.put(self.error)

    def has_ended(self) -> bool:
        return bool(self.error) or not self._connection.is_connected()

    def _await_reply(self) -> None:
        if error := self._replies.get(timeout=SECONDS):
            raise Refused(error)

    def request(self, command: str, headers: dict[str, str], body: str = "") -> "Stomp":
        self._connection.send_frame(command, {**headers, "receipt": "r"}, body)
        self._await_reply()
        return self

    def close(self) -> None:
        with contextlib.suppress(
            Refused, OSError, stomp.exception.NotConnectedException
        ):
            if not self.error:
                self.request("DISCONNECT", {})


class User:
    def __init__(self, cluster: Cluster, name: str, broker: int) -> None:
        self.name, self.ports = name, cluster.listeners[broker + 1]
        self.use(cluster.keys[name])

    def use(self, key: tuple[str, str]) -> None:
        """Makes all further requests on new connections with this key."""
        self.key = key
        for cached in ("_token", "_redis"):
            vars(self).pop(cached, None)
        self._http = urllib3.PoolManager(timeout=SECONDS)
        self._amqp: Any = None
        self._channel: Any = None
        self._aws: dict[str, Any] = {}

    def amqp(self, method: str, *arguments: Any, **options: Any) -> Any:
        if not (self._amqp and self._amqp.is_open):
            login = pika.PlainCredentials(*self.key)
            self._amqp = pika.BlockingConnection(
                pika.ConnectionParameters(
                    HOST,
                    self.ports["amqp"],
                    "/",
                    login,
                    heartbeat=0,
                    stack_timeout=SECONDS,
                )
            )
        if not (self._channel and self._channel.is_open):
            self._channel = self._amqp.channel()
            self._channel.confirm_delivery()
        errors = pika.exceptions
        try:
            return getattr(self._channel, method)(*arguments, **options)
        except (errors.AMQPChannelError, errors.ConnectionClosedByBroker) as error:
            raise Refused(repr(error)) from None

    def declare(self, name: str, **arguments: Any) -> None:
        named = {
            f"x-{key.replace('_', '-')}": it
            for key, it in arguments.items()
            if it is not None
        }
        self.amqp("queue_declare", name, durable=True, arguments=named)

    def publish(self, exchange: str, key: str, body: str, **headers: Any) -> None:
        self.amqp(
            "basic_publish",
            exchange,
            key,
            body,
            pika.BasicProperties(headers=headers),
            mandatory=not exchange,
        )

    def get(self, name: str, rejects: bool = False) -> list[str]:
        method, _, body = self.amqp("basic_get", name, auto_ack=not rejects)
        if method and rejects:
            self.amqp("basic_reject", method.delivery_tag, requeue=False)
        return [body.decode()] if method else []

    def stomp(self) -> Stomp:
        return Stomp(self.ports["stomp"], self.key)

    def subscribe(self, destination: str, **headers: str) -> Stomp:
        return self.stomp().request(
            "SUBSCRIBE", {"id": "1", "destination": destination, **headers}
        )

    def _request(
        self,
        listener: str,
        method: str,
        path: str,
        body: str | None,
        headers: dict[str, str],
    ) -> str:
        response = self._http.request(
            method,
            f"http://{HOST}:{self.ports[listener]}/{path}",
            body=body,
            headers=headers,
        )
        text: str = response.data.decode()
        if response.status >= 400:
            raise Refused(f"{response.status} {text}")
        return text

    def _json(
        self, listener: str, method: str, path: str, body: Any, authorization: str
    ) -> Any:
        headers = {"authorization": authorization, "content-type": "application/json"}
        return json.loads(
            self._request(
                listener,
                method,
                path,
                None if body is None else json.dumps(body),
                headers,
            )
            or "null"
        )

    def manage(self, method: str, path: str, body: Any = None) -> Any:
        login = base64.b64encode(":".join(self.key).encode()).decode()
        return self._json(
            "amqp.management", method, f"api/{path}", body, f"Basic {login}"
        )

    def pubsub(self, method: str, path: str, body: Any = None) -> Any:
        return self._json(
            "pubsub",
            method,
            f"v1/{PROJECT}/{path}",
            body,
            f"Bearer {self.bearer()}",
        )

    def bearer(self) -> str:
        return ":".join(self.key)

    @cached_property
    def _token(self) -> str:
        resource, expiry = quote_plus(f"sb://{HOST}/"), int(time.time()) + 86400
        signature = hmac.digest(
            self.key[1].encode(), f"{resource}\n{expiry}".encode(), "sha256"
        )
        return f"SharedAccessSignature sr={resource}&sig={quote_plus(base64.b64encode(signature))}&se={expiry}&skn={self.key[0]}"

    def entity(
        self, method: str, path: str, body: str | None = None, **headers: str
    ) -> str:
        """Calls Service Bus's administration API, for which the SDK would need TLS."""
        return self._request(
            "amqp",
            method,
            f"{quote(path, '/$')}?api-version=2021-05",
            body,
            {"authorization": self._token, **headers},
        )

    def create_entity(self, kind: str, path: str, **properties: str) -> None:
        content = "".join(f"<{name}>{it}</{name}>" for name, it in properties.items())
        self.entity(
            "PUT",
            path,
            f"<entry><content><{kind}Description>{content}</{kind}Description></content></entry>",
        )

    def update_entity(self, path: str) -> None:
        """Changes only the user metadata."""
        entry = re.sub("<UserMetadata>.*</UserMetadata>", "", self.entity("GET", path))
        entry = entry.replace(
            "</Status>", f"</Status><UserMetadata>{self.name}</UserMetadata>"
        )
        self.entity("PUT", path, entry, **{"if-match": "*"})

    @contextlib.contextmanager
    def _service_bus(self) -> Iterator[Any]:
        try:
            with sdk.connect(f"{HOST}:{self.ports['amqp']}", self._token) as client:
                yield client
        except (ServiceBusError, AMQPException) as error:
            raise Refused(str(error)) from None

    def send(self, path: str, body: str) -> None:
        with self._service_bus() as client:
            client.get_queue_sender(path).send_messages(
                ServiceBusMessage(body), timeout=SECONDS
            )

    def receive(self, path: str, rejects: bool = False) -> list[str]:
        with self._service_bus() as client:
            receiver = sdk.without_prefetch(client.get_queue_receiver(path))
            messages = sdk.receive_ready(receiver, 1)
            for message in messages:
                (
                    receiver.dead_letter_message
                    if rejects
                    else receiver.complete_message
                )(message)
            return [str(message) for message in messages]

    def aws(self, service: str, action: str, **parameters: Any) -> Any:
        with AWS_LOCK:
            if service not in self._aws:
                self._aws[service] = AWS.create_client(
                    service,
                    "us-east-1",
                    endpoint_url=f"http://{HOST}:{self.ports['sqs']}",
                    aws_access_key_id=self.key[0],
                    aws_secret_access_key=self.key[1],
                    config=botocore.config.Config(
                        retries={"total_max_attempts": 1},
                        proxies={},
                        defaults_mode="legacy",
                    ),
                )
        try:
            return getattr(self._aws[service], action)(**parameters)
        except botocore.exceptions.ClientError as error:
            raise Refused(str(error)) from None
        finally:
            # The client does not retry, so it must not reuse a connection that the broker may be closing as idle.
            self._aws[service].close()

    def sqs(self, action: str, name: str, **parameters: Any) -> Any:
        return self.aws(
            "sqs",
            action,
            QueueUrl=f"http://{HOST}:{self.ports['sqs']}/000000000000/{name}",
            **parameters,
        )

    @cached_property
    def _redis(self) -> Any:
        return redis.Redis(
            HOST,
            self.ports["redis"],
            username=self.key[0],
            password=self.key[1],
            socket_timeout=SECONDS,
            protocol=2,
        )

    def redis(self, *command: Any) -> Any:
        try:
            return self._redis.execute_command(*command)
        except redis.ResponseError as error:
            raise Refused(f"{type(error).__name__} {error}") from None

    def mqtt_publish(self, topic: str, body: str, has_will: bool = False) -> None:
        client, codes = (
            mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, protocol=mqtt.MQTTv5),
            [],
        )
        client.on_connect = lambda *event: (
            codes.append(event[3])
            if event[3].is_failure
            else client.publish(topic, body, qos=1)
        )
        if has_will:
            client.will_set(topic, "gone")
        client.on_publish = client.on_disconnect = lambda *event: codes.append(event[3])
        client.username_pw_set(*self.key)
        client.connect(HOST, self.ports["mqtt"])
        while not codes:
            if (failure := client.loop()) and not codes:
                raise ConnectionError(mqtt.error_string(failure))
        client.disconnect()
        if codes[0].is_failure:
            raise Refused(str(codes[0]))

    def kafka_login(self) -> dict[str, Any]:
        return {
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": self.name,
            "sasl.password": PASSWORD,
        }

    def produce(self, topic: str, body: str, key: str | None = None) -> None:
        errors = []

        def give_up(error: Any) -> None:
            # The producer would try to authenticate until the record expires.
            if error.code() == confluent_kafka.KafkaError._AUTHENTICATION:
                errors.append(error)
                producer.purge()

        producer = confluent_kafka.Producer(
            {
                "bootstrap.servers": f"{HOST}:{self.ports['kafka']}",
                "security.protocol": "SASL_PLAINTEXT",
                "topic.metadata.propagation.max.ms": 0,
                "enable.metrics.push": False,
                "log_level": 0,
                "error_cb": give_up,
                **self.kafka_login(),
            }
        )
        producer.produce(
            topic, body, key, on_delivery=lambda error, _: errors.append(error)
        )
        producer.flush(SECONDS)
        producer.purge()
        producer.close()
        if errors[0]:
            raise Refused(str(errors[0]))

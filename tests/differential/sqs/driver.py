"""Runs a script with botocore, and gives the responses to the model."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from botocore.exceptions import ClientError

from ..framework.trial import Trial
from ..models.clock import SECOND_MS, Clock
from ..models.driver import ModelDriver
from .model import CHANGE_SECONDS, Delivery, Queue, Receipt, Sqs

COUNTS = [
    "ApproximateNumberOfMessages",
    "ApproximateNumberOfMessagesNotVisible",
    "ApproximateNumberOfMessagesDelayed",
]


@dataclass(frozen=True)
class Attempt:
    """A receive from a FIFO queue, which the client can repeat."""

    options: Mapping[str, Any]
    receipts: Sequence[Receipt]


class SqsDriver(ModelDriver[Sqs]):
    """A step names a receipt by its `age`: 0 is the queue's latest one, 1 the one before, and so on."""

    def __init__(self, client: Any, clock: Clock, trial: Trial) -> None:
        super().__init__(Sqs(clock.now_ms), clock, trial)
        self.client = client
        self.urls: dict[str, str] = {}
        self.attempts: dict[str, Attempt] = {}
        self.attempt_count = 0

    def create(self, queue: str, attributes: Mapping[str, Any]) -> None:
        new = Queue(queue, {})
        if not self._has_target(new, attributes):
            return
        encoded = self._encode(new, attributes)
        self.urls[queue] = self.client.create_queue(
            QueueName=f"{self.trial.namespace}-{queue}",
            Attributes=encoded | ({"FifoQueue": "true"} if new.is_fifo else {}),
        )["QueueUrl"]
        self.model.create(queue, attributes)

    def set_attributes(self, queue: str, attributes: Mapping[str, Any]) -> None:
        """Also moves the clock beyond the time that the change may take."""
        state = self.model.queues.get(queue)
        if state and attributes and self._has_target(state, attributes):
            if "maxReceiveCount" in attributes:
                # A request ends the timeouts that the clock has passed, so that the new limit does not apply to them.
                self._attributes(queue, COUNTS)
            self.client.set_queue_attributes(
                QueueUrl=self.urls[queue], Attributes=self._encode(state, attributes)
            )
            self.advance(self.model.set_attributes(state, attributes))

    def _has_target(self, queue: Queue, attributes: Mapping[str, Any]) -> bool:
        has_policy = attributes.get("maxReceiveCount")
        return not has_policy or queue.dead_letter_name in self.urls

    def _encode(self, queue: Queue, attributes: Mapping[str, Any]) -> dict[str, str]:
        encoded = {
            name: value if isinstance(value, str) else json.dumps(value)
            for name, value in attributes.items()
        }
        if (limit := encoded.pop("maxReceiveCount", None)) == "0":
            encoded["RedrivePolicy"] = ""
        elif limit:
            [target] = self._attributes(queue.dead_letter_name, ["QueueArn"])
            policy = {"deadLetterTargetArn": target, "maxReceiveCount": limit}
            encoded["RedrivePolicy"] = json.dumps(policy)
        return encoded

    def _attributes(self, queue: str, names: Sequence[str]) -> list[str]:
        response = self.client.get_queue_attributes(
            QueueUrl=self.urls[queue], AttributeNames=names
        )
        return [response["Attributes"][name] for name in names]

    def purge(self, queue: str) -> None:
        """Also moves the clock beyond the time that the purge may take."""
        if state := self.model.queues.get(queue):
            self.client.purge_queue(QueueUrl=self.urls[queue])
            self.model.purge(state)
            self.advance(CHANGE_SECONDS)

    def send(self, queue: str, ids: Sequence[str], options: Mapping[str, Any]) -> None:
        """Sends several messages as a batch. The id is in an attribute, so that bodies can be equal."""
        if not (state := self.model.queues.get(queue)):
            return
        url = self.urls[queue]
        messages: dict[str, dict[str, Any]] = {
            id: {
                "MessageBody": id,
                "MessageAttributes": {"id": {"DataType": "String", "StringValue": id}},
                **options,
            }
            for id in ids
        }
        accepted: list[str] = []

        def request() -> None:
            if len(ids) == 1:
                self.client.send_message(QueueUrl=url, **messages[ids[0]])
                accepted.extend(ids)
            else:
                entries = [{"Id": id, **messages[id]} for id in ids]
                response = self.client.send_message_batch(QueueUrl=url, Entries=entries)
                accepted.extend(each["Id"] for each in response.get("Successful", []))

        self._succeeds("send", request)
        for id, message in messages.items():
            self.model.send(state, id, message, id in accepted)

    def receive(self, queue: str, options: Mapping[str, Any]) -> Sequence[Receipt]:
        if not (state := self.model.queues.get(queue)):
            return []
        parameters = dict(options)

        def request() -> list[Delivery]:
            if state.is_fifo:
                self.attempt_count += 1
                parameters["ReceiveRequestAttemptId"] = str(self.attempt_count)
            return self._receive(queue, parameters)

        deliveries = self.poll(request, lambda got: got or not self.model.owed(state))
        self._record(queue, deliveries)
        earlier = len(state.receipts)
        limit = options.get("MaxNumberOfMessages", 1)
        self.model.receive(state, limit, options.get("VisibilityTimeout"), deliveries)
        self.attempts[queue] = Attempt(parameters, state.receipts[earlier:])
        return state.receipts[earlier:]

    def repeat_receive(self, queue: str) -> None:
        attempt = self.attempts.get(queue)
        if not attempt or not attempt.receipts:
            return
        if self.model.can_repeat(state := self.model.queues[queue], attempt.receipts):
            deliveries = self._receive(queue, attempt.options)
            self._record(queue, deliveries)
            timeout = attempt.options.get("VisibilityTimeout")
            self.model.repeat_receive(state, attempt.receipts, timeout, deliveries)

    def _receive(self, queue: str, options: Mapping[str, Any]) -> list[Delivery]:
        response = self.client.receive_message(
            QueueUrl=self.urls[queue],
            MessageAttributeNames=["All"],
            MessageSystemAttributeNames=["All"],
            **options,
        )
        return [
            Delivery(
                message["MessageAttributes"]["id"]["StringValue"],
                message["Attributes"].get("MessageGroupId"),
                int(message["Attributes"]["ApproximateReceiveCount"]),
                message["ReceiptHandle"],
            )
            for message in response.get("Messages", [])
        ]

    def _record(self, queue: str, deliveries: Sequence[Delivery]) -> None:
        listed = ", ".join(f"{d.id} (count {d.receive_count})" for d in deliveries)
        self.responses.append(f"{queue} delivers {listed or 'nothing'}")

    def delete(self, queue: str, age: int) -> None:
        if receipt := self._receipt(queue, age):
            succeeds = self._succeeds(
                f"delete {receipt.message.id}",
                lambda: self.client.delete_message(
                    QueueUrl=self.urls[queue], ReceiptHandle=receipt.handle
                ),
            )
            self.model.delete(self.model.queues[queue], receipt, succeeds)

    def change_visibility(self, queue: str, age: int, seconds: int) -> None:
        if receipt := self._receipt(queue, age):
            self.attempts.pop(queue, None)
            succeeds = self._succeeds(
                f"change {receipt.message.id}",
                lambda: self.client.change_message_visibility(
                    QueueUrl=self.urls[queue],
                    ReceiptHandle=receipt.handle,
                    VisibilityTimeout=seconds,
                ),
            )
            state = self.model.queues[queue]
            self.model.change_visibility(state, receipt, seconds, succeeds)

    def _receipt(self, queue: str, age: int) -> Receipt | None:
        state = self.model.queues.get(queue)
        if not state or not state.receipts:
            return None
        return state.receipts[-1 - age % len(state.receipts)]

    def _succeeds(self, what: str, request: Callable[[], object]) -> bool:
        """False for a client error. AWS does not document which code each case has."""
        try:
            request()
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500:
                raise
            self.responses.append(f"{what}: {error.response['Error']['Code']}")
            return False
        self.responses.append(f"{what}: ok")
        return True

    def count(self, queue: str) -> None:
        if state := self.model.queues.get(queue):
            counts = self.poll(
                lambda: [int(count) for count in self._attributes(queue, COUNTS)],
                lambda counts: self.model.covers(state, counts),
            )
            self.model.count(state, counts)

    def await_transfers(self) -> None:
        for name, queue in self.model.queues.items():
            moved = [
                message.origin[0].name
                for message in queue.messages
                if message.origin and message.sent_ms == self.clock.now_ms
            ]
            if moved:
                # A request makes the source look at the clock before its next timer does.
                self._attributes(moved[0], COUNTS)
                self.count(name)

    def drain(self) -> None:
        queues = self.model.queues.values()
        ends_ms = [
            max(message.visible_ms or 0, queue.due_ms(message))
            for queue in queues
            for message in queue.messages
        ]
        self.advance(
            max([0, *(ms - self.clock.now_ms for ms in ends_ms)]) // SECOND_MS + 1
        )
        # Dead-letter queues are created first, and drained last.
        for name in reversed(self.model.queues):
            options = {"MaxNumberOfMessages": 10, "VisibilityTimeout": 30}
            while receipts := self.receive(name, options):
                for age in range(len(receipts)):
                    self.delete(name, age)
            self.catch_up()

    def close(self) -> None:
        for url in reversed(self.urls.values()):
            self.client.delete_queue(QueueUrl=url)

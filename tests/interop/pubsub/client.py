"""Python's client gets each message once and in order, while the leader is killed."""

import os
import queue
import signal
from concurrent.futures import ThreadPoolExecutor

from brokers import TIMEOUT_SECONDS
from google.api_core.exceptions import InvalidArgument
from google.auth.credentials import AnonymousCredentials
from google.cloud import pubsub_v1
from google.cloud.pubsub_v1.subscriber.scheduler import ThreadScheduler
from google.pubsub_v1 import PublisherClient
from report import expect

assert os.environ["PUBSUB_EMULATOR_HOST"].startswith("127.0.0.1:")
TOPIC, NAME = "projects/shop/topics/jobs", "projects/shop/subscriptions/workers"
publisher = pubsub_v1.PublisherClient(
    credentials=AnonymousCredentials(),
    publisher_options=pubsub_v1.types.PublisherOptions(enable_message_ordering=True),
)
subscriber = pubsub_v1.SubscriberClient(credentials=AnonymousCredentials())
subscriber.create_subscription(
    {
        "name": NAME,
        "topic": TOPIC,
        "enable_message_ordering": True,
        "enable_exactly_once_delivery": True,
    }
)


def rejection(call) -> InvalidArgument:
    try:
        call()
    except InvalidArgument as error:
        return error
    raise AssertionError("the call has succeeded")


error = rejection(lambda: subscriber.acknowledge(subscription=NAME, ack_ids=["x"]))
expect(
    (error.reason, dict(error.metadata)),
    ("EXACTLY_ONCE_ACKID_FAILURE", {"x": "PERMANENT_FAILURE_INVALID_ACK_ID"}),
)
# A list of so many failed ids would exceed the client's limit on trailers.
many = [f"x{number}" for number in range(1000)]
error = rejection(lambda: subscriber.acknowledge(subscription=NAME, ack_ids=many))
expect(error.metadata, None)
# The ids of one streamed response must therefore fit in that list.
backlog = {"name": f"{NAME}-backlog", "topic": f"{TOPIC}-backlog"}
publisher.create_topic(name=backlog["topic"])
subscriber.create_subscription(backlog | {"enable_exactly_once_delivery": True})
batch = [{"data": b"x", "ordering_key": "one-partition"}] * 300
PublisherClient.publish(publisher, {"topic": backlog["topic"], "messages": batch})
requests = queue.SimpleQueue()
requests.put(
    pubsub_v1.types.StreamingPullRequest(
        subscription=backlog["name"], stream_ack_deadline_seconds=60
    )
)
responses = subscriber.streaming_pull(iter(requests.get, None))
expect(len(next(responses).received_messages) <= 50, True)
requests.put(None)
responses.cancel()
large = {"topic": TOPIC, "messages": [{"data": bytes(10_000_000)}]}
expect(
    "10000000 bytes"
    in rejection(lambda: PublisherClient.publish(publisher, large)).message,
    True,
)

received = queue.Queue()
stream = subscriber.subscribe(
    NAME,
    lambda message: received.put((int(message.data), message.ack_with_response())),
    flow_control=pubsub_v1.types.FlowControl(max_messages=10),
    # If the extension of a lease fails after its acknowledgement, as during an election, the client releases two
    # messages of the key at once. Several threads could then swap them.
    scheduler=ThreadScheduler(ThreadPoolExecutor(max_workers=1)),
)
for number in range(60):
    if number % 30 == 0:
        for later in range(number, number + 30):
            publisher.publish(TOPIC, str(later).encode(), ordering_key="key")
    if number == 5:
        os.kill(int(os.environ["LEADER_PID"]), signal.SIGKILL)
    found, acknowledged = received.get(timeout=TIMEOUT_SECONDS)
    expect((found, acknowledged.result(TIMEOUT_SECONDS).name), (number, "SUCCESS"))
stream.cancel()
stream.result(TIMEOUT_SECONDS)
expect(received.qsize(), 0)

"""A subscriber under load misses nothing while its own broker is stopped, and then killed."""

import contextlib
import os
import signal
import sys
from pathlib import Path

from brokers import TIMEOUT_SECONDS, running, until
from google.auth.credentials import AnonymousCredentials
from google.cloud import pubsub_v1
from report import expect

DATA, os.environ["PUBSUB_EMULATOR_HOST"] = sys.argv[1:]
TOPIC, NAME = "projects/shop/topics/jobs", "projects/shop/subscriptions/workers"
publisher = pubsub_v1.PublisherClient(credentials=AnonymousCredentials())
subscriber = pubsub_v1.SubscriberClient(credentials=AnonymousCredentials())
publisher.create_topic(name=TOPIC)
subscriber.create_subscription(name=NAME, topic=TOPIC)
published, received = set(), set()


def receive(message) -> None:
    received.add(message.message_id)
    message.ack()


def publish() -> None:
    futures = [publisher.publish(TOPIC, bytes(1000)) for _ in range(3000)]
    published.update(future.result(TIMEOUT_SECONDS) for future in futures)


def has_exited(pid: int) -> bool:
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return True
    return "State:\tZ" in status and "Threads:\t1\n" in status


leases = pubsub_v1.types.FlowControl(max_duration_per_lease_extension=10)
stream = subscriber.subscribe(NAME, receive, flow_control=leases)
pid = int(Path(DATA, "1/broker.pid").read_text())
command = Path(f"/proc/{pid}/cmdline").read_text().split("\0")[:-1]
with contextlib.ExitStack() as brokers:
    for how in signal.SIGTERM, signal.SIGKILL:
        publish()
        os.kill(pid, how)
        until("the broker to exit", lambda pid=pid: has_exited(pid))
        pid = brokers.enter_context(running(command)).pid
    publish()
    until("all messages", lambda: published <= received)
    expect((len(published), stream.running()), (9000, True))
    stream.cancel()
    stream.result(TIMEOUT_SECONDS)

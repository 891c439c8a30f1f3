"""A Celery application on the transport for Pub/Sub, which reads PUBSUB_EMULATOR_HOST."""

import os
import sys

from celery import Celery, Task

assert os.environ["PUBSUB_EMULATOR_HOST"].startswith("127.0.0.1:")

app = Celery("tasks", broker="gcpubsub://projects/shop")
app.conf.broker_transport_options = {
    # With the default of 4 minutes, a pull whose response is lost hides its messages that long.
    "ack_deadline_seconds": 10,
    "polling_interval": 0.1,
}


@app.task(bind=True, acks_late=True)
def report(task: Task, number: int) -> None:
    if number % 50 == 1 and not task.request.retries:
        raise task.retry(countdown=1)
    # The worker redirects sys.stdout to its log.
    sys.__stdout__.write(f"got {number}\n")
    sys.__stdout__.flush()

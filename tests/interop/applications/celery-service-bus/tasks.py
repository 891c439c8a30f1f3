"""A Celery application on the transport for Service Bus."""

import sys

from celery import Celery, Task

# Kombu appends Azure's domain to an address that does not end with `.net`, and the SDK ignores the path.
app = Celery("tasks", broker="azureservicebus://any:any@127.0.0.1:5671/.net")
app.conf.broker_transport_options = {
    # With the default of a minute, a delivery that is lost with its broker stays locked that long.
    "peek_lock_seconds": 10,
    "polling_interval": 0.1,
    "wait_time_seconds": 1,
}


@app.task(bind=True, acks_late=True)
def report(task: Task, number: int) -> None:
    if number % 20 == 1 and not task.request.retries:
        raise task.retry(countdown=0)
    print(f"got {number}", file=sys.__stdout__, flush=True)

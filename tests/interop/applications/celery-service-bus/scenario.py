"""Celery's worker on Service Bus. It creates its own queues, and reaches the brokers through a load balancer."""

import os
import shutil

import certifi
from balancer import balanced
from harness import INSTALLED, Process, check, expect, leader_first, tidelog
from service_bus import cluster
from tasks import report

COUNT = 40
# The SDK knows no other port for AMQP with TLS.
PORT = 5671

with cluster() as brokers, balanced(brokers, "amqp", PORT) as balancer:
    # The SDK's AMQP connections trust only this file, which belongs to the scenario's own environment.
    assert certifi.where().startswith(str(INSTALLED))
    shutil.copy(os.environ["SSL_CERT_FILE"], certifi.where())
    with check("the first task creates its queue"):
        report.delay(0)
        expect("celery" in tidelog(brokers[0], "queue", "list"), True)
    balancer.brokers = leader_first(brokers, "celery")
    # The SDK's receiver is not thread-safe, and other pools acknowledge from a second thread.
    command = ["celery", "-A", "tasks", "worker", "--pool=solo"]
    with Process(*command, "--hostname=worker@localhost") as worker:
        with check("a task that waited for the worker runs"):
            worker.wait_for("got 0")
        with check("every task runs while the queue's leader dies"):
            for number in range(1, COUNT):
                report.delay(number)
                if number == COUNT // 4:
                    balancer.brokers[0].kill()
            done = {0}
            while len(done) < COUNT:
                done.add(int(worker.wait_for("got ").split()[-1]))
            expect(done, set(range(COUNT)))

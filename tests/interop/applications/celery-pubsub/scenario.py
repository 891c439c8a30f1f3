"""Celery's worker on Pub/Sub, with late acknowledgements, retries and remote control."""

import os

from balancer import balanced
from harness import Process, check, cluster, expect, leader_first, until

COUNT = 100

with cluster("pubsub") as brokers, balanced(brokers, "pubsub") as balancer:
    os.environ["PUBSUB_EMULATOR_HOST"] = balancer.address
    # The module connects to the address in the environment.
    from tasks import app, report

    report.delay(0)
    balancer.brokers = leader_first(brokers, "shop.celery")
    command = ["celery", "-A", "tasks", "worker", "--pool=threads", "--concurrency=4"]
    with Process(*command, "--hostname=worker@localhost") as worker:
        with check("a task that waited for the worker runs"):
            worker.wait_for("got 0")
        with check("the worker answers a broadcast"):
            replies = until("a reply", lambda: app.control.ping(timeout=5, limit=1))
            expect(replies, [{"worker@localhost": {"ok": "pong"}}])
        with check("every task runs while the topic's leader dies"):
            for number in range(1, COUNT):
                report.delay(number)
                if number == COUNT // 4:
                    balancer.brokers[0].kill()
            done = {0}
            while len(done) < COUNT:
                done.add(int(worker.wait_for("got ").split()[-1]))
            expect(done, set(range(COUNT)))

"""Dramatiq's worker on SQS, with retries, a delay and dead letters."""

import os

from balancer import balanced
from harness import Process, check, cluster, expect, leader_first, until

COUNT = 200

with cluster("sqs") as brokers, balanced(brokers, "sqs") as balancer:
    os.environ["SQS_URL"] = f"http://{balancer.address}"
    # The module connects to the address in the environment.
    from tasks import broker, report

    report.send_with_options(args=(0,), delay=1000)
    balancer.brokers = leader_first(brokers, "shop_default")
    with Process("dramatiq", "tasks", "--processes=1", "--threads=4") as worker:
        with check("a delayed task runs"):
            worker.wait_for("got 0")
        with check("every task runs while the queue's leader dies"):
            for number in range(1, COUNT):
                report.send(number)
                if number == COUNT // 4:
                    balancer.brokers[0].kill()
            done = {0}
            while len(done) < COUNT:
                done.add(int(worker.wait_for("got ").split()[-1]))
            expect(done, set(range(COUNT)))
        with check("a task that keeps failing becomes a dead letter"):
            report.send(-1)
            dead = broker.dead_letter_queues["default"]
            until("a dead letter", lambda: dead.receive_messages(WaitTimeSeconds=1))
            broker.join("default", timeout=60_000)

"""Spring Cloud AWS's SqsTemplate and listener container, on a standard queue and a FIFO queue."""

import harness as h
from balancer import balanced

for name in "jobs", "jobs.fifo":
    with (
        h.check(f"Spring Cloud AWS on the queue {name}, while its leader is killed"),
        h.cluster("sqs") as brokers,
        balanced(brokers, "sqs") as balancer,
        h.Process(*h.java("Listener"), f"http://{balancer.address}", name) as program,
    ):
        program.wait_for("created")
        h.receives_all_while_killing(program, h.leader_first(brokers, name)[0])

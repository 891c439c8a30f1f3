"""Apache Camel's AMQP component, with the destinations of ActiveMQ."""

import json
import subprocess

import harness as h

WORKERS = "Consumer.billing.VirtualTopic.orders"


def has_consumers(describe: list[str]) -> bool:
    """The command fails until the queue exists and has a leader."""
    ended = subprocess.run([*describe, "--json"], capture_output=True, check=False)
    return ended.returncode == 0 and json.loads(ended.stdout)["consumers"] > 0


with (
    h.check("Camel over AMQP 1.0, while a queue's leader is killed"),
    h.cluster("amqp") as brokers,
):
    h.tidelog(brokers[0], "queue", "create", "results")
    doomed, *others = h.leader_first(brokers, "results")
    urls = [f"amqp://{broker.endpoints['amqp']}" for broker in others]
    with h.Process(*h.java("Routes"), *urls) as program:
        # The virtual topic has a subscriber only once the workers have started.
        describe = [h.BINARY, "queue", "describe", WORKERS, "-b", doomed.kafka]
        h.until("the workers", lambda: has_consumers(describe))
        h.receives_all_while_killing(program, doomed)

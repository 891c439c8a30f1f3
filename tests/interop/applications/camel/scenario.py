"""Apache Camel's AMQP component, with the destinations of ActiveMQ."""

import harness as h

with (
    h.check("Camel over AMQP 1.0, while a queue's leader is killed"),
    h.cluster("amqp") as brokers,
):
    h.tidelog(brokers[0], "queue", "create", "results")
    doomed, *others = h.leader_first(brokers, "results")
    urls = [f"amqp://{broker.endpoints['amqp']}" for broker in others]
    with h.Process(*h.java("Routes"), *urls) as program:
        h.receives_all_while_killing(program, doomed)

"""Moleculer's AMQP 1.0 transporter, which was written for ActiveMQ."""

import harness as h

for balancer in "Moleculer", "broker":
    with (
        h.check(
            f"Moleculer over AMQP 1.0, balanced by {balancer}, while a queue's leader is killed"
        ),
        h.cluster("amqp") as brokers,
    ):
        h.tidelog(brokers[0], "queue", "create", "MOL.RES.client")
        doomed, *others = h.leader_first(brokers, "MOL.RES.client")
        urls = [f"amqp10://guest:guest@{broker.endpoints['amqp']}" for broker in others]
        with h.Process("node", "app.js", *urls, balancer) as program:
            h.receives_all_while_killing(program, doomed)

"""The Redis adapter of Moleculer Channels."""

import harness as h

with (
    h.check("Moleculer Channels on Redis Streams, while the stream's leader is killed"),
    h.cluster("redis") as brokers,
):
    h.tidelog(brokers[0], "topic", "create", "order.created", "--partitions", 1)
    doomed, *others = h.leader_first(brokers, "order.created")
    urls = [f"redis://{broker.endpoints['redis']}" for broker in others]
    with h.Process("node", "app.js", *urls) as program:
        h.receives_all_while_killing(program, doomed)

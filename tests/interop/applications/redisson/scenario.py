"""Redisson's RStream."""

import harness as h

with (
    h.check("Redisson on Redis Streams, while the stream's leader is killed"),
    h.cluster("redis") as brokers,
):
    h.tidelog(brokers[0], "topic", "create", "redis-db1.jobs", "--partitions", 1)
    doomed, *others = h.leader_first(brokers, "redis-db1.jobs")
    urls = [f"redis://{broker.endpoints['redis']}" for broker in others]
    with h.Process(*h.java("Worker"), *urls) as program:
        h.receives_all_while_killing(program, doomed)
        program.send("count")
        h.expect(program.wait_for("left"), "left 0 0")

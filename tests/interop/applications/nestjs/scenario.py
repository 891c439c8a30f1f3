"""NestJS's MQTT transport: requests with replies, and events."""

import harness as h

with (
    h.check("NestJS over MQTT, while the topic's leader is killed"),
    h.cluster("mqtt") as brokers,
):
    h.tidelog(brokers[0], "topic", "create", "mqtt")
    doomed, *others = h.leader_first(brokers, "mqtt")
    urls = [f"mqtt://{broker.endpoints['mqtt']}" for broker in others]
    with h.Process("node", "app.js", *urls) as program:
        h.receives_all_while_killing(program, doomed)

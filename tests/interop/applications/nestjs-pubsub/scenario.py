"""A NestJS microservice answers requests over Pub/Sub."""

import urllib.request

from balancer import balanced
from harness import Process, check, cluster, leader_first, receives_all_while_killing

with (
    check("every request is answered while the topic's leader dies"),
    cluster("pubsub") as brokers,
    balanced(brokers, "pubsub") as balancer,
):
    # The topic exists first, so that the program connects to its leader. The program creates the rest.
    topic = f"http://{balancer.address}/v1/projects/shop/topics/requests"
    urllib.request.urlopen(urllib.request.Request(topic, method="PUT")).close()
    balancer.brokers = leader_first(brokers, "shop.requests")
    with Process("node", "main.js", PUBSUB_EMULATOR_HOST=balancer.address) as program:
        receives_all_while_killing(program, balancer.brokers[0])

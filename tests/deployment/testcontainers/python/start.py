"""Starts the development image with Testcontainers for Python, prints its address, and stops it at the end of the input."""

import sys

from testcontainers.community.kafka import KafkaContainer

container = KafkaContainer(sys.argv[1])
with container.with_kraft() if "--kraft" in sys.argv else container as kafka:
    print(kafka.get_bootstrap_server(), flush=True)
    sys.stdin.read()

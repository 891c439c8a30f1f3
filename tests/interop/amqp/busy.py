"""Ordinary pika clients on a broker with little memory. None of them may be closed or refused.

Usage: busy.py TIDELOG BUILT
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pika
from brokers import Broker, cluster
from report import check, expect, failures

MIB = 1 << 20
JOB_SECONDS = 8
BUSY_SECONDS = 25


def connect(broker: Broker) -> pika.BlockingConnection:
    return pika.BlockingConnection(pika.URLParameters(broker.url))


def work(broker: Broker, prefetch: int, done: list[bool], total: int) -> None:
    """The first jobs are long, and the worker does not read its socket during them."""
    began = time.monotonic()
    with connect(broker) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=prefetch)
        for method, _, _ in channel.consume("jobs", inactivity_timeout=1):
            elapsed = time.monotonic() - began
            if method:
                time.sleep(JOB_SECONDS if elapsed < BUSY_SECONDS else 0)
                channel.basic_ack(method.delivery_tag)
                done.append(method.redelivered)
            elif len(done) >= total or elapsed > 5 * BUSY_SECONDS:
                return


def workers(broker: Broker, count: int, prefetch: int, size: int) -> None:
    total = count * (prefetch + 1)
    done: list[bool] = []
    with connect(broker) as connection, ThreadPoolExecutor(count) as pool:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue in "jobs", "other":
            channel.queue_declare(queue, durable=True)
        for _ in range(total):
            channel.basic_publish("", "jobs", bytes(size))
        running = [
            pool.submit(work, broker, prefetch, done, total) for _ in range(count)
        ]
        while not all(worker.done() for worker in running):
            channel.basic_publish("", "other", bytes(200_000))
            connection.sleep(0.5)
    expect([worker.exception() for worker in running if worker.exception()], [])
    expect((len(done), sum(done)), (total, 0))


def transactions(broker: Broker, count: int, size: int) -> None:
    def commit(_: int) -> None:
        with connect(broker) as connection:
            channel = connection.channel()
            channel.queue_declare("jobs", durable=True)
            channel.tx_select()
            for _ in range(3):
                channel.basic_publish("", "jobs", bytes(size))
                channel.tx_commit()

    with ThreadPoolExecutor(count) as pool:
        list(pool.map(commit, range(count)))


def main(binary: str) -> None:
    for name, budget, scenario, arguments in [
        ("40 busy workers with jobs of 512 KiB", 64, workers, (40, 14, MIB // 2)),
        ("16 busy workers with jobs of 10 MiB", 256, workers, (16, 2, 10 * MIB)),
        ("16 transactions of 2 MB at once", 64, transactions, (16, 2_000_000)),
        ("a transaction of 15 MiB", 64, transactions, (1, 15 * MIB)),
    ]:
        setting = f"client.memory.max.bytes={budget * MIB}"
        with (
            check(f"{name}, in a budget of {budget} MiB"),
            cluster(binary, setting, brokers=1) as (broker,),
        ):
            scenario(broker, *arguments)
    sys.exit(bool(failures))


if __name__ == "__main__":
    main(sys.argv[1])

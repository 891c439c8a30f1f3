"""The cases. Each starts its brokers, lets them fall behind, and watches the transfer."""

import asyncio
import itertools
import shutil
import time
from collections.abc import Callable, Coroutine
from functools import partial

import protocol
from hosts import SETUP_SECONDS, Hosts
from measure import volume
from network import address
from producer import Producer
from watch import MB, Figures, Transfer, patience_seconds, watch

BROKERS, SOURCES, REPAIRED = [1, 2, 3], [1, 2], 3
BYTES_PER_MBIT = MB / 8
QUEUE_MS = 100
BACKLOG_RECORD_BYTES = 110_000
# The light load, whose latency is measured beside a transfer over a line.
LIGHT_PARTITIONS, LIGHT_RECORD_BYTES, LIGHT_BYTES_PER_SECOND = 6, 1_000, 50_000
WARM_UP_SECONDS = 3
# What one TCP connection carries at a round trip of 60 ms, with Linux's default buffers.
DISTANT_BYTES_PER_SECOND = 49 * MB


def scaled(hosts: Hosts, count: float) -> int:
    return max(1, round(count * hosts.options.scale))


def spread(partitions: int, brokers: list[int] = BROKERS) -> list[list[int]]:
    """An assignment in which the brokers lead in turn."""
    firsts = (index % len(brokers) for index in range(partitions))
    return [brokers[first:] + brokers[:first] for first in firsts]


async def start_load(
    hosts: Hosts,
    partitions: int = LIGHT_PARTITIONS,
    record_bytes: int = LIGHT_RECORD_BYTES,
    bytes_per_second: float = LIGHT_BYTES_PER_SECOND,
) -> tuple[Producer, Figures]:
    """Starts the live load, which ends with the event loop. Also returns its latency in the healthy cluster."""
    await hosts.create_topic("live", spread(partitions))
    live = Producer("live", partitions, record_bytes)
    await asyncio.wait_for(live.fill(partitions), SETUP_SECONDS)
    hosts.stack.callback(asyncio.create_task(live.offer(bytes_per_second)).cancel)
    await asyncio.sleep(WARM_UP_SECONDS)
    since = time.monotonic()
    await asyncio.sleep(WARM_UP_SECONDS)
    return live, {"p99 before, ms": live.p99_ms(since)}


async def write_backlog(partitions: int, records: int) -> int:
    """Returns the stored bytes."""
    producer = Producer("backlog", partitions, BACKLOG_RECORD_BYTES)
    await asyncio.wait_for(producer.fill(records), SETUP_SECONDS)
    return producer.acknowledged_bytes


async def repair(
    hosts: Hosts, missing_bytes: int, bytes_per_second: float, live: Producer
) -> Figures:
    """Starts the broker that is down, and watches until it is ready and all replicas are in sync."""

    def progress() -> tuple[bool, str]:
        metrics = {broker: hosts.metrics(broker) for broker in BROKERS}
        behind = sum(each["under_replicated_partitions"] for each in metrics.values())
        own = metrics[REPAIRED]
        is_ready = (
            all(each["ready"] for each in metrics.values())
            and not own["rebuilding_replicas"]
        )
        stored = own["disk_appended_bytes_total"] / MB
        return (
            is_ready and not behind,
            f"{stored:.1f} MB stored, {behind:.0f} replicas out of sync",
        )

    transfer = Transfer(
        missing_bytes,
        bytes_per_second,
        SOURCES,
        lambda: hosts.traffic(REPAIRED)[0],
        progress,
        live,
    )
    return await watch(hosts, transfer, lambda: hosts.start(REPAIRED))


async def catch_up(partitions: int, hosts: Hosts) -> Figures:
    """A broker has missed 1.1 GB, and returns behind 100 Mbit/s."""
    partitions, mbit = scaled(hosts, partitions), 100
    await hosts.form_cluster(BROKERS)
    live, before = await start_load(hosts)
    await hosts.create_topic("backlog", spread(partitions))
    await hosts.kill(REPAIRED)
    had_bytes = live.acknowledged_bytes
    missing_bytes = await write_backlog(partitions, scaled(hosts, 10_000))
    await hosts.settle()
    missing_bytes += live.acknowledged_bytes - had_bytes
    hosts.network.add_line(SOURCES, [REPAIRED], mbit, 60, QUEUE_MS)
    left = mbit * BYTES_PER_MBIT - LIGHT_BYTES_PER_SECOND
    return await repair(hosts, missing_bytes, left, live) | before


async def return_under_load(share: float, hosts: Hosts) -> Figures:
    """A broker returns after 30 s, while producers take `share` of each volume's bandwidth."""
    bandwidth = volume.Model().mb_per_second * MB
    down_seconds, rate = 30 * hosts.options.scale, share * bandwidth
    seconds = down_seconds + patience_seconds(hosts, down_seconds * share / (1 - share))
    for broker in BROKERS:
        hosts.mount(broker, volume.Model(mib=round(1.3 * seconds * rate / MB) + 1024))
    await hosts.form_cluster(BROKERS)
    await hosts.settle()
    live, before = await start_load(hosts, 24, 32_000, rate)
    had_bytes = live.acknowledged_bytes
    await asyncio.gather(hosts.kill(REPAIRED), asyncio.sleep(down_seconds))
    missing_bytes = live.acknowledged_bytes - had_bytes
    return await repair(hosts, missing_bytes, bandwidth - rate, live) | before


async def rebuild(hosts: Hosts) -> Figures:
    """A broker with an empty disk copies one partition of 1.1 GB over 1 Gbit/s."""
    await hosts.form_cluster(BROKERS)
    live, before = await start_load(hosts)
    await hosts.create_topic("backlog", spread(1))
    await hosts.kill(REPAIRED)
    shutil.rmtree(hosts.data_dir(REPAIRED))
    missing_bytes = await write_backlog(1, scaled(hosts, 10_000))
    await hosts.settle()
    missing_bytes += live.acknowledged_bytes
    hosts.network.add_line(SOURCES, [REPAIRED], 1_000, 60, QUEUE_MS)
    return await repair(hosts, missing_bytes, DISTANT_BYTES_PER_SECOND, live) | before


async def link(mbit: int, size: int, hosts: Hosts) -> Figures:
    """A link between two clusters of `size` brokers copies what their line carries in 48 s."""
    sources = BROKERS[:size]
    targets = [broker + len(BROKERS) for broker in sources]
    await hosts.form_cluster(sources)
    await hosts.form_cluster(
        targets, f"link.source.far.bootstrap.servers={address(1)}:{protocol.PORT}"
    )
    # The target's brokers lead in turn, so each copies six partitions from every broker of the source.
    assignment = sorted(spread(6 * size * size, sources))
    await hosts.create_topic("backlog", assignment)
    records = scaled(hosts, 48 * mbit * BYTES_PER_MBIT / BACKLOG_RECORD_BYTES)
    missing_bytes = await write_backlog(len(assignment), records)
    hosts.network.add_line(sources, targets, mbit, 60, QUEUE_MS)

    def progress() -> tuple[bool, str]:
        mirrors = protocol.metadata(targets[0], "backlog").partitions.items()
        copied = sum(
            max(0, protocol.end_offset(each.leader, *key))
            for key, each in mirrors
            if each.leader > 0
        )
        return copied >= records, f"{copied} of {records} records copied"

    def sent_bytes() -> int:
        return sum(hosts.traffic(source)[1] for source in sources)

    transfer = Transfer(
        missing_bytes, mbit * BYTES_PER_MBIT, sources, sent_bytes, progress
    )
    create = "link create copy --source far --topics backlog --groups .*"
    return await watch(hosts, transfer, lambda: hosts.administer(targets[0], create))


async def burst(hosts: Hosts) -> Figures:
    """One partition gets 80 MB at once, while each pair of brokers has 20 Mbit/s with a queue of 300 ms."""
    mbit, records = 20, scaled(hosts, 80)
    producer = Producer("burst", 1, 1_000_000)
    await hosts.form_cluster(BROKERS)
    await hosts.create_topic("burst", spread(1))
    for this, that in itertools.combinations(BROKERS, 2):
        hosts.network.add_line([this], [that], mbit, 20, 300)
    live, before = await start_load(hosts)
    burst_bytes = records * len(producer.batch)

    def progress() -> tuple[bool, str]:
        done = producer.acknowledged_bytes
        return done == burst_bytes, f"{done / MB:.0f} MB acknowledged"

    def sent_bytes() -> int:
        return max(hosts.traffic(follower)[0] for follower in BROKERS[1:])

    def start() -> None:
        hosts.stack.callback(asyncio.create_task(producer.fill(records)).cancel)

    left = mbit * BYTES_PER_MBIT - LIGHT_BYTES_PER_SECOND / len(BROKERS)
    transfer = Transfer(burst_bytes, left, BROKERS[:1], sent_bytes, progress, live)
    return await watch(hosts, transfer, start) | before


# With two jobs, the cases that need little processor time run beside the one that needs most.
CASES: dict[str, Callable[[Hosts], Coroutine[None, None, Figures]]] = {
    "partitions-10000": partial(catch_up, 10_000),
    "link-3": partial(link, 3, 1),
    "link-20": partial(link, 20, 3),
    "burst": burst,
    "volume-30": partial(return_under_load, 0.3),
    "partitions-1000": partial(catch_up, 1_000),
    "volume-50": partial(return_under_load, 0.5),
    "volume-65": partial(return_under_load, 0.65),
    "rebuild": rebuild,
}

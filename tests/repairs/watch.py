"""Watches a transfer until it ends, and computes the figures of its sample."""

import asyncio
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from hosts import Hosts
from producer import Producer

MB = 1e6
TIMELINE_SECONDS = 2
# A start and the elections take time at any scale.
MARGIN_SECONDS = 20

Figures = dict[str, float]


@dataclass
class Transfer:
    """Bytes that must pass a bottleneck."""

    missing_bytes: int
    # The bandwidth that the live load leaves.
    bytes_per_second: float
    sources: list[int]
    # A counter of the bytes on the network, which includes those of the live load.
    sent_bytes: Callable[[], int]
    # Whether the transfer has ended, and a text for the timeline.
    progress: Callable[[], tuple[bool, str]]
    live: Producer | None = None


def patience_seconds(hosts: Hosts, limit_seconds: float) -> float:
    return hosts.options.patience * limit_seconds + MARGIN_SECONDS


def processor_ticks() -> tuple[int, int]:
    """The busy time and the whole time of the machine's processors."""
    ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
    return sum(ticks) - ticks[3] - ticks[4], sum(ticks)


@dataclass
class Reading:
    """The counters at one moment."""

    at: float
    sent_bytes: int
    live_bytes: int
    memory_mib: list[float]
    volume_bytes: list[int]
    ticks: tuple[int, int]

    @staticmethod
    def take(hosts: Hosts, transfer: Transfer) -> "Reading":
        counters = [each.counters() for each in hosts.volumes.values()]
        return Reading(
            time.monotonic(),
            transfer.sent_bytes(),
            transfer.live.acknowledged_bytes if transfer.live else 0,
            [hosts.memory_mib(source) for source in transfer.sources],
            [each.read_bytes + each.written_bytes for each in counters],
            processor_ticks(),
        )

    def growth_mib(self, since: "Reading") -> float:
        return max(
            now - then
            for now, then in zip(self.memory_mib, since.memory_mib, strict=True)
        )

    def busy_percent(self, since: "Reading") -> float:
        return (
            100
            * (self.ticks[0] - since.ticks[0])
            / max(1, self.ticks[1] - since.ticks[1])
        )

    def describe(self, first: "Reading", previous: "Reading") -> str:
        def rate(now: int, then: int) -> str:
            return f"{(now - then) / MB / (self.at - previous.at):.1f}"

        volumes = " ".join(map(rate, self.volume_bytes, previous.volume_bytes))
        return (
            f"{self.at - first.at:5.1f} s: {(self.sent_bytes - first.sent_bytes) / MB:.1f} MB sent, "
            f"{rate(self.sent_bytes, previous.sent_bytes)} MB/s, "
            + (f"volumes {volumes} MB/s, " if volumes else "")
            + f"sources {self.growth_mib(first):+.0f} MiB, CPU {self.busy_percent(previous):.0f} %"
        )


async def watch(
    hosts: Hosts, transfer: Transfer, start: Callable[[], object]
) -> Figures:
    """Calls `start`, and measures from then on. A transfer that is abandoned takes an infinite time."""
    limit_seconds = transfer.missing_bytes / transfer.bytes_per_second
    first = last = await asyncio.to_thread(Reading.take, hosts, transfer)
    deadline = first.at + patience_seconds(hosts, limit_seconds)
    start()
    has_ended, growth_mib = False, 0.0
    while not has_ended and last.at < deadline:
        await asyncio.sleep(min(1, max(0.25, limit_seconds / 60)))
        has_ended, text = await asyncio.to_thread(transfer.progress)
        if has_ended or time.monotonic() >= last.at + TIMELINE_SECONDS:
            previous, last = (
                last,
                await asyncio.to_thread(Reading.take, hosts, transfer),
            )
            growth_mib = max(growth_mib, last.growth_mib(first))
            if transfer.live:
                text += f", p99 {transfer.live.p99_ms(previous.at):.0f} ms"
            record(hosts, f"{last.describe(first, previous)}, {text}")
    seconds = last.at - first.at if has_ended else math.inf
    needed_bytes = transfer.missing_bytes + last.live_bytes - first.live_bytes
    figures = {
        "Seconds": seconds,
        "Limit, s": limit_seconds,
        "Times the limit": seconds / limit_seconds,
        "MB/s": transfer.missing_bytes / MB / seconds,
        "Bytes sent per byte": (last.sent_bytes - first.sent_bytes) / needed_bytes,
        "Sources' growth, MiB": growth_mib,
        "CPU, %": last.busy_percent(first),
    }
    if transfer.live:
        figures["p99, ms"] = transfer.live.p99_ms(first.at)
    return figures


def record(hosts: Hosts, line: str) -> None:
    with (hosts.logs / "timeline.txt").open("a") as timeline:
        print(line, file=timeline)
    if hosts.options.timeline:
        print(f"{hosts.logs.name} {line}", flush=True)

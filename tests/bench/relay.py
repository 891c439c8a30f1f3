#!/usr/bin/env python3
"""Replication through an object store beside direct replication, in alternating samples.

Three brokers in three racks take 20 MB/s in 6 partitions, from two producers with the settings of
docs/guides/zones.md. The store is an S3 server on tmpfs that delays each request by 50 ms. After
the measured load, a relayed sample stops that server during another load, and kills all brokers
during a third.

With --baseline, it instead compares two programs on a topic without the setting, at full speed.
"""

import argparse
import functools
import json
import signal
import sys
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from measure import load, options, processes
from measure.tiering import BUCKET, TieredCluster, wait_until
from tiered import GB, MB, Sample, summary

RECORD_BYTES = 1000
OFFER: dict[str, Any] = {
    "rate": 20 * MB // RECORD_BYTES,
    "size": RECORD_BYTES,
    "clients": 2,
    "linger": "100ms",
    "batch": 1_000_000,
    "buffer": 64 << 20,
    "connect": True,
}


class RackedCluster(TieredCluster):
    name = "relay"

    def command(self, broker: int) -> list[str]:
        return [*super().command(broker), "--set", f"broker.rack=zone-{broker}"]

    def objects(self) -> int:
        return len(list((self.store / BUCKET).glob("relay/*")))

    def counters(self) -> Sample:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.store_port}/requests") as response:
            requests = json.load(response)
        return {
            "MB between brokers": self.metric("peer_bytes_out_total") / MB,
            "brokers' CPU seconds": self.cpu_seconds(),
            **{
                f"{method} requests": requests.get(method, 0)
                for method in ("PUT", "GET", "DELETE")
            },
        }

    def offer(self, seconds: float) -> load.Background:
        return load.Background("offer", self.bootstrap, seconds=seconds, **OFFER)

    def wait_until_relayed(self) -> None:
        relayed = functools.partial(self.metric, "remote_replication_bytes_total")
        target = relayed() + 50 * MB
        wait_until("relayed batches", lambda: relayed() > target)


def acknowledged(offer: load.Background) -> dict[str, Any]:
    result: dict[str, Any] = offer.result()
    if result["acked"] != result["offered"]:
        sys.exit(f"not every record was acknowledged: {result}")
    return result


def faults(cluster: RackedCluster, store: load.Background) -> Sample:
    # The last deletions follow the last acknowledgements.
    time.sleep(1)
    figures: Sample = {"objects left a second after the load": cluster.objects()}
    with cluster.offer(12) as offer:
        cluster.wait_until_relayed()
        store.process.send_signal(signal.SIGSTOP)
        figures["longest write while the store hangs, ms"] = acknowledged(offer)[
            "ack_ms"
        ]["max"]
        store.process.send_signal(signal.SIGCONT)
    with cluster.offer(300):
        cluster.wait_until_relayed()
        wait_until("an object", lambda: cluster.objects() > 0)
        cluster.kill()
    figures["objects left by a crash of all brokers"] = cluster.objects()
    began = time.monotonic()
    cluster.restart(cluster.s3_settings())
    wait_until("the clean-up", lambda: cluster.objects() == 0)
    return figures | {
        "seconds from the restart until none is left": time.monotonic() - began
    }


def steady(args: argparse.Namespace, is_relayed: bool) -> Sample:
    with RackedCluster(args, nodes=3) as cluster, cluster.slow_store() as store:
        cluster.restart(cluster.s3_settings())
        cluster.create(
            "load",
            {"remote.replication.enable": str(is_relayed).lower()},
            partitions=6,
            replicas=3,
        )
        with cluster.offer(3) as warm_up:
            acknowledged(warm_up)
        before = cluster.counters()
        with cluster.offer(args.seconds) as offer:
            result = acknowledged(offer)
        gigabytes = result["acked"] * RECORD_BYTES / GB
        figures = {
            f"{name} per GB": (value - before[name]) / gigabytes
            for name, value in cluster.counters().items()
        }
        figures |= {
            f"{name} of a write, ms": result["ack_ms"][name] for name in ("p50", "p99")
        }
        return figures | (faults(cluster, store) if is_relayed else {})


def full_speed(args: argparse.Namespace, program: Path) -> Sample:
    with RackedCluster(args, nodes=3) as cluster, cluster.slow_store():
        cluster.options.tidelog = program
        cluster.restart(cluster.s3_settings())
        cluster.create("load", {}, partitions=6, replicas=3)
        cluster.run("produce", records=50_000, size=RECORD_BYTES)
        figures = {}
        for kib, size in ((128, 500 * MB), (4, 100 * MB)):
            before = cluster.cpu_seconds()
            result = cluster.run(
                "produce",
                records=size // RECORD_BYTES,
                size=RECORD_BYTES,
                batch=kib << 10,
            )
            figures[f"batches of {kib} KiB: MB/s"] = result["bytes_per_second"] / MB
            figures[f"batches of {kib} KiB: brokers' CPU seconds per GB"] = (
                (cluster.cpu_seconds() - before) * GB / size
            )
        return figures


def compare(variants: dict[str, Callable[[], Sample]], count: int) -> None:
    rows: dict[str, dict[str, list[float]]] = {}
    order = list(variants)
    for _ in range(count):
        for name in order:
            sample = variants[name]()
            options.say(f"{name}: {sample}")
            for figure, value in sample.items():
                rows.setdefault(figure, {}).setdefault(name, []).append(value)
        order.reverse()
    print(f"| | {' | '.join(variants)} |\n|---|---|---|")
    for figure, row in rows.items():
        print(
            f"| {figure} | {' | '.join(summary(row[name]) if name in row else '' for name in variants)} |"
        )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--tidelog",
        type=Path,
        default=load.REPO / "target/release/tidelog",
        metavar="FILE",
    )
    parser.add_argument(
        "--baseline", type=Path, metavar="FILE", help="another build of the program"
    )
    parser.add_argument(
        "--tidelog-set", action="append", default=[], metavar="NAME=VALUE"
    )
    parser.add_argument(
        "--samples",
        type=options.number(int, 1),
        default=3,
        help="of each variant; default 3",
    )
    parser.add_argument(
        "--seconds",
        type=options.number(int, 1),
        default=25,
        help="of the measured load; default 25",
    )
    parser.add_argument(
        "--base-port",
        type=options.number(int, 1024, 64000),
        default=25092,
        metavar="PORT",
    )
    parser.set_defaults(work=load.BUILT / "brokers", store=Path("/dev/shm"))
    args = parser.parse_args()
    processes.end_on_signals()
    RackedCluster.install(args)
    load.build()
    if args.baseline:
        variants = {
            "This build": lambda: full_speed(args, args.tidelog),
            "Baseline": lambda: full_speed(args, args.baseline),
        }
    else:
        variants = {
            "Through the store": lambda: steady(args, True),
            "Direct": lambda: steady(args, False),
        }
    compare(variants, args.samples)


if __name__ == "__main__":
    main()

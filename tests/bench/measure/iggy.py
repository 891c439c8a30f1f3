"""Apache Iggy: three servers, each partition replicated to all of them, its own `iggy-bench`.

The user supplies the programs: `IGGY` names a directory with `iggy-server`, `iggy-bench` and the server's `config.toml`.
"""

import functools
import os
import pathlib
import re

from . import peer

NUMBER = r"([\d,.]+)"
# Where the roster ends in the settings that come with it.
ROSTER = re.compile(
    r"^\[\[cluster\.nodes\]\].*?(?=^\[system\.sharding\])", re.DOTALL | re.MULTILINE
)
NODE = """[[cluster.nodes]]
name = "bench{number}"
ip = "127.0.0.1"
replica_id = {number}
ports = {{ tcp = {port}, quic = {quic}, http = {http}, websocket = {websocket}, tcp_replica = {replica} }}

"""
VARIANTS = {
    "iggy": ("Apache Iggy, three replicas", "a majority has it in memory", []),
    "iggy-fsync": (
        "Apache Iggy, three replicas, `enforce_fsync`",
        "a majority has it in memory; every write to the disk is synced",
        ["--enforce-fsync"],
    ),
}


def programs():
    folder = pathlib.Path(os.environ.get("IGGY", "."))
    if not all(
        (folder / name).exists()
        for name in ("iggy-server", "iggy-bench", "config.toml")
    ):
        raise peer.Missing(
            "the variable IGGY does not name a folder with iggy-server, iggy-bench and config.toml"
        )
    return folder.absolute()


def settings(text, first):
    """One shard a server, as three of them share the machine."""
    offsets = {"port": 0, "quic": 10, "http": 20, "websocket": 30, "replica": 40}
    nodes = "".join(
        NODE.format(
            number=number,
            **{name: first + offset + number for name, offset in offsets.items()},
        )
        for number in range(3)
    )
    before, cluster = ROSTER.sub(lambda _: nodes, text).split("[cluster]\n", 1)
    cluster = cluster.replace("enabled = false", "enabled = true", 1)
    cluster = re.sub(
        r"^cpu_allocation = .*$", "cpu_allocation = 1", cluster, flags=re.MULTILINE
    )
    return (
        f"{before}[cluster]\n{cluster.replace('pin_cores = true', 'pin_cores = false')}"
    )


def run(name, options):
    folder = programs()
    first = options.base_port
    with peer.Servers(options.work / name) as servers:
        config = servers.folder / "config.toml"
        config.write_text(settings((folder / "config.toml").read_text(), first))
        # A server dials those with higher ids. If they are not up yet, the first one loses the
        # leadership before it dials again, and the tool is then disconnected.
        for number in reversed(range(3)):
            servers.start(
                [
                    "env",
                    f"IGGY_CONFIG_PATH={config}",
                    f"IGGY_SYSTEM_PATH={servers.folder / str(number)}",
                    folder / "iggy-server",
                    "--replica-id",
                    number,
                    "--with-default-root-credentials",
                ],
                f"{number}.log",
            )
            servers.await_ports([first + number])

        def bench(producers, size, batch, batches, *more):
            return peer.tool(
                [
                    folder / "iggy-bench",
                    "--message-size",
                    size,
                    "--messages-per-batch",
                    batch,
                    "--message-batches",
                    batches,
                    *VARIANTS[name][2],
                    *more,
                    "pinned-producer",
                    "--producers",
                    producers,
                    "tcp",
                    "--server-address",
                    f"127.0.0.1:{first}",
                    "--nodelay",
                ]
            )

        def publish(size, batch, batches):
            return peer.find(
                rf"Total throughput: .*?, {NUMBER} messages/s",
                bench(6, size, batch, batches),
            )[0]

        peer.await_success(lambda: publish(100, 10, 10))
        for key, records, size in options.loads:
            # As many as make a batch of 128 KiB, the largest that the load of `compare.py` makes.
            batch = 128 * 1024 // size
            batches = max(1, records // batch // 6)
            yield peer.produce(
                servers,
                key,
                6 * batches * batch,
                size,
                functools.partial(publish, size, batch, batches),
            )
        peer.settle()
        told = bench(
            2, 200, 1, int(options.latency_seconds * 500), "--rate-limit", "200KB"
        )
        found = peer.find(
            rf"Producers Results: .*?p50 latency: {NUMBER} ms.*?p99 latency: {NUMBER} ms"
            rf".*?p999 latency: {NUMBER} ms",
            told,
        )
        yield peer.latency(found)

"""The faults. Each stays in place until `stack` is closed."""

import subprocess
import time
from contextlib import ExitStack

import protocol
from brokers import FAULTY, Cluster

FAULTS = ("forgotten", "isolated", "mtu", "volume", "pair")


def inject(stack: ExitStack, cluster: Cluster, fault: str) -> None:
    network = cluster.network
    others = [broker for broker in cluster.ids if broker != FAULTY]
    stack.callback(network.heal)
    match fault:
        case "forgotten":
            forget_busiest_connections(cluster, others)
        case "isolated":
            network.cut([FAULTY], others)
        case "mtu":
            network.one_way([FAULTY], others, bytes_max=1400)
        case "volume":
            if not cluster.volume.is_mount():
                raise OSError(f"{cluster.volume} is not a file system of its own")
            stack.callback(
                subprocess.run, ["fsfreeze", "--unfreeze", str(cluster.volume)]
            )
            subprocess.run(["fsfreeze", "--freeze", cluster.volume], check=True)
        case "pair":
            # Tidelog's controller decides which broker is dead. Kafka names a random broker here.
            controller = protocol.metadata(FAULTY).controller
            network.cut([FAULTY], [controller if controller in others else others[0]])


def forget_busiest_connections(cluster: Cluster, peers: list[int]) -> None:
    """Forgets the connection on which the faulty broker sends the most to each peer."""
    network = cluster.network
    before = {peer: network.sent_bytes(FAULTY, peer) for peer in peers}
    time.sleep(2)
    after = {peer: network.sent_bytes(FAULTY, peer) for peer in peers}
    for peer in peers:
        growth = [
            (sent - before[peer].get(end, 0), end) for end, sent in after[peer].items()
        ]
        if growth:
            network.forget(*max(growth)[1])

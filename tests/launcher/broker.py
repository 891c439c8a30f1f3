"""The ports, the command line and the readiness of one Tidelog broker on 127.0.0.1."""

import http.client
from collections.abc import Iterable, Mapping
from contextlib import closing
from typing import NamedTuple

from ports import free_ports

HOST = "127.0.0.1"
Settings = Mapping[str, object]


class Ports(NamedTuple):
    kafka: int
    peer: int
    http: int


def free(brokers: Iterable[int]) -> dict[int, Ports]:
    return {broker: Ports(*free_ports(3)) for broker in brokers}


def consecutive(
    brokers: Iterable[int], first_port: int, offsets: tuple[int, int]
) -> dict[int, Ports]:
    """The Kafka ports begin at `first_port`, and `offsets` lead from each to the broker's peer and HTTP ports."""
    return {
        broker: Ports(port, port + offsets[0], port + offsets[1])
        for port, broker in enumerate(brokers, first_port)
    }


def member_settings(
    broker: int, ports: Mapping[int, Ports], data_dir: object, seeds: Iterable[int] = ()
) -> dict[str, object]:
    """The settings that place a broker in its cluster. By default, all brokers are seed brokers."""
    return {
        "broker.id": broker,
        "listeners": f"{HOST}:{ports[broker].kafka}",
        "peer.listener": f"{HOST}:{ports[broker].peer}",
        "http.listener": f"{HOST}:{ports[broker].http}",
        "data.dir": data_dir,
        "seed.brokers": ",".join(f"{n}@{HOST}:{ports[n].peer}" for n in seeds or ports),
    }


def start_command(binary: object, settings: Settings) -> list[str]:
    pairs = (("--set", f"{name}={value}") for name, value in settings.items())
    return [str(binary), "start", *(word for pair in pairs for word in pair)]


def unready_reason(http_port: int) -> str | None:
    try:
        with closing(http.client.HTTPConnection(HOST, http_port, 5)) as connection:
            connection.request("GET", "/readyz")
            response = connection.getresponse()
            body = "; ".join(response.read().decode().splitlines())
    except (OSError, http.client.HTTPException) as error:
        return f"no response: {error}"
    return None if response.status == 200 else f"HTTP {response.status}: {body}"

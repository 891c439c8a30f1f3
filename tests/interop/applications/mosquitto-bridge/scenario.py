"""A Mosquitto bridge with the configuration of the MQTT guide, and Mosquitto's clients."""

import queue
import re
import tempfile

import harness as h
from launcher.processes import listens
from paho.mqtt import client as mqtt

COUNT = 100
GUIDE = h.REPOSITORY / "docs/guides/mqtt.md"


class Peer:
    """A client at one end of the bridge."""

    def __init__(self, port: int, name: str) -> None:
        self.name = name
        self.received: queue.Queue[tuple[str, str]] = queue.Queue()
        self.client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
        self.client.on_message = lambda _client, _data, message: self.received.put(
            (message.topic, message.payload.decode())
        )
        self.client.connect("127.0.0.1", port)
        self.client.loop_start()
        self.client.subscribe("site/#", 1)

    def send(self, payload: object, retain: bool = False) -> None:
        self.client.publish(f"site/{self.name}", payload, 1, retain).wait_for_publish(
            h.TIMEOUT_SECONDS
        )

    def receive_until_end(self) -> dict[str, list[str]]:
        """The payloads from each side, up to its `end`."""
        found: dict[str, list[str]] = {"site/edge": [], "site/centre": []}
        while not all(it[-1:] == ["end"] for it in found.values()):
            topic, payload = self.received.get(timeout=h.TIMEOUT_SECONDS)
            found[topic].append(payload)
        return found


def bridge(option: str) -> None:
    example = re.search(r"```text\n(connection .*?)```", GUIDE.read_text(), re.DOTALL)[
        1
    ]
    with h.cluster("mqtt") as brokers, tempfile.NamedTemporaryFile("w") as file:
        h.tidelog(brokers[0], "topic", "create", "mqtt")
        doomed, first, second = h.leader_first(brokers, "mqtt")
        port = h.free_port()
        example, count = re.subn(
            "address .*", f"address {first.endpoints['mqtt']}", example
        )
        h.expect(count, 1)
        print(
            f"listener {port} 127.0.0.1\nallow_anonymous true\n{example}{option}",
            file=file,
            flush=True,
        )
        centre = Peer(second.port("mqtt"), "centre")
        centre.send("retained", retain=True)
        with h.Process(h.INSTALLED / "conda/sbin/mosquitto", "-c", file.name):
            h.until("Mosquitto's listener", lambda: listens(port))
            edge = Peer(port, "edge")
            h.expect(
                edge.received.get(timeout=h.TIMEOUT_SECONDS),
                ("site/centre", "retained"),
            )
            h.expect(
                centre.received.get(timeout=h.TIMEOUT_SECONDS),
                ("site/centre", "retained"),
            )
            payloads = [*map(str, range(COUNT)), "end"]
            for payload in payloads:
                if payload == str(COUNT // 3):
                    doomed.kill()
                edge.send(payload)
                centre.send(payload)
            # An echo would appear as a repeated message.
            for peer in edge, centre:
                h.expect(
                    peer.receive_until_end(),
                    {"site/edge": payloads, "site/centre": payloads},
                )
                peer.client.disconnect()


for version in "", "mqttv31", "mqttv50":
    with h.check(
        f"a Mosquitto bridge in both directions, with {version or 'default settings'}"
    ):
        bridge(version and f"bridge_protocol_version {version}")

with h.check("mosquitto_sub reads $SYS with MQTT 3.1"), h.cluster("mqtt") as cluster:
    address = ["-h", "127.0.0.1", "-p", cluster[0].port("mqtt"), "-V", "mqttv31"]
    assert h.output("mosquitto_sub", *address, "-t", "$SYS/#", "-C", 1).startswith(
        "tidelog version "
    )
    # The second value is a periodic update.
    uptimes = h.output(
        "mosquitto_sub", *address, "-t", "$SYS/broker/uptime", "-C", 2
    ).split()
    assert int(uptimes[0]) < int(uptimes[2]), uptimes

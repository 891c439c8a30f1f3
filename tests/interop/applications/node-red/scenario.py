"""A Node-RED flow that relays messages from one broker to another, with a birth message and a will."""

import json
import queue
import tempfile
from pathlib import Path

import harness as h
from paho.mqtt import client as mqtt

COUNT = 300
SETTINGS = """module.exports = {
  uiHost: "127.0.0.1", httpAdminRoot: false, httpNodeRoot: false, credentialSecret: false,
  telemetry: { enabled: false, updateNotification: false },
  externalModules: { autoInstall: false, palette: { allowInstall: false } },
};"""


def flows(source: h.Broker, target: h.Broker) -> list[dict]:
    def broker(name: str, of: h.Broker, **more: object) -> dict:
        node = {"id": name, "type": "mqtt-broker", "broker": "127.0.0.1"}
        return (
            node
            | {"port": of.port("mqtt"), "keepalive": 60, "cleansession": True}
            | more
        )

    status = {f"{kind}Topic": "node-red/status" for kind in ("birth", "will")}
    status |= {
        f"{kind}{key}": value
        for kind in ("birth", "will")
        for key, value in (("Qos", "1"), ("Retain", "true"))
    }
    return [
        {"id": "flow", "type": "tab"},
        broker(
            "source",
            source,
            protocolVersion="5",
            birthPayload="online",
            willPayload="offline",
            **status,
        ),
        broker("target", target, protocolVersion="3", compatmode=True),
        {
            "id": "in",
            "z": "flow",
            "type": "mqtt in",
            "broker": "source",
            "topic": "plant/+/raw",
            "qos": "2",
            "datatype": "auto-detect",
            "wires": [["out"]],
        },
        {
            "id": "out",
            "z": "flow",
            "type": "mqtt out",
            "broker": "target",
            "topic": "plant/relayed",
            "qos": "2",
            "retain": "",
            "wires": [],
        },
    ]


def main(brokers: list[h.Broker], directory: Path) -> None:
    h.tidelog(brokers[0], "topic", "create", "mqtt")
    doomed, first, second = h.leader_first(brokers, "mqtt")
    (directory / "settings.js").write_text(SETTINGS)
    (directory / "flows.json").write_text(json.dumps(flows(first, second)))
    received: queue.Queue[str] = queue.Queue()
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
    client.on_message = lambda _client, _data, message: received.put(
        message.payload.decode()
    )
    client.connect("127.0.0.1", second.port("mqtt"))
    client.loop_start()
    client.subscribe([("node-red/status", 1), ("plant/relayed", 2)])

    def receive() -> str:
        return received.get(timeout=h.TIMEOUT_SECONDS)

    def is_relaying() -> bool:
        client.publish("plant/oven/raw", "probe", qos=2).wait_for_publish()
        return not received.empty()

    command = [
        "node",
        "node_modules/node-red/red.js",
        "--no-telemetry",
        "--port",
        h.free_port(),
    ]
    with h.Process(
        *command,
        "--userDir",
        directory,
        "--settings",
        directory / "settings.js",
        "flows.json",
    ) as node_red:
        h.expect(receive(), "online")
        h.until("the flow's subscription", is_relaying)
        for number in range(COUNT):
            sent = client.publish("plant/oven/raw", number, qos=2)
            if number == COUNT // 3:
                doomed.kill()
            sent.wait_for_publish(h.TIMEOUT_SECONDS)
        numbers = (int(it) for it in iter(receive, None) if it != "probe")
        h.expect([next(numbers) for _ in range(COUNT)], list(range(COUNT)))
        node_red.child.kill()
        h.expect(receive(), "offline")


with (
    h.check(
        "Node-RED relays each message once and in order, while the topic's leader is killed"
    ),
    h.cluster("mqtt") as cluster,
    tempfile.TemporaryDirectory() as temporary,
):
    main(cluster, Path(temporary))

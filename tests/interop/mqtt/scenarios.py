"""Mosquitto's clients, Paho and MQTT.js: the guide's example, a killed leader, and TLS.

Usage: scenarios.py TIDELOG BUILT
"""

import json
import queue
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

import paho.mqtt.client as paho
from report import check, expect, failures
from temporary import cluster
from tidelog import Node

GUIDE = Path(__file__).parents[3] / "docs/guides/mqtt.md"
TIMEOUT_SECONDS = 90
MESSAGES = 400


def output(*command: object) -> str:
    return subprocess.check_output(
        [str(word) for word in command], text=True, timeout=TIMEOUT_SECONDS
    )


def guide(binary: str, broker: Node) -> None:
    example = GUIDE.read_text().split("```console\n")[1].split("```")[0]
    for step in example.split("$ ")[1:]:
        line, expected = step.split("\n", 1)
        words = shlex.split(line.replace("1883", str(broker.port("mqtt"))))
        if words[0] == "tidelog":
            words = [binary, *words[1:], "--bootstrap", broker.kafka]
        expect(output(*words), expected)


def offline_session(brokers: list[Node], version: str) -> None:
    first, second, third = (
        f"-h 127.0.0.1 -p {it.port('mqtt')} -V {version} -q 2 -t {version}".split()
        for it in brokers
    )
    output("mosquitto_sub", *first, "-c", "-i", version, "-E")
    output("mosquitto_pub", *second, "-m", "waited")
    expect(output("mosquitto_sub", *third, "-c", "-i", version, "-C", 1), "waited\n")


def killed_leader(binary: str, built: str, brokers: list[Node]) -> None:
    """Both clients start at the leader, and keep their sessions on the other brokers."""
    described = output(
        binary,
        "topic",
        "describe",
        "mqtt",
        "--output=json",
        "--bootstrap",
        brokers[0].kafka,
    )
    leader_id = json.loads(described)["partitions"][0]["leader"]
    leader, second, third = sorted(brokers, key=lambda broker: broker.id != leader_id)
    command = [
        "node",
        f"{built}/subscriber.js",
        str(leader.port("mqtt-websocket")),
        str(third.port("mqtt-websocket")),
    ]
    client = paho.Client(paho.CallbackAPIVersion.VERSION2, "paho", clean_session=False)
    completed = []

    def on_publish(*_: object) -> None:
        completed.append(True)
        if len(completed) == MESSAGES // 4:
            leader.kill()

    client.on_publish = on_publish
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as subscriber:
        expect(subscriber.stdout.readline(), "subscribed\n")
        client.connect("127.0.0.1", leader.port("mqtt"))
        sent = [*map(str, range(MESSAGES)), "end"]
        for payload in sent:
            client.publish("numbers", payload, qos=2)
        while subscriber.poll() is None:
            if client.loop(0.1) != paho.MQTT_ERR_SUCCESS:
                client.connect("127.0.0.1", second.port("mqtt"))
        expect(subscriber.stdout.read().split(), sent)
        expect(client.port, second.port("mqtt"))
    client.disconnect()


def with_certificates(binary: str, files: str) -> None:
    for names in ["ca"], ["broker", "localhost"], ["client", "ann"]:
        output(binary, "cert", *names, "--dir", files)
    authority, certificate = f"{files}/ca.pem", f"{files}/ann.pem"
    settings = [
        "listener.security.protocol.map=PLAINTEXT:SSL",
        "ssl.client.auth=requested",
        "ssl.keystore.type=PEM",
        f"ssl.keystore.location={files}/localhost.pem",
        "ssl.truststore.type=PEM",
        f"ssl.truststore.location={authority}",
        "ssl.principal.mapping.rules=RULE:^CN=([^,]+).*$/$1/",
        "mqtt.routes={user}/#=devices",
    ]
    with cluster(binary, "mqtt", *settings, brokers=1) as (broker,):
        events, payload = queue.Queue(), "x" * 100_000
        client = paho.Client(
            paho.CallbackAPIVersion.VERSION2,
            protocol=paho.MQTTv5,
            transport="websockets",
        )
        client.tls_set(authority, certificate)
        client.on_subscribe = lambda *given: events.put(
            [code.value for code in given[3]]
        )
        client.on_message = lambda *given: events.put(given[2].payload.decode())
        client.connect("localhost", broker.port("mqtt-websocket"))
        client.subscribe([("ann/#", 1), ("bob/#", 1)])
        client.loop_start()
        expect(events.get(timeout=TIMEOUT_SECONDS), [1, 0x87])
        tls = ["--cafile", authority, "--cert", certificate, "--key", certificate]
        output(
            "mosquitto_pub",
            "-L",
            f"mqtts://localhost:{broker.port('mqtt')}/ann/a",
            *tls,
            "-q",
            1,
            "-m",
            payload,
        )
        expect(events.get(timeout=TIMEOUT_SECONDS) == payload, True)
        client.disconnect()
        client.loop_stop()


def main(binary: str, built: str) -> None:
    with cluster(binary, "mqtt") as brokers:
        with check("the example of the MQTT guide"):
            guide(binary, brokers[0])
        for version in "mqttv311", "mqttv5":
            with check(
                f"mosquitto_sub resumes its session on another broker: {version}"
            ):
                offline_session(brokers, version)
        with check(
            "QoS 2 from Paho to MQTT.js over WebSocket, their broker killed: each number once, in order"
        ):
            killed_leader(binary, built, brokers)
    with (
        check(
            "client certificates: mosquitto_pub over TLS, Paho over secure WebSocket"
        ),
        tempfile.TemporaryDirectory() as files,
    ):
        with_certificates(binary, files)
    sys.exit(bool(failures))


if __name__ == "__main__":
    main(*sys.argv[1:])

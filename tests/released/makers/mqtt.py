"""MQTT sessions, wills, retained messages and shared subscriptions."""

import paho.mqtt.client as paho
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from .context import HOST, Context, expect, until

# 136 years.
LONGEST_SECONDS = 2**32 - 1
SETTINGS: dict[str, str | int] = {
    "mqtt.routes": "state/#=mqtt-state,#=mqtt",
    "mqtt.session.expiry.max.seconds": LONGEST_SECONDS,
}


class Session(paho.Client):
    """A persistent session that acknowledges only on request, and never sends PUBREL."""

    def __init__(self, context: Context, client_id: str) -> None:
        super().__init__(
            paho.CallbackAPIVersion.VERSION2,
            client_id,
            protocol=paho.MQTTv5,
            manual_ack=True,
        )
        self.broker_port = context.ports["mqtt.listeners"]
        self.deliveries: list[paho.MQTTMessage] = []
        self.subscribed: list[int] = []
        self.unreleased: list[int] = []
        self.on_message = lambda _, __, message: self.deliveries.append(message)
        self.on_subscribe = lambda _, __, mid, *___: self.subscribed.append(mid)

    def _send_pubrel(self, mid: int) -> paho.MQTTErrorCode:
        self.unreleased.append(mid)
        return paho.MQTT_ERR_SUCCESS

    def open(self) -> "Session":
        properties = Properties(PacketTypes.CONNECT)
        properties.SessionExpiryInterval = LONGEST_SECONDS
        self.connect(HOST, self.broker_port, clean_start=False, properties=properties)
        self.loop_start()
        until("CONNACK", self.is_connected)
        return self

    def follow(self, topic_filter: str) -> None:
        _, mid = self.subscribe(topic_filter, qos=1)
        until("SUBACK", lambda: mid in self.subscribed)

    def send(self, topic: str, payload: str, retain: bool = False) -> None:
        properties = Properties(PacketTypes.PUBLISH)
        properties.UserProperty = ("unit", "celsius")
        sent = self.publish(topic, payload, 1, retain, properties)
        until("PUBACK", sent.is_published)

    def close(self, reason: str = "Normal disconnection") -> None:
        self.disconnect(paho.ReasonCode(PacketTypes.DISCONNECT, reason))
        self.loop_stop()


def write(context: Context, stage: str) -> None:
    device = Session(context, f"{stage}-device")
    will = Properties(PacketTypes.WILLMESSAGE)
    will.WillDelayInterval = LONGEST_SECONDS
    device.will_set(f"{stage}/will", "gone", qos=1, properties=will)
    device.open().close("Disconnect with will message")

    writer = Session(context, f"{stage}-writer").open()
    for name, payload in [("oven", "20"), ("oven", "231"), ("door", "1"), ("door", "")]:
        writer.send(f"state/{stage}/{name}", payload, retain=True)
    # Without their records, the retained messages exist only in the keyed store.
    context.tidelog("topic delete-records mqtt-state --before end")

    worker = Session(context, f"{stage}-worker").open()
    worker.follow(f"$share/workers/{stage}/jobs")
    worker.close()
    writer.send(f"{stage}/jobs", "shared")

    reader = Session(context, f"{stage}-reader").open()
    reader.follow(f"{stage}/alerts/#")
    for payload in ["acknowledged", "in flight"]:
        writer.send(f"{stage}/alerts/fire", payload)
    until("two deliveries", lambda: len(reader.deliveries) == 2)
    reader.ack(reader.deliveries[0].mid, 1)
    context.values[f"mqtt.{stage}.in_flight"] = reader.deliveries[1].mid
    reader.close()
    writer.send(f"{stage}/other", "not subscribed")
    writer.send(f"{stage}/alerts/fire", "queued")

    sent = writer.publish(f"{stage}/alerts/fire", "exactly once", qos=2)
    until("PUBREC", lambda: writer.unreleased)
    expect(writer.unreleased, [sent.mid])
    context.values[f"mqtt.{stage}.unreleased"] = sent.mid
    writer.close()

"""The progress of queues, and the state of Redis's and MQTT's clients."""

from .kind import Kind, Operation
from .wire import Mqtt, Redis, Stomp, chunks, expect, string


class StreamKind(Kind):
    usual_size = 5000

    def settings(self) -> dict[str, object]:
        return {"redis.listeners": self.broker.extra_address}

    def connect(self) -> None:
        self.redis = Redis(self.broker.extra_port)

    def prepare(self) -> None:
        self.redis.call("XGROUP CREATE stream workers 0 MKSTREAM")

    def append_pairs(self, count: int) -> str:
        """Returns the id of each pair's second entry, so that no two of them form a range."""
        ids = self.redis.pipeline(["XADD stream * field value"] * (2 * count))
        return b" ".join(ids[1::2]).decode()


class DeletedEntries(StreamKind):
    name = "deleted-entries"

    def add(self, numbers: range) -> None:
        for chunk in chunks(numbers, 500):
            deleted = self.redis.call(f"XDEL stream {self.append_pairs(len(chunk))}")
            expect(deleted == len(chunk), deleted)

    def operations(self) -> list[Operation]:
        return [
            *super().operations(),
            Operation(
                "read an entry", lambda: self.redis.call("XRANGE stream - + COUNT 1")
            ),
        ]


class PendingEntries(StreamKind):
    """Unfinished messages alternate with finished ones."""

    name = "pending-entries"

    def add(self, numbers: range) -> None:
        for chunk in chunks(numbers, 500):
            ids = self.append_pairs(len(chunk))
            while self.redis.call("XREADGROUP GROUP workers worker STREAMS stream >"):
                pass
            finished = self.redis.call(f"XACK stream workers {ids}")
            expect(finished == len(chunk), finished)

    def operations(self) -> list[Operation]:
        return [
            *super().operations(),
            Operation(
                "summarize all",
                lambda: self.redis.call("XPENDING stream workers"),
                is_on_all=True,
            ),
        ]


class StompKind(Kind):
    def settings(self) -> dict[str, object]:
        return {"stomp.listeners": self.broker.extra_address}

    def connect(self) -> None:
        self.stomp = Stomp(self.broker.extra_port)


class DelayedMessages(StompKind):
    name, usual_size = "delayed-messages", 5000

    def connect(self) -> None:
        super().connect()
        self.stomp.pipeline(["SUBSCRIBE id:0 destination:/queue/later"])

    def add(self, numbers: range) -> None:
        for chunk in chunks(numbers, 500):
            self.stomp.pipeline(
                f"SEND destination:/queue/later AMQ_SCHEDULED_DELAY:{3_600_000 + n}"
                for n in chunk
            )


class TemporaryQueues(StompKind):
    name, usual_size = "temporary-queues", 200
    survives_restart = False

    def connect(self) -> None:
        self.owners: list[Stomp] = []

    def add(self, numbers: range) -> None:
        for chunk in chunks(numbers, 100):
            self.owners.append(Stomp(self.broker.extra_port))
            self.owners[-1].pipeline(
                f"SUBSCRIBE id:{n} destination:/temp-queue/q{n}" for n in chunk
            )


class MqttKind(Kind):
    def settings(self) -> dict[str, object]:
        return {"mqtt.listeners": self.broker.extra_address}

    def connect(self) -> None:
        self.mqtt = Mqtt(self.broker.extra_port, "growth")
        self.mqtt.receive(Mqtt.CONNACK)


class Sessions(MqttKind):
    """Stored sessions with one subscription each, whose clients have disconnected."""

    name, usual_size = "mqtt-sessions", 500

    def add(self, numbers: range) -> None:
        for chunk in chunks(numbers, 100):
            clients = [
                Mqtt(self.broker.extra_port, f"d{n}", is_clean=False) for n in chunk
            ]
            for n, client in zip(chunk, clients, strict=True):
                client.receive(Mqtt.CONNACK)
                client.subscribe(f"site/{n}/#", 1)
            for client in clients:
                client.receive(Mqtt.SUBACK)

    def operations(self) -> list[Operation]:
        return [
            *super().operations(),
            Operation(
                "publish to one", lambda: self.mqtt.publish(["site/0/d0"], retain=False)
            ),
        ]


class Retained(MqttKind):
    name, usual_size = "retained-messages", 10_000

    def add(self, numbers: range) -> None:
        for chunk in chunks(numbers, 1000):
            self.mqtt.publish([f"site/{n}/d{n}" for n in chunk], retain=True)

    def subscribe(self, pattern: str) -> None:
        self.mqtt.subscribe(pattern, 0)
        self.mqtt.receive(Mqtt.PUBLISH)
        self.mqtt.send(Mqtt.UNSUBSCRIBE, 2, b"\0\2" + string(pattern))
        self.mqtt.receive(Mqtt.UNSUBACK)

    def operations(self) -> list[Operation]:
        return [
            Operation("subscribe to site/7/#", lambda: self.subscribe("site/7/#")),
            # This filter must be compared with every name.
            Operation(
                "subscribe to site/+/d7",
                lambda: self.subscribe("site/+/d7"),
                is_on_all=True,
            ),
            *super().operations(),
        ]


KINDS: list[type[Kind]] = [
    DeletedEntries,
    PendingEntries,
    DelayedMessages,
    TemporaryQueues,
    Sessions,
    Retained,
]

"""Three clusters of one broker each.

`active` has taken over from `sealed` by a promotion, and has the messaging and tiering features.
`standby` copies everything of `active`.
"""

import shutil
import signal
from pathlib import Path

from ..broker import Broker, Settings, free_port
from ..context import CHECKPOINT, HOST, JOURNAL, Context
from ..features import LISTENERS
from ..receiver import Receiver
from . import documents, mqtt, owners, queues, rabbitmq, standby, streams, tiering

# In the order of their names as link sources, which `Cluster::start_linked` gives them.
SITES = ["active", "standby", "sealed"]
STORE = "former-store"
DIRECTORIES = [*SITES, STORE]


def listen(broker: Broker) -> Context:
    ports = {name: free_port() for name in [*LISTENERS, owners.SASL]}
    addresses: Settings = {name: f"{HOST}:{ports[name]}" for name in LISTENERS}
    plain, sasl = addresses["amqp.listeners"], f"{HOST}:{ports[owners.SASL]}"
    addresses["amqp.listeners"] = f"PLAINTEXT://{plain},SASL_PLAINTEXT://{sasl}"
    broker.add_settings(addresses | {"sasl.enabled.mechanisms": "PLAIN"})
    return Context(broker.tidelog, ports | {"http.listener": broker.http})


def write(
    binary: Path, room: Path, archive: Path, settings: Settings
) -> tuple[Context, Context]:
    """Returns the contexts of `active` and `standby`."""
    brokers = [Broker(binary, room / name, settings) for name in SITES]
    active, mirror, sealed = brokers
    for broker in brokers:
        for index, source in enumerate(brokers):
            name = f"link.source.c{index}.bootstrap.servers"
            broker.add_settings({name: source.bootstrap})
    context, mirrored, receiver = listen(active), listen(mirror), Receiver()
    store = tiering.store_settings(archive / STORE)
    active.add_settings(store | {"webhook.targets": receiver.address})
    tiering.fill_store(Broker(binary, room / "former", settings | store))

    for stage, end in [(CHECKPOINT, signal.SIGTERM), (JOURNAL, signal.SIGKILL)]:
        with mirror.running(end), active.running(end):
            if stage == CHECKPOINT:
                with sealed.running(signal.SIGKILL):
                    standby.promote(context, sealed.tidelog)
            for maker in [documents, mqtt, queues, rabbitmq, streams, tiering]:
                maker.write(context, stage)
            owners.write(context, stage, receiver)
            standby.write(context, stage, mirrored)
            if stage == JOURNAL:
                for maker in [documents, owners, queues, rabbitmq]:
                    maker.describe(context)
    for name, broker in zip(SITES, brokers, strict=True):
        shutil.copytree(broker.data, archive / name)
    with mirror.running(signal.SIGKILL):
        standby.describe(mirrored)
    return context, mirrored

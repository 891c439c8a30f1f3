"""The suite of RabbitMQ."""

import contextlib
from collections.abc import Iterator
from random import Random

from pika import spec

from ..framework.script import Script, Step
from ..framework.servers import Broker, Servers
from ..framework.suite import Sides, Suite
from ..framework.trial import Driver
from . import administration
from .avoided import AVOIDED
from .client import Client
from .differences import DIFFERENCES
from .driver import BARRIER_ARGUMENTS, BARRIER_QUEUE, drive
from .generator import Generator
from .outline import Outline
from .races import RACES
from .server import Ports, start_rabbitmq

ADMINISTRATION_SHARE = 0.2


def _driver(unsecured: Ports, secured: Ports) -> Driver:
    return lambda script, trial: (
        administration.drive(secured, script, trial)
        if administration.is_own(script)
        else drive(unsecured, script, trial)
    )


def _ports(brokers: list[Broker]) -> Ports:
    amqp = [broker.port("amqp") for broker in brokers]
    return Ports(amqp, brokers[0].port("amqp-management"))


class RabbitMq(Suite):
    reference = "RabbitMQ"
    pages = ("amqp.md",)
    differences = DIFFERENCES
    jobs = 24

    def generate(self, random: Random) -> Script:
        # The choice draws from a copy, so that it does not change the scripts of the other generator.
        if Random(repr(random.getstate())).random() < ADMINISTRATION_SHARE:
            return administration.Generator(random).script()
        return Generator(random, self.admits).script()

    def admits(self, script: Script) -> bool:
        if administration.is_own(script):
            return True
        outline = Outline(script)
        return not any(applies(outline) for applies in (*RACES, *AVOIDED))

    def simplify(self, step: Step) -> Iterator[Step]:
        if len(step.get("ids", ())) > 1:
            yield step | {"ids": step["ids"][:1]}
            yield step | {"ids": step["ids"][:-1]}
        for name in "properties", "headers", "arguments", "flags", "size", "mandatory":
            if name in step:
                yield {key: step[key] for key in step if key != name}
        yield from super().simplify(step)

    @contextlib.contextmanager
    def start(self, servers: Servers) -> Iterator[Sides]:
        rabbitmq = start_rabbitmq(servers, servers.installation / "server")
        connection = Client("setup", rabbitmq.amqp[0]).channel()
        connection.call(
            spec.Queue.Declare(
                queue=BARRIER_QUEUE, durable=True, arguments=BARRIER_ARGUMENTS
            )
        )
        connection.close()
        unsecured = _ports(servers.tidelog("amqp"))
        secured = _ports(servers.tidelog("amqp", administration.SETTINGS))
        administration.wait_for_administrator(secured)
        yield Sides(_driver(rabbitmq, rabbitmq), _driver(unsecured, secured))


SUITE = RabbitMq()

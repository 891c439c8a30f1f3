"""What the benchmark needs to know about a kind of state."""

from collections.abc import Callable
from dataclasses import dataclass

from .broker import Broker
from .kafka import Kafka


@dataclass
class Operation:
    name: str
    run: Callable[[], object]
    is_on_all: bool = False
    # Whether a named case limits the unrelated client's wait, which then has several samples.
    has_wait_limit: bool = False


class Kind:
    """The things of a kind are numbered from 0 up to `size`."""

    name: str
    usual_size: int
    survives_restart = True
    # The longest interval of the tasks that react to this kind's writes.
    settle_seconds = 5
    # The samples of the idle broker at the larger size.
    idle_periods = 1

    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.size = 0
        self.last_unused = 10_000_000

    @property
    def kafka(self) -> Kafka:
        return self.broker.kafka

    def unused(self) -> int:
        """A number that no thing has had."""
        self.last_unused += 1
        return self.last_unused

    def add_one(self) -> None:
        number = self.unused()
        self.add(range(number, number + 1))

    def settings(self) -> dict[str, object]:
        return {}

    def connect(self) -> None:
        """Runs after each start of the broker."""

    def prepare(self) -> None:
        """Runs once, before the first things are added."""

    def add(self, numbers: range) -> None:
        raise NotImplementedError

    def operations(self) -> list[Operation]:
        return [Operation("add one", self.add_one)]

    def check_loaded(self) -> None:
        """Raises `Refused` until a restarted broker serves this state."""
        self.operations()[0].run()

    def close(self) -> None:
        """Ends the processes that the kind has started."""


class ListedKind(Kind):
    """A kind whose things one request can list."""

    def list_all(self) -> None:
        """Raises `Refused` if things are missing."""
        raise NotImplementedError

    def operations(self) -> list[Operation]:
        return [
            *super().operations(),
            Operation("list all", self.list_all, is_on_all=True),
        ]

    def check_loaded(self) -> None:
        self.list_all()

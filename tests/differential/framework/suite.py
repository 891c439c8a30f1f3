"""What a suite provides."""

import abc
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from random import Random

from .differences import Difference
from .script import Script, Step
from .servers import Servers
from .trial import Driver


@dataclass(frozen=True)
class Sides:
    reference: Driver
    tidelog: Driver


class Suite(abc.ABC):
    # The name of the real broker or the model, as in the heading of the list of differences.
    reference: str
    # The files in docs/reference that have those lists.
    pages: Sequence[str]
    differences: Sequence[Difference] = ()
    # How many scripts run at once without --jobs.
    jobs = 8
    # If False, each job calls `start` for servers of its own, as a stepped clock requires.
    shares_servers = True

    @abc.abstractmethod
    def generate(self, random: Random) -> Script:
        """A script that depends only on `random`."""

    @abc.abstractmethod
    def start(self, servers: Servers) -> AbstractContextManager[Sides]:
        """Starts both sides. Several threads call the drivers at once if `shares_servers` is set."""

    def admits(self, script: Script) -> bool:
        """Whether the shrinker may try this script. Reject those that the generator avoids on purpose."""
        return True

    def simplify(self, step: Step) -> Iterator[Step]:
        """Simpler variants of a step. By default, each lacks one entry of one of the step's nested objects."""
        for name, value in step.items():
            if isinstance(value, dict):
                for omitted in value:
                    yield step | {name: {k: value[k] for k in value if k != omitted}}

"""Further builds or configurations of Tidelog as systems of their own: `--variant`."""

import dataclasses
import re
import shutil
from argparse import ArgumentTypeError, Namespace
from pathlib import Path
from typing import Any

from . import clusters

SYNTAX = "NAME=FILE[,KEY=VALUE...]"
# The name of a variant is also the name of its directory.
NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
ENVIRONMENT_VARIABLE = re.compile(r"[A-Z_][A-Z0-9_]*")


@dataclasses.dataclass(frozen=True)
class Variant:
    """`environment` and `settings` hold KEY=VALUE."""

    name: str
    program: Path
    environment: list[str]
    settings: list[str]


def parse(text: str) -> Variant:
    """A key in capitals is an environment variable, and any other is a broker setting."""
    name, _, rest = text.partition("=")
    file, *pairs = rest.split(",")
    if not NAME.fullmatch(name) or not file or not all("=" in p[1:] for p in pairs):
        raise ArgumentTypeError(f"{text!r} does not have the form {SYNTAX}")
    program = Path(file).absolute()
    if not shutil.which(program):
        raise ArgumentTypeError(f"{program} is not an executable file")
    environment = [p for p in pairs if ENVIRONMENT_VARIABLE.fullmatch(p.split("=")[0])]
    settings = [pair for pair in pairs if pair not in environment]
    return Variant(name, program, environment, settings)


def system(variant: Variant) -> type[clusters.Tidelog]:
    class Build(clusters.Tidelog):
        name = title = variant.name

        def __init__(self, options: Namespace, *args: Any, **kwargs: Any) -> None:
            own = {
                "tidelog": variant.program,
                "tidelog_set": options.tidelog_set + variant.settings,
            }
            super().__init__(Namespace(**vars(options) | own), *args, **kwargs)

        def command(self, broker: int) -> list[Any]:
            # env replaces itself with the broker, which therefore keeps the process ID.
            return ["env", *variant.environment, *super().command(broker)]

    return Build

"""Another build of Tidelog as a system of its own, to find regressions."""

from argparse import Namespace
from typing import Any

from . import clusters


class Baseline(clusters.Tidelog):
    """Runs the binary that `--baseline` names."""

    name = "baseline"
    title = "Baseline"

    def __init__(self, options: Namespace, *args: Any, **kwargs: Any) -> None:
        own = Namespace(**vars(options) | {"tidelog": options.baseline})
        super().__init__(own, *args, **kwargs)

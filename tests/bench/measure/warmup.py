"""Warms a cluster up with the loads that will be measured on it.

A JVM needs minutes under load to compile its hot paths, and its throughput rises severalfold in that time.
"""

import dataclasses
import time
from collections.abc import Callable, Collection, Sequence

Sample = dict[str, float]

AGREEING_SAMPLES = 3
TOLERANCE = 0.10


@dataclasses.dataclass(frozen=True)
class WarmUp:
    """The outcome of a warm-up."""

    seconds: float
    samples: list[Sample]
    # The figures whose last samples still disagreed when the time ran out.
    unstable: list[str]

    def summary(self) -> str:
        duration = f"warmed up for {self.seconds:.0f} s, {len(self.samples)} samples"
        agreement = f"the last {AGREEING_SAMPLES} within {TOLERANCE:.0%}"
        if self.unstable:
            return f"{duration}; NOT {agreement}: {', '.join(self.unstable)}"
        return f"{duration}, {agreement}"


def unstable_figures(samples: Sequence[Sample], figures: Collection[str]) -> list[str]:
    """Those of `figures` that were sampled, and whose last samples do not agree."""
    unstable = []
    for figure in figures:
        if figure not in samples[-1]:
            continue
        last = [sample[figure] for sample in samples[-AGREEING_SAMPLES:]]
        if len(last) < AGREEING_SAMPLES or max(last) > min(last) * (1 + TOLERANCE):
            unstable.append(figure)
    return unstable


def until_stable(
    take_sample: Callable[[], Sample],
    figures: Collection[str],
    min_seconds: float,
    max_seconds: float,
    clock: Callable[[], float] = time.monotonic,
) -> WarmUp:
    """Samples for `min_seconds`, then until `figures` agree or `max_seconds` have passed."""
    start = clock()
    samples = []
    while True:
        samples.append(take_sample())
        seconds = clock() - start
        unstable = unstable_figures(samples, figures)
        if seconds >= max_seconds or (seconds >= min_seconds and not unstable):
            return WarmUp(seconds, samples, unstable)

"""Samples several systems in turn, so that a slow period of the machine affects all of them."""

import argparse
import contextlib
import functools
import time
from collections.abc import Callable, Sequence
from typing import Any

from . import options, warmup
from .cases import FreshScene, WarmScene
from .report import Samples

# Between the ports of clusters that run at the same time.
PORT_STEP = 10
# The client ports of further clusters would be the peer ports of the first.
MAX_SYSTEMS = 10


def on_fresh_clusters(
    scene: FreshScene,
    systems: Sequence[Any],
    arguments: argparse.Namespace,
    samples: Samples,
) -> None:
    """Starts a new cluster for every sample."""
    chosen = [case for case in scene.cases if case in arguments.cases]
    for number in range(1, arguments.samples + 1):
        for system in systems:
            options.say(f"round {number}: {system.title}: {', '.join(chosen)}")
            for values in scene.play(system, arguments, chosen):
                options.say(f"  {values}")
                samples.add(system.name, values)


def on_warm_clusters(
    scene: WarmScene,
    systems: Sequence[Any],
    arguments: argparse.Namespace,
    samples: Samples,
) -> list[str]:
    """Warms up one cluster per system, then samples each while the others are idle.

    Returns a summary of every JVM's warm-up.
    """
    chosen = [case for case in scene.cases if case in arguments.cases]
    loads = scene.loads(chosen)
    scale = arguments.scale * arguments.warm_up_scale
    warming_up = argparse.Namespace(
        **vars(arguments) | {"warming_up": True, "scale": scale}
    )
    summaries = []
    with contextlib.ExitStack() as running:
        clusters = []
        for index, system in enumerate(filter(scene.supports, systems)):
            ports = {"base_port": arguments.base_port + index * PORT_STEP}
            own = argparse.Namespace(**vars(arguments) | ports)
            cluster = running.enter_context(system(own, **scene.cluster))
            cluster.exec()
            cluster.wait()
            clusters.append(cluster)
            options.say(f"warm-up: {cluster.title}: {', '.join(loads)}")
            sample_loads = functools.partial(sample, scene, cluster, warming_up, loads)
            if not cluster.is_jvm:
                sample_loads()
                continue
            outcome = warmup.until_stable(
                sample_loads, scene.stable, arguments.warm_up, arguments.warm_up_limit
            )
            for values in outcome.samples:
                samples.add(f"{cluster.name} warm-up", values)
            summaries.append(
                f"{cluster.title} ({', '.join(loads)}): {outcome.summary()}"
            )
            options.say(summaries[-1])
        for number in range(1, arguments.samples + 1):
            for cluster in clusters:
                options.say(f"round {number}: {cluster.title}: {', '.join(chosen)}")
                save = functools.partial(samples.add, cluster.name)
                sample(scene, cluster, arguments, chosen, save)
    return summaries


def sample(
    scene: WarmScene,
    cluster: Any,
    arguments: argparse.Namespace,
    chosen: list[str],
    save: Callable[[warmup.Sample], None] = lambda _values: None,
) -> warmup.Sample:
    """Runs the `chosen` cases once, passes each one's values to `save`, and deletes their topics."""
    found: warmup.Sample = {}
    for values in scene.sample(cluster, arguments, chosen):
        if values:
            shown = ", ".join(f"{key} {value:.4g}" for key, value in values.items())
            options.say(f"  {time.strftime('%T')} {shown}")
            save(values)
        found |= values
    cluster.topics.delete_all()
    return found

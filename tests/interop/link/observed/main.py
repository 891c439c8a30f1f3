"""Runs seeded scripts on a source and on a reference cluster. Then promotes the source's standby, and restores its
backup into a new cluster. Clients must observe in both what they observe in the reference."""

import argparse
import logging
import random
import shutil
import signal
import sys
import warnings
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from application import Application, Refused, attempt
from clusters import TIMEOUT, WORK, until
from observation import Observation, differences, observe
from script import STEPS, generate
from sites import FIRST_ROUTES, LATER_ROUTES, Site


class Batch:
    """Seeds that share their clusters."""

    def __init__(self, seeds: range) -> None:
        self.seeds, self.chance = seeds, random.Random(seeds[0])
        self.problems: dict[int, list[str]] = {seed: [] for seed in seeds}
        self.applications: dict[int, list[Application]] = {}

    def each(self, work: Callable[[int], Any]) -> dict[int, Any]:
        with ThreadPoolExecutor(len(self.seeds)) as pool:
            return dict(zip(self.seeds, pool.map(work, self.seeds), strict=True))

    def play(self, first: int, end: int) -> None:
        def play_seed(seed: int) -> None:
            with open(WORK / f"{seed}.script", "a") as log:
                for step in generate(seed)[first:end]:
                    wanted, found = (
                        attempt(step.operation, app, step)
                        for app in self.applications[seed]
                    )
                    print(f"{step}: {found!r}", file=log, flush=True)
                    if found != wanted:
                        self.problems[seed].append(
                            f"source: {step}: {found!r}, expected {wanted!r}"
                        )

        self.each(play_seed)

    def build(self, reference: Site, east: Site, west: Site) -> None:
        """The standby loses its controller, and the source a broker, which returns with other routes for MQTT."""
        self.applications = {
            seed: [Application(site, seed) for site in (reference, east)]
            for seed in self.seeds
        }
        self.play(0, STEPS // 6)
        west.run("link create standby --source east --everything")
        self.play(STEPS // 6, STEPS // 2)
        for site in (east, reference):
            broker = self.chance.choice(site.ids)
            site.keep_consumed()
            site.kill(broker)
            site.settings["mqtt.routes"] = LATER_ROUTES
            site.start(broker)
        self.play(STEPS // 2, STEPS * 2 // 3)
        controller = max(west.metadata()["controllerid"], 1)
        west.kill(controller)
        self.play(STEPS * 2 // 3, STEPS - 5)
        for site in (east, reference):
            site.keep_consumed()
        west.start(controller)
        until("the check", lambda: bool(west.run("link check standby")))
        # The promotion itself must copy the last steps.
        self.play(STEPS - 5, STEPS)

    def compare(
        self, expected: dict[int, Observation], site: Site, is_restored: bool
    ) -> None:
        label = "backup" if is_restored else "standby"
        for seed, found in self.each(
            lambda seed: observe(Application(site, seed), is_restored)
        ).items():
            self.problems[seed] += [
                f"{label}: {line}"
                for line in differences(expected[seed], found, is_restored)
            ]

    def run(self) -> None:
        shutil.rmtree(WORK, ignore_errors=True)
        WORK.mkdir(parents=True)
        with Site("west", 1, LATER_ROUTES) as west:
            with Site("reference", 2, FIRST_ROUTES, brokers=1) as reference:
                with Site("east", 0, FIRST_ROUTES) as east:
                    self.build(reference, east, west)
                    east.run("cluster backup backup")
                    until(
                        "the promotion",
                        lambda: bool(
                            west.run(f"link promote standby --timeout {TIMEOUT}s")
                        ),
                    )
                self.each(lambda seed: self.applications[seed][0].held.close())
                expected = self.each(lambda seed: observe(self.applications[seed][0]))
            for seed, found in expected.items():
                (WORK / f"{seed}.expected").write_text(
                    "".join(f"{key}: {value!r}\n" for key, value in found.items())
                )
            self.compare(expected, west, is_restored=False)
        with Site("restored", 3, LATER_ROUTES) as restored:
            outcome = attempt(restored.run, "cluster restore backup --start-forwarders")
            if isinstance(outcome, Refused):
                for problems in self.problems.values():
                    problems.append(f"backup: {outcome!r}")
                return
            self.compare(expected, restored, is_restored=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--first",
        type=int,
        default=random.randrange(10**6),
        help="the first seed; default: a new one",
    )
    parser.add_argument("--seeds", type=int, default=10, help="the number of seeds")
    parser.add_argument(
        "--batch",
        type=int,
        default=25,
        help="the number of seeds that share their clusters",
    )
    options, failed = parser.parse_args(), 0
    seeds = range(options.first, options.first + options.seeds)
    for start in range(0, len(seeds), options.batch):
        batch = Batch(seeds[start : start + options.batch])
        print(
            f"seeds from {batch.seeds[0]}; scripts and logs are in {WORK}", flush=True
        )
        batch.run()
        for seed, problems in batch.problems.items():
            print(
                f"{'FAIL' if problems else 'pass'} seed {seed}",
                *problems,
                sep="\n  ",
                flush=True,
            )
            failed += bool(problems)
        if any(batch.problems.values()):
            kept = WORK.with_name(f"failed-{batch.seeds[0]}")
            shutil.rmtree(kept, ignore_errors=True)
            print(f"the files are now in {WORK.rename(kept)}")
    print(f"{len(seeds) - failed} passed, {failed} failed")
    return bool(failed)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # The clients log every refusal.
    logging.disable()
    warnings.simplefilter("ignore")
    sys.exit(main())

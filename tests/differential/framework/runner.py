"""Runs the checks of one suite, in the Python environment of that suite."""

import argparse
import contextlib
import functools
import importlib
import queue
import shutil
import tempfile
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path
from random import Random

from .checks import Checks, check_tables
from .installation import directory_of
from .script import parse_script
from .servers import Servers
from .shrinker import Map
from .suite import Sides, Suite

Check = Callable[[Checks], list[str]]


def run_suite(name: str, options: argparse.Namespace) -> None:
    """Prints a line that begins with `pass` or `FAIL` for each check."""
    suite: Suite = importlib.import_module(f"differential.{name}.suite").SUITE
    passed = _report(f"{name}: the list of differences", check_tables(suite))
    checks = dict(_checks(name, suite, options))
    jobs = min(options.jobs or suite.jobs, len(checks))
    directory = Path(tempfile.mkdtemp(prefix="run-", dir=directory_of(name)))
    with contextlib.ExitStack() as stack:
        idle: queue.SimpleQueue[Sides] = queue.SimpleQueue()
        for job in range(jobs):
            if job == 0 or not suite.shares_servers:
                own = directory / str(job)
                own.mkdir()
                servers = Servers(
                    options.binary, options.brokers, directory_of(name), own, stack
                )
                sides = stack.enter_context(suite.start(servers))
            idle.put(sides)

        candidates = ThreadPoolExecutor(options.jobs or suite.jobs)
        stack.callback(candidates.shutdown, wait=False, cancel_futures=True)
        map_all: Map = candidates.map if suite.shares_servers else map

        def run(check: Check) -> list[str]:
            sides = idle.get()
            try:
                return check(Checks(suite, sides, map_all))
            except Exception:  # noqa: BLE001
                return traceback.format_exc().splitlines()
            finally:
                idle.put(sides)

        pool = ThreadPoolExecutor(jobs)
        stack.callback(pool.shutdown, wait=False, cancel_futures=True)
        titles = {pool.submit(run, check): title for title, check in checks.items()}
        for future in as_completed(titles):
            passed &= _report(f"{name}: {titles[future]}", future.result())
    if passed:
        shutil.rmtree(directory)
    else:
        print(f"The servers' logs are in {directory}.")


def _checks(
    name: str, suite: Suite, options: argparse.Namespace
) -> Iterator[tuple[str, Check]]:
    if options.replay:
        script = parse_script(options.replay.read_text())
        yield str(options.replay), functools.partial(Checks.replay, script=script)
        return
    for difference in suite.differences:
        example = functools.partial(Checks.example, difference=difference)
        yield f"known difference {difference.name}", example
    for seed in options.seeds:
        generated = functools.partial(
            Checks.generated,
            script=suite.generate(Random(seed)),
            shrink_seconds=options.shrink_seconds,
            file=directory_of(name) / f"failures/seed-{seed}.jsonl",
        )
        yield f"seed {seed}", generated


def _report(title: str, failure: list[str]) -> bool:
    verdict = "FAIL" if failure else "pass"
    print("\n    ".join([f"{verdict} {title}", *failure]), flush=True)
    return not failure

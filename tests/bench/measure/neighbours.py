"""What others feel: the p99 of clients who write 1,000 records a second, while something else goes on.

Each kind of neighbour has a few rounds in turn with the others, and the median counts: a machine that stands still for
a moment would decide a single one."""

import contextlib
import functools
import os
import statistics
import subprocess
import sys
import threading
import typing
import urllib.request

from . import load
from .clusters import HTTP_PORT

LOGINS = 2000
ROUNDS = 7
ROUND_SECONDS = 4
# Searched through, in records of 1 KiB.
SEARCHED = 2_000_000
PAGE_LIMIT_SECONDS = 120

Kinds = dict[str, typing.Callable[[], typing.ContextManager]]


def felt(cluster, kinds: Kinds) -> dict[str, float]:
    """The p99 beside each kind of neighbour, in ms."""
    found = {kind: [] for kind in kinds}
    for _ in range(ROUNDS):
        for kind, neighbour in kinds.items():
            with neighbour():
                told = load.run(
                    "offer",
                    cluster.bootstrap,
                    topic=cluster.topics.name("others"),
                    rate=1000,
                    seconds=ROUND_SECONDS,
                    size=200,
                    linger="0s",
                )
            found[kind].append(told["ack_ms"]["p99"])
    return {kind: statistics.median(values) for kind, values in found.items()}


# Works for so many milliseconds, and rests for as many.
LOOP = """
import sys, time
work, rest = (int(ms) / 1000 for ms in sys.argv[1:])
while True:
    until = time.perf_counter() + work
    while time.perf_counter() < until:
        pass
    time.sleep(rest)
"""


@contextlib.contextmanager
def busy_processors(loops: int, work_ms: int, rest_ms: int) -> typing.Iterator[None]:
    """Loops of the lowest priority that have nothing to do with any broker: what others feel of them is the machine's
    own doing."""
    command = [
        "nice",
        "-n",
        "19",
        "timeout",
        "60",
        sys.executable,
        "-c",
        LOOP,
        str(work_ms),
        str(rest_ms),
    ]
    busy = [subprocess.Popen(command) for _ in range(loops)]
    try:
        yield
    finally:
        for loop in busy:
            loop.terminate()
            loop.wait()


def beside_logins(cluster) -> dict[str, float]:
    """Many clients log in at once, from what would be another machine."""
    flags = {"clients": LOGINS, "limit": "2m", "aside": True, **cluster.encrypted()}
    # A password that was never checked takes longer.
    load.run("login", cluster.bootstrap, **flags)
    seconds = []

    @contextlib.contextmanager
    def logins():
        with load.Background("login", cluster.bootstrap, **flags) as background:
            yield
            seconds.append(background.result()["seconds"])

    found = felt(
        cluster,
        {
            "before": contextlib.nullcontext,
            "busy": lambda: busy_processors(os.cpu_count() or 1, 1000, 0),
            "others": logins,
        },
    )
    return {
        **{f"logins.{kind}": p99 for kind, p99 in found.items()},
        "logins.seconds": statistics.median(seconds),
    }


def beside_search(cluster) -> dict[str, float]:
    """The console searches a topic for what is not in it, again and again."""
    first = cluster.port(1) + HTTP_PORT
    topic = cluster.topics.name("searched")
    page = f"http://127.0.0.1:{first}/ui/topics/{topic}/search?find=nothing-like-this"

    @contextlib.contextmanager
    def search():
        over = threading.Event()

        def look():
            while not over.is_set():
                with urllib.request.urlopen(page, timeout=PAGE_LIMIT_SECONDS) as answer:
                    while not over.is_set() and answer.read(4096):
                        pass

        looking = threading.Thread(target=look)
        looking.start()
        try:
            yield
        finally:
            over.set()
            looking.join()

    # A search takes some 150 ms of a processor's second, in pieces.
    busy = functools.partial(busy_processors, 1, 10, 55)
    found = felt(
        cluster,
        {"before": contextlib.nullcontext, "busy": busy, "others": search},
    )
    return {f"search.{kind}": p99 for kind, p99 in found.items()}

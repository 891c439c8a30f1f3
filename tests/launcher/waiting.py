"""Polling with a deadline. Times are in seconds, and `interval` is the pause between two attempts."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
Errors = tuple[type[Exception], ...]


class Pending(Exception):
    """A condition of `until` raises this instead of returning false, to explain a timeout."""


def retry(
    action: Callable[[], T], seconds: float, interval: float, tolerate: Errors
) -> T:
    """Repeats the action until it returns. After the deadline, an error in `tolerate` is raised like any other."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return action()
        except tolerate:
            if time.monotonic() > deadline:
                raise
        time.sleep(interval)


def until(
    what: str,
    condition: Callable[[], T | None],
    seconds: float,
    interval: float = 0.05,
    tolerate: Errors = (),
    error: Callable[[str], BaseException] = TimeoutError,
) -> T:
    """Returns the first true value of the condition, or raises `error`. An error in `tolerate` counts as false."""

    def attempt() -> T:
        if value := condition():
            return value
        raise Pending(f"the last result was {value!r}")

    unmet: Errors = (Pending, *tolerate)
    try:
        return retry(attempt, seconds, interval, unmet)
    except unmet as last:
        raise error(f"waited {seconds} s for {what}: {last}") from last

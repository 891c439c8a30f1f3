"""Prints `pass CHECK` or `FAIL CHECK: WHY` for each check."""

import contextlib
import traceback
from collections.abc import Iterator

failures: list[str] = []


@contextlib.contextmanager
def check(name: str) -> Iterator[None]:
    try:
        yield
    except Exception as error:  # noqa: BLE001 - every failure becomes a line
        failures.append(name)
        traceback.print_exc()
        reason = " ".join(f"{type(error).__name__}: {error}".split())
        print(f"FAIL {name}: {reason}", flush=True)
    else:
        print(f"pass {name}", flush=True)


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"{actual!r}, expected {expected!r}")

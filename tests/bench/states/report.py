"""Compares the measurements with their limits, and prints them as Markdown."""

import statistics
from dataclasses import dataclass

from .sampling import IDLE, IDLE_SECONDS, RESTART, Cost, Measurement

RATIO_OF_ONE, RATIO_OF_ALL = 2, 12
# Smaller costs count as these, because their ratios are noise.
CPU_MS_MIN, WRITTEN_BYTES_MIN = 0.25, 8192
# A start may or may not have to prepare journal files.
RESTART_BYTES_MIN = 16 << 20
IDLE_BYTES_MAX = 10_000 * IDLE_SECONDS

Results = dict[str, list[Measurement]]


@dataclass
class Case:
    """Limits on the fields of one operation's `Cost` at the larger size."""

    kind: str
    operation: str
    limits: dict[str, float]


CASES = {
    "idle-producers": Case("producers", IDLE, {"written_bytes": IDLE_BYTES_MAX}),
    "group-start": Case("members", "all join", {"cpu_ms": 1000, "wait_ms": 100}),
    "one-more-user": Case("users", "add one", {"cpu_ms": 3}),
    "retained-wildcard": Case(
        "retained-messages", "subscribe to site/+/d7", {"cpu_ms": 20}
    ),
}


def excesses(operation: str, usual: Cost, large: Cost) -> list[str]:
    ratio = RATIO_OF_ALL if large.is_on_all else RATIO_OF_ONE
    bytes_min = RESTART_BYTES_MIN if operation == RESTART else WRITTEN_BYTES_MIN
    bytes_max = (
        IDLE_BYTES_MAX
        if operation == IDLE
        else ratio * max(usual.written_bytes, bytes_min)
    )
    found = []
    if large.cpu_ms > ratio * max(usual.cpu_ms, CPU_MS_MIN):
        found.append(f"over {ratio} times the CPU time")
    if large.written_bytes > bytes_max:
        found.append(f"over {bytes_max / 1000:,.0f} kB written")
    return found


def row(*cells: str) -> None:
    print("|", " | ".join(cells), "|")


def heading(*cells: str) -> None:
    print()
    row(*cells)
    print("|---" * len(cells) + "|")


def print_costs(results: Results) -> list[str]:
    """Returns the failures."""
    failures = []
    heading(
        "Kind", "Operation", "CPU time, ms", "Written, kB", "Longest wait, ms", "Result"
    )
    for kind, (usual, large) in results.items():
        for operation, before in usual.costs.items():
            after = large.costs[operation]
            found = excesses(operation, before, after)
            failures += [f"{kind}, {operation}: {excess}" for excess in found]
            row(
                kind,
                operation,
                f"{before.cpu_ms:,.2f} → {after.cpu_ms:,.2f}",
                f"{before.written_bytes / 1000:,.0f} → {after.written_bytes / 1000:,.0f}",
                f"{before.wait_ms:,.0f} → {after.wait_ms:,.0f}",
                "; ".join(found) or "ok",
            )
    return failures


def print_memory(results: Results) -> None:
    heading("Kind", "Size", "Memory, MiB", "Bytes for each")
    for kind, (usual, large) in results.items():
        each = (large.memory_bytes - usual.memory_bytes) / (large.size - usual.size)
        memory = (
            f"{usual.memory_bytes / 2**20:,.1f} → {large.memory_bytes / 2**20:,.1f}"
        )
        row(kind, f"{usual.size:,} → {large.size:,}", memory, f"{each:,.0f}")


def print_cases(results: Results) -> list[str]:
    """Returns the failures."""
    failures = []
    heading("Case", "Size", "Quantity", "Median", "Range", "Limit")
    for name, case in CASES.items():
        if case.kind not in results:
            continue
        large = results[case.kind][-1]
        for field, limit in case.limits.items():
            samples = large.costs[case.operation].samples[field]
            value = statistics.median(samples)
            spread = f"{min(samples):,.1f} to {max(samples):,.1f}"
            row(name, f"{large.size:,}", field, f"{value:,.1f}", spread, f"{limit:,}")
            if value > limit:
                failures.append(f"{name}: {field} is above {limit:,}")
    return failures

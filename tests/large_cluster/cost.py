"""The resources that the brokers use."""

import time
from contextlib import suppress
from pathlib import Path
from statistics import mean

from bench.measure import processes
from brokers import Cluster


def threads(pid: int) -> int:
    return len(list(Path(f"/proc/{pid}/task").iterdir()))


def sockets(pid: int) -> int:
    targets = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        # The broker may close a descriptor meanwhile.
        with suppress(FileNotFoundError):
            targets.add(str(descriptor.readlink()))
    return sum(target.startswith("socket:") for target in targets)


def proportional_mib(pid: int) -> float:
    """Unlike resident sizes, these add up, because the brokers divide the pages of their binary."""
    words = Path(f"/proc/{pid}/smaps_rollup").read_text().split()
    return int(words[words.index("Pss:") + 1]) / 1024


def print_cost(cluster: Cluster, seconds: int) -> None:
    """Measures the CPU time over `seconds`, and the other resources at their end."""
    cluster.check_running()
    pids = [process.pid for process in cluster.processes.values()]
    began = time.monotonic()
    before = {pid: processes.cpu_seconds([pid]) for pid in pids}
    time.sleep(seconds)
    cluster.check_running()
    elapsed = time.monotonic() - began
    used = [processes.cpu_seconds([pid]) - before[pid] for pid in pids]
    rows: dict[str, list[float]] = {
        "CPU, % of a core": [100 * cpu / elapsed for cpu in used],
        "memory (RSS), MiB": [processes.resident_mib([pid]) for pid in pids],
        "memory (PSS), MiB": [proportional_mib(pid) for pid in pids],
        "threads": [threads(pid) for pid in pids],
        "sockets": [sockets(pid) for pid in pids],
    }
    print(f"  {'':18}{'per broker':>12}{'highest':>12}{'total':>12}")
    for name, values in rows.items():
        print(f"  {name:18}{mean(values):12.1f}{max(values):12.1f}{sum(values):12.1f}")

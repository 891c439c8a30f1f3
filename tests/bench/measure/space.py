"""Bounds the data that a benchmark keeps at one time."""

import contextlib
import os
import shutil
import signal
import sys
import threading
from collections.abc import Iterable
from pathlib import Path
from typing import Self

DISK_LIMIT_BYTES = 20 * 10**9
TMPFS_LIMIT_BYTES = 8 * 10**9
# Batch headers, indexes and journals, as a factor of the records' size.
OVERHEAD = 1.15
BLOCK_BYTES = 512
WATCH_SECONDS = 2


def is_tmpfs(directory: Path) -> bool:
    """Whether `directory`, which need not exist yet, is in memory."""
    lines = Path("/proc/mounts").read_text().splitlines()
    types = {Path(fields[1]): fields[2] for fields in map(str.split, lines)}
    path = directory.resolve()
    mount = next(parent for parent in (path, *path.parents) if parent in types)
    return types[mount] == "tmpfs"


def used_bytes(directory: Path) -> int:
    """The space allocated below `directory`, where brokers may be deleting files."""
    blocks = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                blocks += Path(parent, name).stat().st_blocks
    return blocks * BLOCK_BYTES


def unlinked_bytes(pids: Iterable[int]) -> int:
    """The space still allocated to deleted files that the processes hold open."""
    blocks = {}
    for pid in pids:
        # A process may end, or close a file, at any time.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            for descriptor in Path(f"/proc/{pid}/fd").iterdir():
                with contextlib.suppress(FileNotFoundError):
                    file = descriptor.stat()
                    if file.st_nlink == 0:
                        blocks[file.st_dev, file.st_ino] = file.st_blocks
    return sum(blocks.values()) * BLOCK_BYTES


def limit_bytes(directory: Path) -> int:
    return TMPFS_LIMIT_BYTES if is_tmpfs(directory) else DISK_LIMIT_BYTES


def require(directory: Path, case: str, record_bytes: float) -> None:
    """Exits unless `record_bytes` more, all replicas included, fit into `directory`."""
    limit = limit_bytes(directory)
    available = min(limit - used_bytes(directory), shutil.disk_usage(directory).free)
    needed = record_bytes * OVERHEAD
    if needed > available:
        sys.exit(
            f"{case} needs {needed / 1e9:.1f} GB in {directory}, but only {available / 1e9:.1f} GB "
            f"are available (the limit is {limit / 1e9:.0f} GB); choose another directory with "
            "--work, or less data with --scale, --recovery-gb or --waiting"
        )


class Watch:
    """Ends the program if a load that relies on retention exceeds the limit while the `with` lasts."""

    def __init__(self, directory: Path, pids: list[int]) -> None:
        self.directory, self.pids = directory, pids
        self.highest = 0
        self.done = threading.Event()
        self.thread = threading.Thread(target=self.watch, daemon=True)

    def watch(self) -> None:
        limit = limit_bytes(self.directory)
        while not self.done.wait(WATCH_SECONDS):
            used = used_bytes(self.directory) + unlinked_bytes(self.pids)
            self.highest = max(self.highest, used)
            if used > limit:
                print(
                    f"the brokers hold {used / 1e9:.1f} GB in {self.directory}, and the limit is "
                    f"{limit / 1e9:.0f} GB: retention does not keep up; lower --sustained-seconds",
                    file=sys.stderr,
                )
                os.kill(os.getpid(), signal.SIGTERM)
                return

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.done.set()
        self.thread.join()

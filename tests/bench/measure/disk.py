"""What the disk under a folder has done, and what it can do."""

import contextlib
import mmap
import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

SECTOR_BYTES = 512
WRITE_BYTES = 1 << 20
HUGE_PAGE_BYTES = 2 << 20


def counters(folder: Path) -> dict[str, int]:
    """Bytes so far, for whichever program; nothing where the folder is on no single device."""
    device = folder.stat().st_dev
    stat = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    if not stat.exists():
        return {}
    fields = [int(field) for field in stat.read_text().split()]
    return {
        "read": fields[2] * SECTOR_BYTES,
        "written": fields[6] * SECTOR_BYTES,
    }


def write_synced(path: Path, writes: int) -> None:
    file = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_DIRECT | os.O_DSYNC)
    try:
        # From a huge page: some virtual disks take a third less of memory in small pieces.
        memory = mmap.mmap(-1, 2 * HUGE_PAGE_BYTES, mmap.MAP_PRIVATE)
        with contextlib.suppress(OSError):
            memory.madvise(mmap.MADV_HUGEPAGE)
        data = memoryview(memory)[HUGE_PAGE_BYTES:][:WRITE_BYTES]
        data[:] = os.urandom(WRITE_BYTES)
        for _ in range(writes):
            os.write(file, data)
    finally:
        os.close(file)


def synced_bytes_per_second(folder: Path, files: int, total: int) -> float:
    """Of new files that grow side by side, by synced writes of 1 MiB."""
    paths = [folder / f"synced-{number}" for number in range(files)]
    writes = max(1, total // files // WRITE_BYTES)
    os.sync()
    try:
        began = time.monotonic()
        with ThreadPoolExecutor(files) as pool:
            list(pool.map(write_synced, paths, [writes] * files))
        return files * writes * WRITE_BYTES / (time.monotonic() - began)
    finally:
        for path in paths:
            path.unlink(missing_ok=True)

"""What the disk under a folder has done, and what it can do."""

import contextlib
import mmap
import os
import resource
import shutil
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from itertools import chain
from pathlib import Path

SECTOR_BYTES = 512
WRITE_BYTES = 1 << 20
HUGE_PAGE_BYTES = 2 << 20
# As many as three brokers sync at a time.
SYNCS_MAX = 96
# Of a journal that gets single records.
BLOCK = 4096
FILE_BYTES = 64 << 20
PER_SECOND = 1000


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


def forget_cached(folder: Path) -> None:
    """Takes what is on the disk out of the page cache."""
    os.sync()
    for path in folder.rglob("*"):
        try:
            file = os.open(path, os.O_RDONLY)
        except OSError:
            continue  # removed meanwhile
        try:
            os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
        finally:
            os.close(file)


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


def append_synced(files: list[int], data: bytes, rounds: int) -> None:
    for _ in range(rounds):
        for file in files:
            os.write(file, data)
            os.fdatasync(file)


def segments_alone(
    folder: Path, count: int, batch: int, total: int
) -> dict[str, float]:
    """Bytes a second, and CPU seconds per GB, of files that grow as segments do.

    Each has a folder, and gets a batch in its turn, through the page cache, which is then synced.
    """
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    data, rounds = os.urandom(batch), max(1, total // count // batch)
    threads = min(count, SYNCS_MAX)
    with contextlib.ExitStack() as at_end:
        at_end.callback(shutil.rmtree, folder / "segments", ignore_errors=True)
        files = []
        for number in range(count):
            own = folder / "segments" / str(number)
            own.mkdir(parents=True)
            files.append(os.open(own / "log", os.O_CREAT | os.O_WRONLY))
            at_end.callback(os.close, files[-1])
        os.sync()
        shares = [files[first::threads] for first in range(threads)]
        began, spent = time.monotonic(), os.times().system
        with ThreadPoolExecutor(threads) as pool:
            list(pool.map(lambda share: append_synced(share, data, rounds), shares))
        written = count * rounds * batch
        return {
            "bytes": written / (time.monotonic() - began),
            "cpu_per_gb": (os.times().system - spent) / written * 1e9,
        }


def lateness(path: Path, seconds: float) -> list[float]:
    file = os.open(path, os.O_CREAT | os.O_RDWR | os.O_DIRECT | os.O_DSYNC)
    try:
        # Blocks that were written once are synced sooner, as those of a journal are.
        whole = mmap.mmap(-1, FILE_BYTES)
        os.pwrite(file, whole, 0)
        block = memoryview(whole)[:BLOCK]
        began, late = time.monotonic(), []
        for number in range(int(seconds * PER_SECOND)):
            due = began + number / PER_SECOND
            time.sleep(max(0.0, due - time.monotonic()))
            os.pwrite(file, block, number * BLOCK % FILE_BYTES)
            late.append(time.monotonic() - due)
        return late
    finally:
        os.close(file)
        path.unlink()


def small_writes_ms(folder: Path, writers: int, seconds: float) -> dict[str, float]:
    """How late synced writes of a block end, of programs that make a thousand a second each."""
    paths = [folder / f"synced-{number}" for number in range(writers)]
    with ProcessPoolExecutor(writers) as pool:
        each = pool.map(lateness, paths, [seconds] * writers)
        late = sorted(chain.from_iterable(each))
    shares = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999}
    found = {name: late[int(len(late) * share)] for name, share in shares.items()}
    return {name: at * 1000 for name, at in (found | {"longest": late[-1]}).items()}

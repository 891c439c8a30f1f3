#!/usr/bin/env python3
"""How long the disk takes for what brokers have it do with single records, with nothing of theirs around it.

synced_writes.py FOLDER [WRITERS [SECONDS [AFTER]]]: so many programs (3) write 4 KiB a thousand times a second each, by
direct I/O, durable when the write returns, for so long (12). Tells how late the writes end, from when they were due.
With AFTER, they begin after so many seconds in which others have written as much as the disk takes.
"""

import os
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from measure import disk

# What keeps the disk busy before.
OTHERS = 6
OTHERS_BYTES = 2 << 20


def keep_busy(path: Path, seconds: float) -> None:
    file = os.open(path, os.O_CREAT | os.O_WRONLY)
    try:
        data = os.urandom(OTHERS_BYTES)
        ends, at = time.monotonic() + seconds, 0
        while time.monotonic() < ends:
            os.pwrite(file, data, at)
            os.fdatasync(file)
            at = (at + OTHERS_BYTES) % (1 << 30)
    finally:
        os.close(file)


def main() -> None:
    folder = Path(sys.argv[1])
    writers = int(sys.argv[2] if len(sys.argv) > 2 else 3)
    seconds = float(sys.argv[3] if len(sys.argv) > 3 else 12)
    after = float(sys.argv[4] if len(sys.argv) > 4 else 0)
    others = [folder / f"others-{number}" for number in range(OTHERS)]
    if after:
        with ProcessPoolExecutor(OTHERS) as pool:
            list(pool.map(keep_busy, others, [after] * OTHERS))
    late = disk.small_writes_ms(folder, writers, seconds)
    # Only then: word of free blocks keeps a disk busy as well.
    for path in others:
        path.unlink(missing_ok=True)
    print(", ".join(f"{name} {ms:.2f}" for name, ms in late.items()), "ms")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""What the kernel alone takes for a gigabyte that three brokers take in through the page cache.

kernel_costs.py FOLDER [MIB]: writes MIB (1024) to a file in FOLDER, as a leader does (synced, kept in the page cache)
and as a follower does (synced, forgotten), and sends as much over the loopback. Three rounds, in CPU seconds per GB.
"""

import os
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

WRITE_BYTES = 128 << 10
SYNC_BYTES = 256 << 10
FOLLOWERS = 2


def on_disk(path: Path, total: int, *, keep: bool) -> float:
    file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC)
    try:
        data = os.urandom(WRITE_BYTES)
        began = time.thread_time()
        for at in range(0, total, SYNC_BYTES):
            for part in range(at, at + SYNC_BYTES, WRITE_BYTES):
                os.pwrite(file, data, part)
            os.fdatasync(file)
            if not keep:
                os.posix_fadvise(file, at, SYNC_BYTES, os.POSIX_FADV_DONTNEED)
        return time.thread_time() - began
    finally:
        os.close(file)
        path.unlink()


def send(to: socket.socket, total: int) -> float:
    data = os.urandom(WRITE_BYTES)
    began = time.thread_time()
    with to:
        for _ in range(0, total, WRITE_BYTES):
            to.sendall(data)
    return time.thread_time() - began


def receive(listener: socket.socket) -> float:
    buffer = bytearray(WRITE_BYTES)
    began = time.thread_time()
    connection, _ = listener.accept()
    with connection:
        while connection.recv_into(buffer):
            pass
    return time.thread_time() - began


def over_loopback(total: int) -> tuple[float, float]:
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        ThreadPoolExecutor(1) as pool,
    ):
        received = pool.submit(receive, listener)
        sent = send(socket.create_connection(listener.getsockname()), total)
        return sent, received.result()


def main() -> None:
    path = Path(sys.argv[1]) / "kernel-costs"
    total = int(sys.argv[2] if len(sys.argv) > 2 else 1024) << 20
    for _ in range(3):
        kept, forgotten = (
            on_disk(path, total, keep=keep) * 1e9 / total for keep in (True, False)
        )
        sent, received = (seconds * 1e9 / total for seconds in over_loopback(total))
        # The producer's end of the first connection is not the brokers'.
        brokers = kept + received + FOLLOWERS * (forgotten + sent + received)
        print(
            f"leader's file {kept:.2f}, a follower's {forgotten:.2f}, sending {sent:.2f}, receiving {received:.2f};"
            f" three brokers: {brokers:.1f} CPU-s per GB"
        )


if __name__ == "__main__":
    main()

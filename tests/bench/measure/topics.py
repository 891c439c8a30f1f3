"""The topics of one sample, which are deleted before the next."""

import os
import sys
import time
from typing import Any

from . import load, space

DELETE_TIMEOUT_SECONDS = 120
POLL_SECONDS = 0.1
# Tidelog pauses between two holes for four times as long as the first took, which can be a second on a busy disk.
STALL_SECONDS = 3


class Topics:
    """Names the topics of a cluster. No name is used twice, so no group inherits a state."""

    def __init__(self, cluster: Any) -> None:
        self.cluster = cluster
        self.generation = 0
        self.names: set[str] = set()

    def name(self, purpose: str) -> str:
        """The topic for `purpose` in the current sample. The caller creates it."""
        name = f"{purpose}-{self.generation}"
        self.names.add(name)
        return name

    def delete_all(self) -> None:
        """Deletes the topics, and waits until the brokers have removed their files and freed the blocks."""
        for name in sorted(self.names):
            load.run("delete", self.cluster.bootstrap, topic=name)
        deadline = time.monotonic() + DELETE_TIMEOUT_SECONDS
        while self.has_files():
            if time.monotonic() > deadline:
                used = space.used_bytes(self.cluster.folder)
                sys.exit(
                    f"{self.cluster.title} still has files of deleted topics after "
                    f"{DELETE_TIMEOUT_SECONDS} s; {self.cluster.folder} holds {used / 1e9:.1f} GB"
                )
            time.sleep(POLL_SECONDS)
        if self.names:
            self.await_freed_blocks()
        self.names.clear()
        self.generation += 1
        # Otherwise the file system would finish the deletion during the next sample.
        os.sync()

    def await_freed_blocks(self) -> None:
        """Waits until the brokers hold no blocks of deleted files, or have stopped freeing them.

        Tidelog keeps a deleted file open while it frees the blocks gradually. Kafka frees them as it removes the file.
        """
        began = progressed = time.monotonic()
        before = 0
        while held := space.unlinked_bytes(self.cluster.pids):
            now = time.monotonic()
            if held != before:
                before, progressed = held, now
            if now - progressed > STALL_SECONDS or now - began > DELETE_TIMEOUT_SECONDS:
                print(
                    f"{self.cluster.title} still holds {held / 1e6:.1f} MB of deleted files after "
                    f"{now - began:.0f} s; freeing them may slow down the next case",
                    file=sys.stderr,
                )
                return
            time.sleep(POLL_SECONDS)

    def has_files(self) -> bool:
        """Both Tidelog and Kafka begin the name of a partition's directory with its topic."""
        prefixes = tuple(f"{name}-" for name in self.names)
        return any(
            directory.startswith(prefixes)
            for _, directories, _ in os.walk(self.cluster.folder)
            for directory in directories
        )

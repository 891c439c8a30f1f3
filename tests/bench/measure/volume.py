"""A file system on a model of a cloud volume: a loop device over the file that tests/bench/volume/volume.c serves."""

import contextlib
import dataclasses
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

from launcher.waiting import until

from . import load, processes
from .disk import SECTOR_BYTES

SOURCE = load.HERE / "volume/volume.c"
PROGRAM = load.BUILT / "volume"
MKFS = {
    "ext4": "mkfs.ext4 -q -m 0 -i 65536 -E nodiscard,assume_storage_prezeroed=1",
    "xfs": "mkfs.xfs -q -K",
}
PACKAGES = "libfuse3-dev pkg-config gcc e2fsprogs xfsprogs"
# The page cache hides at most this much, so that a short run shows the rate that lasts.
DIRTY_BYTES = 64 << 20

await_condition = partial(until, interval=0.02, error=SystemExit)


@dataclasses.dataclass(frozen=True)
class Model:
    """The defaults are Amazon's baseline gp3 slowed by five, so that it limits three brokers on two cores."""

    file_system: str = "ext4"
    mib: int = 2048
    mb_per_second: float = 25
    operations_per_second: float = 600
    latency_us: float = 4000
    # A cloud volume has no volatile cache, so the kernel sends it no flushes, and counts none.
    takes_flushes: bool = False


@dataclasses.dataclass(frozen=True)
class Counters:
    """What devices have completed. `operations` are reads and writes, as the kernel sends them."""

    operations: int = 0
    read_bytes: int = 0
    written_bytes: int = 0
    flushes: int = 0

    @staticmethod
    def parse(stat: str) -> "Counters":
        """Reads /sys/block/DEVICE/stat."""
        fields = [int(field) for field in stat.split()]
        return Counters(
            operations=fields[0] + fields[4],
            read_bytes=fields[2] * SECTOR_BYTES,
            written_bytes=fields[6] * SECTOR_BYTES,
            flushes=fields[15],
        )

    def __add__(self, other: "Counters") -> "Counters":
        pairs = zip(dataclasses.astuple(self), dataclasses.astuple(other), strict=True)
        return Counters(*(ours + theirs for ours, theirs in pairs))

    def __sub__(self, other: "Counters") -> "Counters":
        return self + Counters(*(-count for count in dataclasses.astuple(other)))


@dataclasses.dataclass(frozen=True)
class Volume:
    """A mounted volume."""

    directory: Path
    block: Path
    server: subprocess.Popen[bytes]

    def counters(self) -> Counters:
        return Counters.parse((self.block / "stat").read_text())

    def limit(self, is_limited: bool) -> None:
        self.server.send_signal(signal.SIGUSR2 if is_limited else signal.SIGUSR1)


def install(file_systems: Iterable[str]) -> None:
    """Checks the prerequisites, and compiles the model."""
    if os.geteuid() != 0 or not Path("/dev/fuse").exists():
        sys.exit("the model of a volume needs root, FUSE and loop devices")
    needed = ["cc", "pkg-config", *(MKFS[name].split()[0] for name in file_systems)]
    for program in needed:
        if not shutil.which(program):
            sys.exit(f"{program} is missing: install {PACKAGES}")
    if PROGRAM.exists() and PROGRAM.stat().st_mtime > SOURCE.stat().st_mtime:
        return
    PROGRAM.parent.mkdir(parents=True, exist_ok=True)
    flags = run("pkg-config", "--cflags", "--libs", "fuse3").split()
    run("cc", "-O2", "-o", PROGRAM, SOURCE, *flags)


def require_memory(mib: float) -> None:
    """The volumes keep their blocks in memory."""
    lines = Path("/proc/meminfo").read_text().splitlines()
    kib = next(int(line.split()[1]) for line in lines if "MemAvailable" in line)
    if mib > kib / 1024:
        sys.exit(f"this needs {mib:.0f} MiB of memory, but {kib >> 10} are available")


def run(*words: object) -> str:
    command = [str(word) for word in words]
    done = subprocess.run(
        command, capture_output=True, text=True, check=False, start_new_session=True
    )
    if done.returncode != 0:
        sys.exit(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout.strip()


@contextlib.contextmanager
def uninterrupted() -> Iterator[None]:
    """Defers Ctrl-C and SIGTERM, which would otherwise leave a device or a mount behind."""
    received: list[int] = []
    handlers = {
        number: signal.signal(number, lambda caught, _: received.append(caught))
        for number in (signal.SIGINT, signal.SIGTERM)
    }
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
    if received:
        signal.raise_signal(received[0])


@contextlib.contextmanager
def mounted(directory: Path, model: Model) -> Iterator[Volume]:
    """An empty file system at `directory`. Its users must have ended before the `with` does."""
    undo = contextlib.ExitStack()
    try:
        with uninterrupted():
            volume = mount(directory, model, undo)
        yield volume
    finally:
        with uninterrupted():
            undo.close()


def mount(directory: Path, model: Model, undo: contextlib.ExitStack) -> Volume:
    directory.mkdir(parents=True)
    undo.callback(directory.rmdir)
    file = directory.with_name(f"{directory.name}.volume")
    server = serve(file, model, undo)
    attach = ["--find", "--show", "--direct-io=on", "--sector-size", 4096]
    device = Path(run("losetup", *attach, file))
    undo.callback(run, "losetup", "--detach", device)
    volume = Volume(directory, Path("/sys/block", device.name), server)
    configure(volume.block, model, undo)
    volume.limit(False)
    run(*MKFS[model.file_system].split(), device)
    run("mount", "-o", "noatime", device, directory)
    undo.callback(run, "umount", directory)
    undo.callback(volume.limit, False)
    volume.limit(True)
    return volume


def serve(
    file: Path, model: Model, undo: contextlib.ExitStack
) -> subprocess.Popen[bytes]:
    log = file.with_suffix(".volume-log")
    for path in (file, log):
        path.touch()
        undo.callback(path.unlink)
    limits = (model.mb_per_second, model.operations_per_second, model.latency_us)
    server = processes.start([PROGRAM, file, model.mib, *limits], log)
    # The server unmounts its file when it ends.
    undo.callback(processes.stop, [server])
    await_condition(
        "the model of a volume to start",
        lambda: server.poll() is not None or file.stat().st_size > 0,
        seconds=30,
    )
    if server.poll() is not None:
        sys.exit(f"the model of a volume did not start: {log.read_text().strip()}")
    return server


def configure(block: Path, model: Model, undo: contextlib.ExitStack) -> None:
    """The settings outlive the attachment, so they are reset for the device's next user."""

    def change(name: str, value: object, afterwards: object) -> None:
        (block / name).write_text(str(value))
        undo.callback((block / name).write_text, str(afterwards))

    cache = "write back" if model.takes_flushes else "write through"
    change("queue/write_cache", cache, "write back")
    if "mq-deadline" in (block / "queue/scheduler").read_text():
        change("queue/scheduler", "mq-deadline", "none")
    change("bdi/strict_limit", 1, 0)
    (block / "bdi/max_bytes").write_text(str(DIRTY_BYTES))
    undo.callback((block / "bdi/max_ratio").write_text, "100")


def total(volumes: Iterable[Volume]) -> Counters:
    return sum((volume.counters() for volume in volumes), Counters())


def sync(volumes: Iterable[Volume]) -> None:
    """Writes the page cache of all volumes back, in parallel."""
    directories = [str(volume.directory) for volume in volumes]
    running = [subprocess.Popen(["sync", "-f", each]) for each in directories]
    statuses = [process.wait() for process in running]
    if any(statuses):
        sys.exit("cannot sync the volumes")

"""Collects the profile with which the packaged binary is optimized."""

import os
import re
import shutil
import signal
import socket
import subprocess
from pathlib import Path

from . import PackageError

# The arguments of `tidelog bench`: large batches, small batches, single records,
# compression and transactions.
LOADS = (
    "--records 200000 --record-bytes 1024",
    "--records 500000 --record-bytes 100",
    "--records 60000 --record-bytes 1024 --partitions 24 --rate 20000 --linger-ms 1",
    "--records 5000 --record-bytes 200 --partitions 1 --rate 1000 --linger-ms 0",
    "--records 50000 --record-bytes 1024 --compression zstd",
    "transactions --producers 8 --size 10 --seconds 3 --warm-up 0",
)
LIMIT_SECONDS = 300


def find_profdata(rustc_version: str, target_libraries: Path) -> Path | None:
    """The `llvm-profdata` of the LLVM version that `rustc -vV` names, if it is installed."""
    found = re.search(r"^LLVM version: (\d+)", rustc_version, re.MULTILINE)
    if found is None:
        raise PackageError("rustc -vV names no LLVM version")
    of_rustup = target_libraries.parent / "bin/llvm-profdata"
    program = shutil.which(of_rustup) or shutil.which(f"llvm-profdata-{found[1]}")
    return Path(program) if program else None


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_base_port() -> int:
    """A port with which `tidelog dev` finds the nine ports of three brokers free."""
    for base in range(28_000, 28_090, 3):
        if all(is_free(base + kind + n) for kind in (0, 100, 200) for n in range(3)):
            return base
    raise PackageError("no ports between 28000 and 28300 are free for the training")


def run_loads(binary: Path, directory: Path) -> None:
    """Runs three instrumented brokers, which write their counters to `directory`."""
    environment = {k: v for k, v in os.environ.items() if not k.startswith("TIDELOG_")}
    environment["LLVM_PROFILE_FILE"] = f"{directory}/%p.profraw"
    # A temporary cluster would choose its own ports, but kills its brokers at the end.
    port = free_base_port()
    bootstrap = f"127.0.0.1:{port}"
    with subprocess.Popen(
        [binary, "dev", "--base-port", str(port), "--data", directory / "data"],
        env=environment,
        stdout=subprocess.PIPE,
    ) as cluster:
        try:
            assert cluster.stdout is not None
            if not any(line.startswith(b"ready:") for line in cluster.stdout):
                raise PackageError("the instrumented brokers did not start")
            for load in LOADS:
                subprocess.run(
                    [binary, "bench", *load.split(), "--bootstrap", bootstrap],
                    env=environment,
                    stdout=subprocess.DEVNULL,
                    timeout=LIMIT_SECONDS,
                    check=True,
                )
        finally:
            # A process writes its counters only when it exits normally.
            cluster.send_signal(signal.SIGTERM)
            cluster.communicate(timeout=LIMIT_SECONDS)
    shutil.rmtree(directory / "data")


def collect(binary: Path, profdata: Path, directory: Path) -> Path:
    """Trains the instrumented `binary`, and returns the merged profile."""
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    run_loads(binary, directory)
    merged = directory / "tidelog.profdata"
    # Without --sparse, the compiler would treat all code that the loads have not run,
    # such as the other protocols, as cold.
    counters = sorted(directory.glob("*.profraw"))
    subprocess.run(
        [profdata, "merge", "--sparse", "--output", merged, *counters], check=True
    )
    return merged

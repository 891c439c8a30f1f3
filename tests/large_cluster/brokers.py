"""The broker processes, all of which are seed brokers."""

import http.client
import resource
import shutil
import socket
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from bench.measure import processes
from bench.measure.clusters import tidelog_command

# Journal files are preallocated, so those of the default size would take many GiB in all.
JOURNAL_FILE_BYTES = 4 << 20
JOURNAL_FILES = 8
# Twice the default of disk.reserve.bytes.
RESERVE_BYTES = 128 << 20


class Failure(Exception):
    """The reason why the test cannot continue."""


@dataclass
class Cluster:
    """Takes three consecutive ranges of `size` ports: for clients, peers and HTTP."""

    binary: Path
    size: int
    base_port: int
    directory: Path
    settings: dict[str, str]
    timeout_seconds: int
    running: dict[int, subprocess.Popen[bytes]] = field(default_factory=dict)

    @property
    def ids(self) -> range:
        return range(1, self.size + 1)

    @property
    def bootstrap(self) -> str:
        ports = [self.base_port + broker - 1 for broker in self.running]
        return ",".join(f"127.0.0.1:{port}" for port in ports[:3])

    def log(self, broker: int) -> Path:
        return self.directory / f"broker-{broker}.log"

    def prepare(self) -> None:
        """Checks the machine's resources, and removes the files of an earlier run."""
        for port in range(self.base_port, self.base_port + 3 * self.size):
            try:
                socket.create_server(("127.0.0.1", port)).close()
            except OSError as error:
                raise Failure(
                    f"cannot use port {port}; see --base-port: {error}"
                ) from error
        # Each broker and each client has several descriptors for every broker.
        files = 256 + 16 * self.size
        _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        if limit < files:
            raise Failure(f"`ulimit -Hn` is {limit}, but must be at least {files}")
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True)
        file_bytes = self.settings.setdefault(
            "journal.file.bytes", str(JOURNAL_FILE_BYTES)
        )
        space = self.size * JOURNAL_FILES * int(file_bytes) + RESERVE_BYTES
        if shutil.disk_usage(self.directory).free < space:
            raise Failure(f"{self.directory} needs {space >> 20} MiB of free space")

    def start(self, broker: int) -> None:
        command = tidelog_command(
            self.binary,
            broker,
            self.directory / "data",
            self.base_port,
            self.settings,
            seeds=self.size,
            offsets=(self.size, 2 * self.size),
        )
        # The brokers end even if this program is killed.
        tied = ["setpriv", "--pdeathsig", "KILL", *command]
        self.running[broker] = processes.start(tied, self.log(broker))

    def kill(self, broker: int) -> None:
        processes.kill([self.running.pop(broker)])

    def close(self) -> None:
        """Kills the brokers and deletes their data. The logs stay."""
        processes.kill(list(self.running.values()))
        shutil.rmtree(self.directory / "data", ignore_errors=True)

    def check_running(self) -> None:
        for broker, process in self.running.items():
            if (status := process.poll()) is not None:
                lines = self.log(broker).read_text(errors="replace").splitlines()
                tail = "\n".join(lines[-10:])
                raise Failure(f"broker {broker} exited with status {status}:\n{tail}")

    def check_no_panic(self) -> None:
        for broker in self.ids:
            for line in self.log(broker).read_text(errors="replace").splitlines():
                if "panicked" in line:
                    raise Failure(f"broker {broker} has logged: {line}")

    def wait(self, obstacle: Callable[[], str | None]) -> None:
        """Polls until `obstacle` no longer describes anything to wait for."""
        deadline = time.monotonic() + self.timeout_seconds
        while reason := obstacle():
            self.check_running()
            if time.monotonic() > deadline:
                raise Failure(f"after {self.timeout_seconds} s, {reason}")
            time.sleep(0.05)

    def wait_ready(self) -> None:
        pending = list(self.running)

        def obstacle() -> str | None:
            # Polling all brokers in every round would slow their start.
            while pending and not self.unready_reason(pending[0]):
                pending.pop(0)
            return f"broker {pending[0]} is not ready" if pending else None

        self.wait(obstacle)

    def unready_reason(self, broker: int) -> str | None:
        port = self.base_port + 2 * self.size + broker - 1
        try:
            with closing(http.client.HTTPConnection("127.0.0.1", port, 5)) as server:
                server.request("GET", "/readyz")
                response = server.getresponse()
                body = "; ".join(response.read().decode().splitlines())
        except (OSError, http.client.HTTPException) as error:
            return f"no response: {error}"
        return None if response.status == 200 else f"HTTP {response.status}: {body}"

    def print_readiness(self) -> None:
        by_reason = defaultdict(list)
        for broker in self.running:
            by_reason[self.unready_reason(broker) or "ready"].append(broker)
        for reason, brokers in by_reason.items():
            print(f"  brokers {brokers}: {reason}")

    def command_error(self, *words: str) -> str | None:
        """Runs a `tidelog` command, and returns its error if it fails."""
        command = [str(self.binary), *words, "--bootstrap", self.bootstrap]
        ran = subprocess.run(
            command,
            capture_output=True,
            text=True,
            timeout=self.timeout_seconds,
            check=False,
        )
        return f"`{' '.join(words)}` failed: {ran.stderr}" if ran.returncode else None

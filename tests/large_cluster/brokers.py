"""The broker processes, all of which are seed brokers."""

import resource
import shutil
import socket
import subprocess
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

import launcher.cluster
from launcher.broker import consecutive, unready_reason
from launcher.waiting import Pending, until

# Journal files are preallocated, so those of the default size would take many GiB in all.
JOURNAL_FILE_BYTES = 4 << 20
JOURNAL_FILES = 8
# Twice the default of disk.reserve.bytes.
RESERVE_BYTES = 128 << 20


class Failure(Exception):
    """The reason why the test cannot continue."""


class Cluster(launcher.cluster.Cluster):
    """Takes three consecutive ranges of `size` ports: for clients, peers and HTTP."""

    own_session = True

    def __init__(
        self,
        binary: Path,
        size: int,
        base_port: int,
        directory: Path,
        settings: dict[str, str],
        timeout_seconds: int,
    ) -> None:
        ports = consecutive(range(1, size + 1), base_port, (size, 2 * size))
        super().__init__(binary, ports, settings, directory / "data", directory)
        self.size, self.base_port, self.directory = size, base_port, directory
        self.timeout_seconds = timeout_seconds

    @property
    def bootstrap(self) -> str:
        ports = [self.base_port + broker - 1 for broker in self.processes]
        return ",".join(f"127.0.0.1:{port}" for port in ports[:3])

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
        space = self.size * JOURNAL_FILES * int(str(file_bytes)) + RESERVE_BYTES
        if shutil.disk_usage(self.directory).free < space:
            raise Failure(f"{self.directory} needs {space >> 20} MiB of free space")

    def command_line(self, broker: int) -> list[str]:
        # The brokers end even if this program is killed.
        return ["setpriv", "--pdeathsig", "KILL", *super().command_line(broker)]

    def close(self) -> None:
        """Kills the brokers and deletes their data. The logs stay."""
        super().close()
        shutil.rmtree(self.data, ignore_errors=True)

    def check_no_panic(self) -> None:
        for broker in self.ids:
            for line in self.log(broker).read_text(errors="replace").splitlines():
                if "panicked" in line:
                    raise Failure(f"broker {broker} has logged: {line}")

    def wait(self, obstacle: Callable[[], str | None]) -> None:
        """Polls until `obstacle` no longer describes anything to wait for."""

        def is_clear() -> bool:
            if reason := obstacle():
                self.check_running()
                raise Pending(reason)
            return True

        until("the cluster", is_clear, self.timeout_seconds)

    def print_readiness(self) -> None:
        by_reason = defaultdict(list)
        for broker in self.processes:
            by_reason[unready_reason(self.ports[broker].http) or "ready"].append(broker)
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

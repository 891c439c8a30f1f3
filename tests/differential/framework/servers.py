"""Starts Tidelog and other servers on the loopback interface, and stops them."""

import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from launcher import processes, waiting

HOST = "127.0.0.1"
START_SECONDS = 180
STOP_SECONDS = 10

wait_until = partial(waiting.until, seconds=60, interval=0.02)


@dataclass(frozen=True)
class Broker:
    """One of Tidelog's brokers."""

    pid: int
    # The Kafka listener, as HOST:PORT.
    address: str
    # The front ends' listeners, as HOST:PORT, by the names that `tidelog dev --temporary` prints.
    endpoints: dict[str, str]

    def port(self, endpoint: str) -> int:
        return int(self.endpoints[endpoint].rsplit(":", 1)[1])


@dataclass(frozen=True)
class Servers:
    binary: Path
    brokers: int
    # The directory that the suite's `install` filled.
    installation: Path
    # An empty directory for data and logs, which is kept if the suite fails.
    directory: Path
    # Stops the processes when the suite ends.
    stack: contextlib.ExitStack

    def tidelog(
        self,
        enable: str,
        settings: Mapping[str, object] | None = None,
        environment: Mapping[str, str] | None = None,
    ) -> list[Broker]:
        """Starts a cluster with the front ends in `enable`, which are separated by commas."""
        command = [str(self.binary), "dev", "--temporary", f"--enable={enable}"]
        command.append(f"--brokers={self.brokers}")
        command += [f"--set={name}={value}" for name, value in (settings or {}).items()]
        environment = {"TMPDIR": str(self.directory), **(environment or {})}
        process = self.start("tidelog", command, environment, piped=True)
        assert process.stdout is not None
        line = process.stdout.readline()
        if not line:
            raise RuntimeError(f"Tidelog did not start:\n{self._log_end('tidelog')}")
        brokers = json.loads(line)["brokers"]
        for broker in brokers:
            # The cluster removes its directory when it stops.
            os.link(
                broker["log"],
                self.directory / f"broker-{broker['id']}-{broker['pid']}.log",
            )
        return [Broker(b["pid"], b["address"], b["endpoints"]) for b in brokers]

    def start(
        self,
        name: str,
        command: Sequence[object],
        environment: Mapping[str, str] | None = None,
        ports: Sequence[int] = (),
        piped: bool = False,
    ) -> subprocess.Popen[str]:
        """Starts a process that logs to NAME.log, and waits until it listens on `ports`.

        With `piped`, the caller can write to its standard input and read its standard output.
        """
        with (self.directory / f"{name}.log").open("a") as log:
            process = subprocess.Popen(
                [str(word) for word in command],
                cwd=self.directory,
                env={**os.environ, **(environment or {})},
                stdin=subprocess.PIPE if piped else subprocess.DEVNULL,
                stdout=subprocess.PIPE if piped else log,
                stderr=log,
                text=True,
                start_new_session=True,
            )
        self.stack.callback(_stop, process)

        def listens() -> bool:
            if process.poll() is not None:
                raise RuntimeError(f"{name} has exited:\n{self._log_end(name)}")
            return all(map(processes.listens, ports))

        wait_until(f"{name} to listen", listens, seconds=START_SECONDS)
        return process

    def _log_end(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text(errors="replace")[-2000:]


def _stop(process: subprocess.Popen[str]) -> None:
    """Ends the process and its children, which have a process group of their own."""
    processes.stop([process], STOP_SECONDS)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)

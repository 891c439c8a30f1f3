"""The broker processes of one cluster, which a test can kill and restart."""

from functools import cached_property
from pathlib import Path

from . import processes
from .broker import (
    HOST,
    Ports,
    Settings,
    member_settings,
    start_command,
    unready_reason,
)
from .waiting import Pending, until


class Cluster:
    """Broker N has its data in `data`/N. The logs are in `logs`, which defaults to `data` and must exist."""

    own_session = False

    def __init__(
        self,
        binary: Path,
        ports: dict[int, Ports],
        settings: Settings,
        data: Path,
        logs: Path | None = None,
    ) -> None:
        self.binary, self.ports, self.settings = binary, ports, dict(settings)
        self.data, self.logs, self.ids = data, logs or data, list(ports)
        self.processes: dict[int, processes.Process] = {}

    @cached_property
    def bootstrap(self) -> str:
        return ",".join(f"{HOST}:{ports.kafka}" for ports in self.ports.values())

    def log(self, broker: int) -> Path:
        return self.logs / f"broker-{broker}.log"

    def own_settings(self, broker: int) -> Settings:
        """The settings that differ between brokers, such as further listeners. They override all others."""
        return {}

    def command_line(self, broker: int) -> list[str]:
        settings = member_settings(broker, self.ports, self.data / str(broker))
        settings |= {**self.settings, **self.own_settings(broker)}
        return start_command(self.binary, settings)

    def start(self, *brokers: int) -> None:
        """Starts or restarts the brokers, and does not wait for them."""
        for broker in brokers:
            self.processes[broker] = processes.start(
                self.command_line(broker), self.log(broker), self.own_session
            )

    def kill(self, *brokers: int) -> None:
        processes.kill([self.processes.pop(broker) for broker in brokers])

    def close(self) -> None:
        self.kill(*self.processes)

    def check_running(self) -> None:
        """Raises ChildProcessError if a broker has exited by itself."""
        for broker, process in self.processes.items():
            if (status := process.poll()) is not None:
                lines = self.log(broker).read_text(errors="replace").splitlines()
                tail = "\n".join(lines[-10:])
                raise ChildProcessError(
                    f"broker {broker} exited with status {status}:\n{tail}"
                )

    def wait_listening(self, seconds: float, interval: float) -> None:
        """A broker listens before it has recovered its logs or joined the cluster."""

        def listen() -> bool:
            self.check_running()
            return all(processes.listens(self.ports[n].kafka) for n in self.processes)

        until("the brokers to listen", listen, seconds, interval)

    def wait_ready(self, seconds: float, interval: float = 0.05) -> None:
        pending = list(self.processes)

        def are_ready() -> bool:
            self.check_running()
            # Polling all brokers in every round would slow the start of a large cluster.
            while pending:
                if reason := unready_reason(self.ports[pending[0]].http):
                    raise Pending(f"broker {pending[0]}: {reason}")
                pending.pop(0)
            return True

        until("the brokers to be ready", are_ready, seconds, interval)

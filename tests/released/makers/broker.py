"""A broker of the release."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from launcher import processes
from launcher.broker import unready_reason
from ports import free_port

from .context import HOST, TIMEOUT_SECONDS, CommandLine, until

Settings = dict[str, str | int]


class Broker:
    """Its configuration, its log and its directory `data` are in `room`.

    It is a cluster of its own, unless `settings` has its id and its peers.
    """

    def __init__(
        self, binary: Path, room: Path, settings: Settings, has_users: bool = False
    ) -> None:
        self.binary, self.room, self.data = binary, room, room / "data"
        self.config = room / "broker.toml"
        self.has_users = has_users
        kafka, login, peer, self.http = (free_port() for _ in range(4))
        self.bootstrap = f"{HOST}:{kafka}"
        self.tidelog = CommandLine(binary, self.bootstrap)
        # The address of the SASL listener.
        self.login = (HOST, login)
        all_settings = {
            "broker.id": 1,
            "listeners": self.bootstrap,
            "peer.listener": f"{HOST}:{peer}",
            "http.listener": f"{HOST}:{self.http}",
            "seed.brokers": f"1@{HOST}:{peer}",
            "data.dir": str(self.data),
        } | settings
        if has_users:
            listeners = f"PLAINTEXT://{self.bootstrap},SASL_PLAINTEXT://{HOST}:{login}"
            all_settings |= {
                "listeners": listeners,
                "sasl.enabled.mechanisms": "SCRAM-SHA-256,PLAIN",
            }
        room.mkdir(exist_ok=True)
        self.add_settings(all_settings)

    def add_settings(self, settings: Settings) -> None:
        with self.config.open("a") as file:
            file.writelines(f"{k} = {json.dumps(v)}\n" for k, v in settings.items())

    def command(self, line: str) -> str:
        """Runs a command that takes the broker's configuration."""
        command = [self.binary, *line.split(), "--config", self.config]
        return subprocess.check_output(command, text=True)

    def is_ready(self) -> bool:
        return not unready_reason(self.http)

    @contextmanager
    def started(
        self, end: signal.Signals, env: dict[str, str] | None = None
    ) -> Iterator[None]:
        """Starts the broker, and ends it with this signal."""
        command = [self.binary, "start", "--config", self.config]
        log, environment = self.room / "broker.log", os.environ | (env or {})
        process = processes.start(command, log, own_session=False, env=environment)
        try:
            yield
            process.send_signal(end)
            process.wait(TIMEOUT_SECONDS)
        finally:
            processes.kill([process])

    @contextmanager
    def running(
        self, end: signal.Signals, env: dict[str, str] | None = None
    ) -> Iterator[None]:
        """Like `started`, but waits until the broker is ready."""
        with self.started(end, env):
            until("the broker", self.is_ready)
            yield

"""Three brokers and the shop's services, as processes that a test can kill."""

import os
import socket
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

from shop import SERVICES

sys.path.append(str(Path(__file__).resolve().parents[1]))
from launcher import processes, waiting
from launcher.broker import consecutive, member_settings, start_command

BROKERS = ["broker-0", "broker-1", "broker-2"]

until = partial(waiting.until, seconds=180, interval=0.5)


def free_base_port() -> int:
    """Stays below the ephemeral ports, so that no client takes a dead broker's port."""
    for base in range(21000, 30000, 300):
        with suppress(OSError), ExitStack() as sockets:
            for offset in (0, 1, 2, 100, 101, 102, 200, 201, 202):
                address = ("127.0.0.1", base + offset)
                sockets.enter_context(socket.create_server(address))
            return base
    raise OSError("no free ports")


class Deployment:
    def __init__(self, binary: Path, source: Path, directory: Path) -> None:
        self.binary, self.source, self.directory = binary, source, directory
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.commands = {it: [sys.executable, f"{source}/{it}.py"] for it in SERVICES}
        ports = consecutive(range(3), free_base_port(), (100, 200))
        self.bootstrap = ",".join(f"127.0.0.1:{it.kafka}" for it in ports.values())
        for id, name in enumerate(BROKERS):
            settings = member_settings(id, ports, directory / name)
            self.commands[name] = start_command(binary, settings)

    def open(self) -> None:
        os.environ["TIDELOG_BOOTSTRAP"] = self.bootstrap
        self.start(BROKERS)
        self.tidelog("cluster", "status", "--wait=100")
        self.tidelog("apply", f"{self.source}/shop.toml", "--execute")
        self.start(SERVICES)

    def close(self) -> None:
        self.kill(list(self.processes))

    def tidelog(self, *arguments: str) -> None:
        command = [str(self.binary), *arguments, "-b", self.bootstrap]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=180)

    def start(self, names: list[str]) -> None:
        for name in names:
            log = self.directory / f"{name}.log"
            self.processes[name] = processes.start(
                self.commands[name], log, own_session=False, cwd=self.directory
            )

    def kill(self, names: list[str]) -> None:
        processes.kill([self.processes.pop(name) for name in names])

    def supervise(self) -> None:
        """Restarts failed services, as shop.py does. A broker must never fail."""
        for name, process in self.processes.items():
            if process.poll() is not None:
                assert name in SERVICES, f"{name} exited with {process.returncode}"
                print(f"{name} exited with {process.returncode}", flush=True)
                self.start([name])

    def rows(self, database: str, query: str) -> list[Any]:
        uri = (self.directory / f"{database}.db").as_uri() + "?mode=ro"
        with closing(sqlite3.connect(uri, uri=True)) as db:
            return db.execute(query).fetchall()

    def handled(self, service: str) -> int:
        """The size of the inbox, which is 0 until the service has created it."""
        self.supervise()
        try:
            return self.rows(service, "SELECT count(*) FROM inbox")[0][0]
        except sqlite3.OperationalError:
            return 0

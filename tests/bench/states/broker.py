"""A cluster of one broker, and what its process has used."""

import subprocess
import time
from pathlib import Path

from measure import processes
from measure.clusters import tidelog_command

from .kafka import Kafka
from .wire import HOST, call_http, retry

# Those for Kafka, for peers, for HTTP, and for one further listener.
PORTS = 4


class Broker:
    def __init__(self, binary: Path, directory: Path, port: int) -> None:
        self.binary, self.directory, self.port = binary, directory, port
        self.http_port, self.extra_port = port + 2, port + 3
        self.address, self.extra_address = f"{HOST}:{port}", f"{HOST}:{self.extra_port}"
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, settings: dict[str, object]) -> None:
        if any(processes.listens(self.port + offset) for offset in range(PORTS)):
            raise RuntimeError(f"a port from {self.port} is taken; set --base-port")
        self.directory.mkdir(parents=True, exist_ok=True)
        words = tidelog_command(
            self.binary, 1, self.directory, self.port, settings, 1, (1, 2)
        )
        self.process = processes.start(
            words, self.directory / "broker.log", own_session=False
        )
        retry(lambda: self.pid and call_http(self.http_port, "GET", "/readyz"))
        self.kafka = Kafka(self.port)

    def kill(self) -> None:
        if self.process:
            processes.kill([self.process])

    @property
    def pid(self) -> int:
        if self.process is None or self.process.poll() is not None:
            raise RuntimeError("the broker has exited")
        return self.process.pid

    def cpu_ms(self) -> float:
        # This is the clock of clock_getcpuclockid(3). /proc counts in steps of 10 ms.
        return time.clock_gettime(~self.pid << 3 | 2) * 1000

    def written_bytes(self) -> int:
        words = Path(f"/proc/{self.pid}/io").read_text().split()
        return int(words[words.index("write_bytes:") + 1])

    def memory_bytes(self) -> int:
        """Leaves out mapped files, which the kernel can reclaim."""
        words = Path(f"/proc/{self.pid}/status").read_text().split()
        return int(words[words.index("RssAnon:") + 1]) * 1024

    def metric(self, name: str) -> float:
        lines = call_http(self.http_port, "GET", "/metrics").decode().splitlines()
        return sum(
            float(line.split()[1]) for line in lines if line.startswith(f"{name} ")
        )

"""Unmodified Pub/Sub clients against three brokers: scenarios.py TIDELOG BUILT NAME..."""

import os
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

from brokers import cluster, leader_first, running
from isolation import isolated
from report import check, failures

HERE = Path(__file__).resolve().parent
GUIDE = HERE.parents[2] / "docs/guides/pubsub.md"
BINARY, BUILT = map(os.path.abspath, sys.argv[1:3])
NAMES = sys.argv[3:]


def run(*commands: list[str]) -> None:
    """A command can kill the leader of the topic `jobs`, which is LEADER_PID."""
    with cluster(BINARY, enable="amqp,pubsub") as brokers:
        url = f"http://{brokers[0].endpoints['pubsub']}/v1/projects/shop/topics/jobs"
        urllib.request.urlopen(urllib.request.Request(url, method="PUT")).close()
        leader, other, _ = leader_first(brokers, "shop.jobs")
        variables = {
            "PUBSUB_EMULATOR_HOST": other.endpoints["pubsub"],
            "LEADER_PID": str(leader.pid),
        }
        for command in commands:
            subprocess.run(command, env=os.environ | variables, check=True, timeout=550)


def run_with_data(script: list[str], *options: str) -> None:
    """The script also gets the cluster's directory, and the first broker's address."""
    port = f"--base-port={os.environ['PUBSUB_BASE_PORT']}"
    with tempfile.TemporaryDirectory() as data:
        command = [BINARY, "dev", "--enable=pubsub", f"--data={data}", port, *options]
        with running(command, stdout=subprocess.PIPE) as process:
            hint = next(line for line in process.stdout if b"Pub/Sub" in line)
            address = hint.decode().split("=")[1].strip()
            assert address.startswith(("127.0.0.1:", "localhost:"))
            subprocess.run(
                [sys.executable, *script, data, address],
                cwd=HERE,
                check=True,
                timeout=300,
            )


EXAMPLE, SECURED_EXAMPLE, *_ = (
    part.split("```")[0] for part in GUIDE.read_text().split("```python\n")[1:]
)
# The tests mostly sleep, so three run at a time. None is retried.
PYTEST = [
    sys.executable,
    "-m",
    "pytest",
    "-q",
    "-n3",
    "--dist=worksteal",
    "-Wignore",
    "-pno:flaky",
]
SCENARIOS = {
    "python": lambda: run(
        [sys.executable, "-c", EXAMPLE], [sys.executable, f"{HERE}/client.py"]
    ),
    "secured": lambda: run_with_data(
        ["secured.py", BINARY, SECURED_EXAMPLE], "--secure"
    ),
    "restart": lambda: run_with_data(["restart.py"]),
    "node": lambda: run(["node", f"{BUILT}/client.mjs"]),
    "go": lambda: run([f"{BUILT}/go-client"]),
    "suite": lambda: run([*PYTEST, f"--rootdir={BUILT}", f"{BUILT}/tests/system.py"]),
}

if __name__ == "__main__":
    for name in NAMES:
        with check(f"Pub/Sub: {name}"), isolated():
            SCENARIOS[name]()
    sys.exit(bool(failures))

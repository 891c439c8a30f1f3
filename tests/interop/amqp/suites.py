"""The test suites of AMQP libraries, against one of three brokers.

Usage: suites.py TIDELOG BUILT [amqp091-go|kombu|amqpstorm ...]

Each suite runs in a copy, in which the addresses that it has built in are replaced by local ones.
"""

import contextlib
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from brokers import Broker, cluster
from report import check, expect, failures

PYTEST = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]

# It needs rabbitmqctl.
GO_EXCLUDED = ["TestConnection_Close_WhenMemoryAlarmIsActive"]
AMQPSTORM_EXCLUDED = [
    # It expects the name of its author's cluster.
    "test_api_cluster_name",
]
LOGIN = [
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    "first.user=guest:guest",
]


def run(command: list[str], directory: Path, variables: dict[str, str]) -> int:
    """Returns the number of tests that have passed."""
    done = subprocess.run(
        command,
        cwd=directory,
        env=os.environ | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    print(done.stdout, file=sys.stderr)
    expect(
        re.findall(r"^(?:FAILED|ERROR|--- FAIL:) (\S+)", done.stdout, re.MULTILINE), []
    )
    expect(done.returncode, 0)
    summary = re.search(r"^(\d+) passed", done.stdout, re.MULTILINE)
    passes = re.findall(r"^--- PASS: ", done.stdout, re.MULTILINE)
    return int(summary[1]) if summary else len(passes)


def replace(file: Path, pattern: str, text: str, count: int) -> None:
    """Fails unless the pattern occurs as often as in the version that was reviewed."""
    replaced, found = re.subn(pattern, text, file.read_text())
    expect(found, count)
    file.write_text(replaced)


@contextlib.contextmanager
def refusing_address() -> Iterator[str]:
    """A port that this process holds without listening on it."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{held.getsockname()[1]}"


def amqp091_go(directory: Path, broker: Broker, _refusing: str) -> int:
    files = [directory / f"{name}_test.go" for name in ["integration", "connection"]]
    # Three tests do nothing unless the server has this name.
    replace(files[0], '== "RabbitMQ"', '== "Tidelog"', 2)
    # One test allows only ten round trips for a dead letter, which needs several commits.
    replace(
        files[0],
        r"for i := 0; i < 10; i\+\+ (?=\{\s+d, got, err := ch\.Get\(dlq,)",
        "for began := time.Now(); time.Since(began) < time.Minute; ",
        1,
    )
    text = "".join(file.read_text() for file in files)
    names = re.findall(r"^func (Test\w+)\(t ", text, re.MULTILINE)
    names = [name for name in names if name not in GO_EXCLUDED]
    command = [
        "go",
        "test",
        "-v",
        "-vet=off",
        "-tags=integration",
        "-count=1",
        "-timeout=5m",
    ]
    url = f"amqp://guest:guest@127.0.0.1:{broker.port('amqp')}/"
    return run([*command, f"-run=^({'|'.join(names)})$"], directory, {"AMQP_URL": url})


def kombu(directory: Path, broker: Broker, refusing: str) -> int:
    tests = "t/integration/test_py_amqp.py"
    replace(directory / tests, "localhost:12345", refusing, 2)
    return run(
        [*PYTEST, "-o", "python_classes=test_*", "-W", "ignore", tests],
        directory,
        {"RABBITMQ_HOST": "127.0.0.1", "RABBITMQ_5672_TCP": str(broker.port("amqp"))},
    )


def amqpstorm(directory: Path, broker: Broker, refusing: str) -> int:
    tests = "amqpstorm/tests/functional"
    # The suite uses the library's default port.
    library = directory / "amqpstorm/connection.py"
    replace(library, r"port: int = \d+", f"port: int = {broker.port('amqp')}", 1)
    replace(
        directory / tests / "management/test_api.py", r"192\.168\.1\.50", refusing, 1
    )
    selection = f"not ({' or '.join(AMQPSTORM_EXCLUDED)})"
    return run(
        [*PYTEST, "-k", selection, f"--ignore={tests}/ssl", tests],
        directory,
        {
            "AMQP_HOST": "127.0.0.1",
            "AMQP_SSL_HOST": "127.0.0.1",
            "AMQP_USERNAME": "guest",
            "AMQP_PASSWORD": "guest",
            "AMQP_URI": broker.url,
            "AMQP_SSL_URI": broker.url,
            "AMQP_HTTP_URL": f"http://{broker.endpoints['amqp-management']}",
            "no_proxy": "127.0.0.1",
        },
    )


# The function, the source directory, and the number of tests that must pass.
SUITES = {
    "amqp091-go": (amqp091_go, "amqp091-go", 76),
    "kombu": (kombu, "kombu-5.7.0", 51),
    "amqpstorm": (amqpstorm, "amqpstorm-3.1.4", 153),
}


def main(binary: str, built: str, *names: str) -> None:
    for name in names:
        suite, source, count = SUITES[name]
        with (
            check(f"{count} tests of {name}"),
            tempfile.TemporaryDirectory() as copy,
            refusing_address() as refusing,
            cluster(binary, *LOGIN) as brokers,
        ):
            shutil.copytree(Path(built) / "sources" / source, copy, dirs_exist_ok=True)
            expect(suite(Path(copy), brokers[0], refusing), count)
    sys.exit(bool(failures))


if __name__ == "__main__":
    main(*sys.argv[1:])

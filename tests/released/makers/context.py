"""What the makers share: the running broker, its command line, and the manifest."""

import base64
import json
import subprocess
import urllib.request
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from launcher import waiting

HOST = "127.0.0.1"
TIMEOUT_SECONDS = 60
# Each stage is a run of the broker. The first ends cleanly, and the second with SIGKILL.
CHECKPOINT, JOURNAL = "checkpoint", "journal"
STAGES = [CHECKPOINT, JOURNAL]
CENTURY_DAYS = 36_500
CENTURY_MS = CENTURY_DAYS * 86_400_000

until = partial(waiting.until, seconds=TIMEOUT_SECONDS)


def expect(found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"found {found!r}, expected {expected!r}")


def without(value: Any, names: set[str]) -> Any:
    """Removes the fields with these names at any depth."""
    if isinstance(value, dict):
        return {k: without(v, names) for k, v in value.items() if k not in names}
    if isinstance(value, list):
        return [without(item, names) for item in value]
    return value


@dataclass
class CommandLine:
    """The release's commands, directed at one cluster."""

    binary: Path
    bootstrap: str

    def __call__(self, line: str, *words: str, stdin: str = "") -> str:
        """Runs `line`, which is split at spaces, with further `words` that are not."""
        command = [str(self.binary), *line.split(), *words]
        command += ["--bootstrap", self.bootstrap]
        return subprocess.check_output(command, input=stdin, text=True)

    def json(self, line: str) -> list[Any]:
        return [json.loads(printed) for printed in self(line, "--json").splitlines()]

    def produce(self, topic: str, *values: str) -> None:
        self(f"produce {topic}", stdin="".join(f"{value}\n" for value in values))


@dataclass
class Context:
    tidelog: CommandLine
    # By the name of the setting, such as `amqp.listeners`.
    ports: dict[str, int]
    # The values that the broker chose, such as ids and secrets, by name.
    values: dict[str, Any] = field(default_factory=dict)
    # Read-only requests with the release's responses, which later builds must repeat.
    descriptions: list[dict[str, Any]] = field(default_factory=list)
    # Connections that must stay open until the broker has stopped.
    connections: list[object] = field(default_factory=list)

    def url(self, listener: str) -> str:
        return f"http://{HOST}:{self.ports[listener]}"

    def http(
        self, listener: str, line: str, body: object = None, user: str = ""
    ) -> Any:
        """Sends `METHOD PATH` with a JSON body, and returns the JSON response, if any.

        `user` has the credentials, as `NAME:PASSWORD`.
        """
        method, path = line.split()
        headers = {"Content-Type": "application/json"}
        if listener == "amqp.management.listeners":
            user = user or "guest:guest"
        if user:
            headers["Authorization"] = (
                "Basic " + base64.b64encode(user.encode()).decode()
            )
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(
            self.url(listener) + path, data, headers, method=method
        )
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(request, timeout=TIMEOUT_SECONDS) as response:
            return json.loads(response.read() or "null")

    def describe_path(self, listener: str, path: str, *varying: str) -> None:
        """Records the response to a GET, without the `varying` fields."""
        response = without(self.http(listener, f"GET {path}"), set(varying))
        self.descriptions.append(
            {"listener": listener, "path": path, "response": response}
        )

    def describe_command(self, line: str, *varying: str) -> None:
        """Records the JSON output of a command, without the `varying` fields."""
        response = without(self.tidelog.json(line), set(varying))
        self.descriptions.append({"command": line, "response": response})

"""A cluster with the schema registry, for registry.py."""

import argparse
import contextlib
import http.client
import json
import subprocess
import sys
from pathlib import Path
from typing import Any, Self

from launcher.waiting import until

from . import clusters, load

SCHEMAS_TOPIC = "_schemas"
POLL_SECONDS = 0.01


class RegistryCluster(clusters.Tidelog):
    """Three brokers of `program`, which run inside the `with`."""

    name = "registry"

    def __init__(
        self, options: argparse.Namespace, program: Path, is_enabled: bool
    ) -> None:
        super().__init__(argparse.Namespace(**vars(options) | {"tidelog": program}))
        self.set_enabled(is_enabled)

    def __enter__(self) -> Self:
        super().__enter__()
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self.exec()
            self.wait()
            for broker in self.brokers():
                self.await_ok(broker, "/readyz")
            on_failure.pop_all()
        return self

    def set_enabled(self, is_enabled: bool) -> None:
        """Applies to the brokers that start later. Older builds do not know the setting."""
        registry = {"schema.registry.enable": "true"} if is_enabled else {}
        self.options.broker_settings = {"balance.enable": "false", **registry}

    def http(self, broker: int) -> str:
        return f"127.0.0.1:{self.port(broker) + clusters.HTTP_PORT}"

    def await_ok(self, broker: int, path: str) -> None:
        """Polls until a GET has the status 200."""
        limit = clusters.START_SECONDS

        def is_ok() -> bool:
            connection = http.client.HTTPConnection(self.http(broker), timeout=limit)
            with contextlib.closing(connection):
                connection.request("GET", path)
                return connection.getresponse().status == http.HTTPStatus.OK

        what = f"broker {broker} to serve {path}"
        until(what, is_ok, limit, POLL_SECONDS, (ConnectionError,), SystemExit)

    def run(self, mode: str, **flags: Any) -> dict[str, float]:
        """Runs the load program."""
        result: dict[str, float] = load.run(mode, self.bootstrap, **flags)
        if result.get("failed"):
            sys.exit(f"{result['failed']} records were not acknowledged")
        return result

    def load_schemas(self, count: int) -> None:
        """Writes the ids 1 to `count` to a new `_schemas`, and waits until every broker serves them."""
        config = "cleanup.policy=compact"
        self.run("create", topic=SCHEMAS_TOPIC, partitions=1, config=config)
        self.run("schemas", topic=SCHEMAS_TOPIC, records=count)
        for broker in self.brokers():
            self.await_ok(broker, f"/schemas/ids/{count}")

    def leader(self) -> int:
        """The leader of `_schemas`."""
        self.run("led", topic=SCHEMAS_TOPIC, partitions=1)
        describe = [self.options.tidelog, "topic", "describe", SCHEMAS_TOPIC]
        text = subprocess.check_output(
            [*describe, "--json", "--bootstrap", self.bootstrap]
        )
        return int(json.loads(text)["partitions"][0]["leader"])

    def follower(self) -> int:
        return int(self.leader() % self.nodes + 1)

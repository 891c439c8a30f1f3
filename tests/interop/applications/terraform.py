"""Runs Terraform on a scenario's template, with the provider from its conda environment."""

import contextlib
import http.server
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from typing import Any

from harness import INSTALLED, expect

outside_requests: list[str] = []


class Proxy(http.server.BaseHTTPRequestHandler):
    """Gets the requests for any host but loopback, and forwards none."""

    def refuse(self) -> None:
        outside_requests.append(self.path)
        self.send_error(403)

    do_CONNECT = do_GET = do_POST = do_PUT = refuse


class Terraform:
    def __init__(self, directory: str, proxy: str, variables: dict[str, str]) -> None:
        self.directory, self.variables = directory, variables
        # The user's credentials and configuration stay out of reach.
        self.environment = {
            "AWS_EC2_METADATA_DISABLED": "true",
            "CHECKPOINT_DISABLE": "1",
            "HOME": directory,
            "HTTP_PROXY": proxy,
            "HTTPS_PROXY": proxy,
            "PATH": os.environ["PATH"],
            "TF_IN_AUTOMATION": "1",
            "TF_INPUT": "0",
        }

    def run(self, command: str, *flags: str) -> str:
        """Waits for Terraform's verdict. The providers poll each resource for minutes, with timeouts of their own."""
        variables = {f"TF_VAR_{name}": it for name, it in self.variables.items()}
        result = subprocess.run(
            ["terraform", command, "-no-color", *flags],
            cwd=self.directory,
            env=self.environment | variables,
            capture_output=True,
            text=True,
            check=False,
        )
        print(result.stdout, result.stderr, file=sys.stderr, flush=True)
        expect(outside_requests, [])
        if result.returncode != 0:
            raise AssertionError(f"{command}: {result.stderr or result.stdout[-400:]}")
        return result.stdout

    def apply(self, **variables: str) -> str:
        """Also checks that a second plan is empty."""
        self.variables |= variables
        report = self.run("apply", "-auto-approve", "-parallelism=30")
        self.run("plan", "-detailed-exitcode")
        return report

    def outputs(self) -> dict[str, Any]:
        values = json.loads(self.run("output", "-json"))
        return {name: it["value"] for name, it in values.items()}

    def destroy(self) -> None:
        self.run("destroy", "-auto-approve", "-parallelism=30")


@contextlib.contextmanager
def initialized(**variables: str) -> Iterator[Terraform]:
    with (
        tempfile.TemporaryDirectory() as directory,
        http.server.HTTPServer(("127.0.0.1", 0), Proxy) as proxy,
    ):
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        shutil.copy(INSTALLED / "main.tf", directory)
        url = f"http://127.0.0.1:{proxy.server_port}"
        terraform = Terraform(directory, url, variables)
        try:
            terraform.run("init", f"-plugin-dir={INSTALLED}/conda/plugins")
            yield terraform
        finally:
            proxy.shutdown()

"""Builds the images from a binary, in the engine of `with-podman`."""

import os
import tempfile
from pathlib import Path

from commands import BINARY, ROOT, run

CONTAINER = ROOT / "deploy/container"
TRUST_STORE = Path("/etc/ssl/certs/ca-certificates.crt")


def build(tag: str, is_dev: bool = False, bundle: Path = TRUST_STORE) -> None:
    private = f"unix://{tempfile.gettempdir()}/podman.sock"
    assert os.environ.get("DOCKER_HOST") == private, "run this test under with-podman"
    with tempfile.TemporaryDirectory() as directory:
        binary, context = Path(directory, "tidelog"), Path(directory, "image")
        run("strip", "-o", binary, BINARY)
        dev, target = (["--dev"], ["--target=dev"]) if is_dev else ([], [])
        run(CONTAINER / "collect", *dev, "--ca-bundle", bundle, binary, context)
        # The OCI format has no health check.
        run(
            *("podman", "build", "--pull-never", "--format=docker", *target),
            *("--file", CONTAINER / "Dockerfile", "--build-arg", "FILES=prebuilt"),
            *("--tag", f"docker.io/library/{tag}", context),
        )


def wait_ready(container: str) -> None:
    run("podman", "exec", container, "tidelog", "health", "--ready", "--wait=300")

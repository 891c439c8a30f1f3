"""What every package has in it."""

import json
import os
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from . import CHECKOUT, PARTS, PackageError
from .binary import Binary, host, output_of
from .notices import notices
from .sbom import bill_of_materials

# Zip files know no earlier time.
EARLIEST = 315_532_800

COMPLETIONS = {"bash": "tidelog.bash", "zsh": "_tidelog", "fish": "tidelog.fish"}

# The manual and the files that it refers to. They keep their paths, so that its links work.
DOCS = (
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "docs/*.*",
    "docs/*/*.*",
    "docs/examples/shop/*.*",
    "deploy/grafana/*.json",
    "deploy/helm/**/*.*",
    "deploy/hosts/*.toml",
    "deploy/prometheus/alerts.yml",
    "deploy/prometheus/prometheus.yml",
    "deploy/strimzi/*.yaml",
    "client/README.md",
    "client/examples/*.rs",
    "tests/compare/differences.md",
    "tests/differential/README.md",
    "tests/upstream/expected-failures.tsv",
)


@dataclass(frozen=True)
class File:
    """A file of a package, by its path in there."""

    path: str
    content: bytes
    mode: int = 0o644


@dataclass(frozen=True)
class Contents:
    """The parts, each in the format that packages have in common."""

    version: str
    # Seconds since 1970: what every file in the packages bears.
    time: int
    binary: Binary
    program: bytes
    licence: bytes
    # Of what is linked into the program, as `licences/NAME`.
    notices: list[File]
    # In CycloneDX format.
    dependencies: bytes
    # The files that match `DOCS`.
    docs: list[File]
    # By shell.
    completions: dict[str, File]
    # As `NAME.1`.
    manual: list[File]
    settings: bytes
    service: str

    @staticmethod
    def collect(binary: Binary) -> "Contents":
        """Reads the checkout, and asks the binary for what it can write itself."""
        metadata = json.loads(
            output_of(
                *("cargo", "metadata", "--format-version", "1", "--locked"),
                *("--filter-platform", host()),
            )
        )
        version = next(
            p["version"] for p in metadata["packages"] if p["name"] == "tidelog"
        )
        if (
            said := output_of(binary.path, "--version").strip()
        ) != f"tidelog {version}":
            raise PackageError(
                f"{binary.path} says it is {said!r}, and this checkout is tidelog {version}"
            )
        return Contents(
            version=version,
            time=commit_time(),
            binary=binary,
            program=binary.path.read_bytes(),
            licence=(CHECKOUT / "LICENSE").read_bytes(),
            notices=[
                File(f"licences/{name}", text)
                for name, text in notices(
                    metadata, with_glibc=binary.glibc is None
                ).items()
            ],
            dependencies=bill_of_materials(
                metadata, version, commit_time(), with_glibc=binary.glibc is None
            ),
            docs=[
                File(str(page.relative_to(CHECKOUT)), page.read_bytes())
                for pattern in DOCS
                for page in sorted(CHECKOUT.glob(pattern))
                if page.is_file()
            ],
            completions={
                shell: File(name, output_of(binary.path, "completion", shell).encode())
                for shell, name in COMPLETIONS.items()
            },
            manual=manual(binary.path),
            settings=(PARTS / "broker.toml").read_bytes(),
            service=(CHECKOUT / "deploy/systemd/tidelog.service").read_text(),
        )


def commit_time() -> int:
    """SOURCE_DATE_EPOCH, or when the last commit was made."""
    given = os.environ.get("SOURCE_DATE_EPOCH")
    if given is None:
        given = output_of("git", "log", "-1", "--format=%ct")
    return max(int(given), EARLIEST)


def manual(binary: Path) -> list[File]:
    """The manual pages, as the binary writes them."""
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([binary, "man", folder], stdout=subprocess.DEVNULL, check=True)
        return [
            File(page.name, page.read_bytes())
            for page in sorted(Path(folder).iterdir())
        ]

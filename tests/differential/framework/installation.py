"""Finds the suites, and installs what each needs in a directory of its own."""

import fcntl
import os
import signal
import subprocess
import sys
from pathlib import Path

SUITES = Path(__file__).resolve().parents[1]


def suite_names() -> list[str]:
    found = (path.parent.name for path in SUITES.glob("*/suite.py"))
    return sorted(name for name in found if name != "framework")


def directory_of(name: str) -> Path:
    default = SUITES.parents[1] / "target/differential"
    return Path(os.environ.get("DIFFERENTIAL_DIR") or default).resolve() / name


def install(name: str) -> Path:
    """Returns the suite's Python. Raises CalledProcessError, with the output, if an installer fails."""
    directory = directory_of(name)
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / "install.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        python = _install_requirements(SUITES / name / "requirements.txt", directory)
        if (installer := SUITES / name / "install").exists():
            _run(installer, directory)
    return python


def enter(name: str) -> None:
    """Runs this program again with the suite's Python, unless that runs it already."""
    python = install(name)
    if Path(sys.executable) != python:
        environment = {**os.environ, "AWS_EC2_METADATA_DISABLED": "true"}
        os.execve(python, [str(python), *sys.argv], environment)
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def seeds_in(text: str) -> list[int]:
    """Expands a list such as 1-4,17."""
    ranges = (part.split("-") for part in text.split(",") if part)
    return [seed for ends in ranges for seed in range(int(ends[0]), int(ends[-1]) + 1)]


def _install_requirements(requirements: Path, directory: Path) -> Path:
    if not requirements.exists():
        return Path(sys.executable)
    python = directory / "venv/bin/python3"
    installed = directory / "venv/requirements.txt"
    if not installed.exists() or installed.read_text() != requirements.read_text():
        _run(sys.executable, "-m", "venv", "--clear", directory / "venv")
        pip = (python, "-m", "pip", "--disable-pip-version-check")
        _run(*pip, "install", "-q", "-r", requirements)
        installed.write_text(requirements.read_text())
    return python


def _run(*command: str | Path) -> None:
    subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=True,
    )

#!/usr/bin/env python3
"""Installs third-party applications, and runs their scenarios against Tidelog."""

import argparse
import contextlib
import hashlib
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
BUILT = HERE.parents[2] / "target/interop/applications"
TIMEOUT_SECONDS = 1800
# No program may look for a metadata service, report usage or check for updates.
OFFLINE = {
    "AWS_EC2_METADATA_DISABLED": "true",
    "CHECKPOINT_DISABLE": "1",
    "DO_NOT_TRACK": "1",
    "METADATA_SERVER_DETECTION": "none",
    "NO_GCE_CHECK": "true",
    "NO_UPDATE_NOTIFIER": "1",
    "PIP_COMPILE": "0",
    "PIP_DISABLE_PIP_VERSION_CHECK": "1",
    "PYTHONDONTWRITEBYTECODE": "1",
    "npm_config_update_notifier": "false",
}
MAVEN_DEPENDENCIES = "org.apache.maven.plugins:maven-dependency-plugin:3.7.1"


def installation_steps(source: Path) -> Iterator[tuple[list[str], list[list[str]]]]:
    """The patterns of each step's inputs, and its commands."""
    if (source / "requirements.txt").exists():
        pip = ["venv/bin/pip", "install", "-q", "-r", "requirements.txt"]
        yield ["requirements.txt"], [[sys.executable, "-m", "venv", "venv"], pip]
    if (source / "package.json").exists():
        npm = ["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts"]
        yield ["package*.json"], [npm]
    if (source / "go.mod").exists():
        yield ["go.*", "**/*.go"], [["go", "build", "-buildvcs=false", "-o", "program"]]
    if (source / "pom.xml").exists():
        goals = ["compile", f"{MAVEN_DEPENDENCIES}:copy-dependencies"]
        commands = [["rm", "-rf", "target"], ["mvn", "-q", "-B", *goals]]
        yield ["pom.xml", "src/**/*.*"], commands
    if (source / "conda.txt").exists():
        create = [
            "micromamba",
            "create",
            "-q",
            "-y",
            "-p",
            "./conda",
            "-c",
            "conda-forge",
        ]
        yield ["conda.txt"], [create + (source / "conda.txt").read_text().split()]
    if (source / "install").exists():
        yield ["install"], [["bash", "-e", "install"]]


def install(name: str) -> None:
    """Runs the steps whose inputs have changed since they last succeeded."""
    source, directory = HERE / name, BUILT / name
    shutil.copytree(source, directory, dirs_exist_ok=True)
    for patterns, commands in installation_steps(source):
        digest = hashlib.sha256()
        for path in sorted(path for it in patterns for path in source.glob(it)):
            digest.update(path.read_bytes())
        stamp = directory / f".installed-{patterns[0].strip('*.')}"
        if stamp.exists() and stamp.read_text() == digest.hexdigest():
            continue
        for command in commands:
            subprocess.run(command, cwd=directory, env=os.environ | OFFLINE, check=True)
        stamp.write_text(digest.hexdigest())


def run(name: str, binary: Path) -> tuple[int, int]:
    """Prints the scenario's report, and returns the numbers of passed and failed checks."""
    directory = BUILT / name
    python = directory / "venv/bin/python3"
    environment = os.environ | OFFLINE
    environment |= {
        "APPLICATION_DIR": str(directory),
        "PATH": f"{directory}/conda/bin:{directory}/venv/bin:{os.environ['PATH']}",
        "PYTHONPATH": f"{HERE}:{HERE.parents[2]}/deploy/packages/python:{HERE.parents[1]}",
        "TIDELOG_BIN": str(binary),
    }
    command = [
        python if python.exists() else sys.executable,
        HERE / name / "scenario.py",
    ]
    report, log = directory / "report.txt", directory / "log.txt"
    with report.open("w") as stdout, log.open("w") as stderr:
        # The process group lets the runner end whatever a failed scenario leaves behind.
        scenario = subprocess.Popen(
            command,
            cwd=directory,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            start_new_session=True,
        )
        try:
            status: int | str = scenario.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            status = "a timeout"
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(scenario.pid, signal.SIGKILL)
            scenario.wait()
    lines = report.read_text().splitlines()
    passed = [line for line in lines if line.startswith("pass ")]
    failed = [line for line in lines if line.startswith("FAIL ")]
    if not failed and (status != 0 or not passed):
        failed.append(f"FAIL {name}: ended with {status} after {len(passed)} checks")
    print(*passed, *failed, sep="\n")
    if failed:
        for line in log.read_text(errors="replace").splitlines()[-25:]:
            print(f"    {line[:300]}")
    return len(passed), len(failed)


def main() -> int:
    known = sorted(path.parent.name for path in HERE.glob("*/scenario.py"))
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(known))
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--binary", type=Path, help="the tidelog executable")
    mode.add_argument("--install", action="store_true", help="only install")
    arguments = parser.parse_args()
    for name in set(arguments.names) - set(known):
        parser.error(f"there is no application named {name}")
    passed = failed = 0
    for name in arguments.names or known:
        began = time.monotonic()
        print(f"-- {name}", flush=True)
        try:
            install(name)
        except (OSError, subprocess.CalledProcessError) as error:
            print(f"FAIL install {name}: {error}")
            failed += 1
            continue
        if arguments.binary:
            counts = run(name, arguments.binary.resolve())
            passed, failed = passed + counts[0], failed + counts[1]
            print(f"   {time.monotonic() - began:.0f} s", flush=True)
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())

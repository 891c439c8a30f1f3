"""`tidelog-VERSION-py3-none-PLATFORM.whl`: the command, and a module for tests in Python."""

import base64
import hashlib
import re
import time
import zipfile
from pathlib import Path

from . import PARTS, PackageError
from .contents import Contents, File

PRE_RELEASES = {"alpha": "a", "beta": "b", "rc": "rc"}

METADATA = """\
Metadata-Version: 2.1
Name: tidelog
Version: {version}
Summary: A replicated commit log that any Kafka client can use, also as a broker for tests
License: Apache-2.0
Keywords: kafka,broker,testing
Classifier: Operating System :: POSIX :: Linux
Classifier: Typing :: Typed
Requires-Python: >=3.15
Description-Content-Type: text/markdown

{readme}"""


def python_version(version: str) -> str:
    """`1.0.0-rc.2` is `1.0.0rc2` in Python."""
    parts = re.fullmatch(r"(\d+\.\d+\.\d+)(?:-(alpha|beta|rc)\.(\d+))?", version)
    if parts is None:
        raise PackageError(
            f"Python has no version like {version}: use 1.0.0, or 1.0.0-rc.1"
        )
    release, kind, number = parts.groups()
    return f"{release}{PRE_RELEASES[kind]}{number}" if kind else release


def platforms(contents: Contents) -> list[str]:
    """The machines that pip may install it on."""
    machine, glibc = contents.binary.machine, contents.binary.glibc
    if glibc is None:
        # Without a libc of its own to need, it runs on all: these are the oldest that are asked for.
        names = ["manylinux_2_17", "manylinux2014", "musllinux_1_1"]
    else:
        names = [f"manylinux_{glibc[0]}_{glibc[1]}"]
    return [f"{name}_{machine}" for name in names]


def files(contents: Contents, version: str, tags: list[str]) -> list[File]:
    """Everything but the list of it."""
    info = f"tidelog-{version}.dist-info"
    readme = (PARTS / "python/README.md").read_text()
    wheel = "Wheel-Version: 1.0\nGenerator: deploy/package\nRoot-Is-Purelib: false\n"
    return [
        *(
            File(f"tidelog/{path.name}", path.read_bytes())
            for path in sorted((PARTS / "python/tidelog").iterdir())
            if path.is_file()
        ),
        File(f"tidelog-{version}.data/scripts/tidelog", contents.program, 0o755),
        File(f"{info}/LICENSE", contents.licence),
        *(File(f"{info}/{file.path}", file.content) for file in contents.notices),
        File(
            f"{info}/METADATA", METADATA.format(version=version, readme=readme).encode()
        ),
        File(
            f"{info}/WHEEL", (wheel + "".join(f"Tag: {tag}\n" for tag in tags)).encode()
        ),
    ]


def record(files: list[File], path: str) -> File:
    """The list of all files, itself included, with their sums."""
    lines = []
    for file in files:
        digest = base64.urlsafe_b64encode(hashlib.sha256(file.content).digest())
        lines.append(
            f"{file.path},sha256={digest.decode().rstrip('=')},{len(file.content)}\n"
        )
    return File(path, ("".join(lines) + f"{path},,\n").encode())


def write(contents: Contents, output: Path) -> Path:
    """Writes it into the folder; its path."""
    version = python_version(contents.version)
    fits = platforms(contents)
    packed = files(contents, version, [f"py3-none-{platform}" for platform in fits])
    packed.append(record(packed, f"tidelog-{version}.dist-info/RECORD"))
    path = output / f"tidelog-{version}-py3-none-{'.'.join(fits)}.whl"
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as wheel:
        for file in packed:
            entry = zipfile.ZipInfo(file.path, time.gmtime(contents.time)[:6])
            entry.compress_type = zipfile.ZIP_DEFLATED
            entry.external_attr = (0o100000 | file.mode) << 16
            wheel.writestr(entry, file.content)
    return path

"""`tidelog_VERSION_MACHINE.deb`, with the service. What happens when it is installed, upgraded
and removed stands in `deb/`."""

import gzip
import hashlib
import os
import subprocess
import tempfile
from pathlib import Path

from . import PARTS
from .contents import Contents, File

MACHINES = {"x86_64": "amd64", "aarch64": "arm64"}
SETTINGS = "etc/tidelog/broker.toml"
COMPLETIONS = {
    "bash": "usr/share/bash-completion/completions/tidelog",
    "zsh": "usr/share/zsh/vendor-completions/_tidelog",
    "fish": "usr/share/fish/vendor_completions.d/tidelog.fish",
}
SCRIPTS = ("postinst", "prerm", "postrm")

COPYRIGHT = b"""\
Copyright: the developers of Tidelog
License: Apache-2.0, which is in /usr/share/common-licenses/Apache-2.0
What is linked into the program has its licences in the folder licences.
"""

CONTROL = """\
Package: tidelog
Version: {version}
Architecture: {machine}
Maintainer: The Tidelog developers
Depends: {depends}
Recommends: ca-certificates
Section: net
Priority: optional
Installed-Size: {kilobytes}
Description: replicated commit log that any Kafka client can use
 Tidelog keeps streams of records on several machines. A record is acknowledged
 when a majority of its replicas has it on disk. Clients of Apache Kafka use it
 unchanged.
 .
 This package has the command tidelog, which is the broker as well, and its
 service.
"""


def service(contents: Contents) -> bytes:
    """The unit without its notes on how to install it, which this package does."""
    unit = contents.service[contents.service.index("[Unit]") :]
    return unit.replace("/usr/local/bin/", "/usr/bin/").encode()


def files(contents: Contents) -> list[File]:
    """Everything, where Debian has it."""
    about = "usr/share/doc/tidelog"
    return [
        File("usr/bin/tidelog", contents.program, 0o755),
        File("usr/lib/systemd/system/tidelog.service", service(contents)),
        File(SETTINGS, contents.settings),
        File(f"{about}/copyright", COPYRIGHT),
        *(
            File(f"{about}/{f.path}", f.content)
            for f in (*contents.notices, *contents.docs)
        ),
        *(
            File(COMPLETIONS[shell], f.content)
            for shell, f in contents.completions.items()
        ),
        *(
            File(
                f"usr/share/man/man1/{f.path}.gz", gzip.compress(f.content, 9, mtime=0)
            )
            for f in contents.manual
        ),
    ]


def debian_version(contents: Contents) -> str:
    """`1.0.0-rc.2` is `1.0.0~rc.2`, which sorts before `1.0.0`."""
    return contents.version.replace("-", "~")


def control(contents: Contents, installed: list[File]) -> list[File]:
    """What dpkg reads."""
    needed = contents.binary.glibc
    libraries = f", libc6 (>= {needed[0]}.{needed[1]}), libgcc-s1" if needed else ""
    text = CONTROL.format(
        version=debian_version(contents),
        machine=MACHINES[contents.binary.machine],
        depends="passwd" + libraries,
        kilobytes=sum(len(file.content) // 1024 + 1 for file in installed),
    )
    sums = "".join(
        f"{hashlib.md5(file.content, usedforsecurity=False).hexdigest()}  {file.path}\n"
        for file in installed
        if file.path != SETTINGS
    )
    return [
        File("DEBIAN/control", text.encode()),
        File("DEBIAN/conffiles", f"/{SETTINGS}\n".encode()),
        File("DEBIAN/md5sums", sums.encode()),
        *(
            File(f"DEBIAN/{s}", (PARTS / "deb" / s).read_bytes(), 0o755)
            for s in SCRIPTS
        ),
    ]


def write(contents: Contents, output: Path) -> Path:
    """Writes it into the folder; its path."""
    machine = MACHINES[contents.binary.machine]
    package = output / f"tidelog_{debian_version(contents)}_{machine}.deb"
    installed = files(contents)
    with tempfile.TemporaryDirectory() as folder:
        for file in control(contents, installed) + installed:
            path = Path(folder, file.path)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(file.content)
            path.chmod(file.mode)
        for parent in (
            Path(folder),
            *(p for p in Path(folder).rglob("*") if p.is_dir()),
        ):
            parent.chmod(0o755)
        # dpkg-deb gives no file a later time than SOURCE_DATE_EPOCH. A higher level of xz takes
        # eight times as long for a tenth less.
        subprocess.run(
            [
                "dpkg-deb",
                "--root-owner-group",
                "-Zxz",
                "-z1",
                "--build",
                folder,
                package,
            ],
            env=os.environ | {"SOURCE_DATE_EPOCH": str(contents.time)},
            stdout=subprocess.DEVNULL,
            check=True,
        )
    return package

"""The binary: how it is built, and on which machines it runs."""

import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from . import CHECKOUT, PackageError, training

PROFILE_DIRECTORY = CHECKOUT / "target/static/profile"

# glibc's own libraries, and the one of gcc that every distribution has beside them.
ALWAYS_THERE = re.compile(r"lib(c|m|dl|rt|pthread|gcc_s)\.so\.\d+|ld-linux-.*")

# By the names that readelf has for machines.
MACHINES = {
    "Advanced Micro Devices X86-64": "x86_64",
    "AArch64": "aarch64",
}


def output_of(*command: str | Path) -> str:
    """What a command prints, in English."""
    environment = os.environ | {"LC_ALL": "C"}
    done = subprocess.run(
        command, cwd=CHECKOUT, env=environment, stdout=subprocess.PIPE, check=True
    )
    return done.stdout.decode()


def host() -> str:
    """The target that rustc builds for by itself."""
    found = re.search(r"^host: (\S+)$", output_of("rustc", "-vV"), re.MULTILINE)
    if found is None:
        raise PackageError("rustc -vV names no host")
    return found[1]


def build(with_pgo: bool) -> Path:
    """Builds the static binary. Profile-guided optimization builds it twice."""
    if not with_pgo:
        return build_static()
    libraries = Path(output_of("rustc", "--print", "target-libdir").strip())
    profdata = training.find_profdata(output_of("rustc", "-vV"), libraries)
    if profdata is None:
        print(
            "deploy/package: llvm-profdata is missing, so the binary is built without "
            "profile-guided optimization; `rustup component add llvm-tools` installs it",
            file=sys.stderr,
        )
        return build_static()
    instrumented = build_static("-Cprofile-generate")
    profile = training.collect(instrumented, profdata, PROFILE_DIRECTORY)
    return build_static(f"-Cprofile-use={profile}")


def build_static(*rustc_flags: str) -> Path:
    """Builds the binary with everything in it that it needs."""
    target = host()
    # With a named target, Cargo does not use the flags for build scripts and macros, which
    # cannot be static. This encoding allows spaces in paths.
    flags = "\x1f".join(["-Ctarget-feature=+crt-static", *rustc_flags])
    folder = CHECKOUT / "target/static"
    subprocess.run(
        [
            *(
                "cargo",
                "build",
                "--profile",
                "dist",
                "--locked",
                "--package",
                "tidelog",
            ),
            *("--target", target, "--target-dir", folder),
        ],
        cwd=CHECKOUT,
        env=os.environ | {"CARGO_ENCODED_RUSTFLAGS": flags},
        check=True,
    )
    return folder / target / "dist/tidelog"


@dataclass(frozen=True)
class Binary:
    """A `tidelog` for some machine."""

    path: Path
    machine: str
    # The oldest glibc that it runs with; none when it is static and needs no libc.
    glibc: tuple[int, int] | None

    @staticmethod
    def read(path: Path) -> "Binary":
        """Looks at the file itself for what it needs."""
        if not path.is_file():
            raise PackageError(f"{path} is not there: build it, or leave out --binary")
        path = path.resolve()
        try:
            read = output_of("readelf", "--wide", "-h", "-l", "-d", "-V", path)
        except subprocess.CalledProcessError as error:
            raise PackageError(f"{path} is no program") from error
        machine = re.search(r"Machine:\s+(.+)", read)
        if machine is None or machine[1] not in MACHINES:
            raise PackageError(f"{path} is no program for one of {MACHINES.values()}")
        needed = re.findall(r"\(NEEDED\).*\[(.+)\]", read)
        if strange := [name for name in needed if not ALWAYS_THERE.fullmatch(name)]:
            raise PackageError(
                f"{path} needs {', '.join(strange)}, which not every machine has: "
                "leave out --binary to build one that needs nothing"
            )
        versions = re.findall(r"Name: GLIBC_(\d+)\.(\d+)", read)
        glibc = (
            max((int(major), int(minor)) for major, minor in versions)
            if needed
            else None
        )
        return Binary(path, MACHINES[machine[1]], glibc)

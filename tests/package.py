#!/usr/bin/env python3
"""Installs Tidelog from its packages as people do, up to the first record.

    tests/package.py --binary PATH     packs a `tidelog` that is built already
    tests/package.py                   builds a static one first, which takes a while

Nothing of this checkout is used after the packages are made. The Debian package is
installed in a copy of this machine that lasts as long as the test, with network and
processes of its own: for that it has to be Debian's, and the test run by root. pip
fetches a Kafka client from PyPI.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import venv
from collections.abc import Callable
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parent.parent
LIMIT = 120.0

WITH_KAFKA_PYTHON = """
import kafka, tidelog, urllib.request

with tidelog.Broker({"num.partitions": "3"}, enable=["registry"]) as broker:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    assert opener.open(broker.http + "/subjects").read() == b"[]"
    producer = kafka.KafkaProducer(bootstrap_servers=broker.bootstrap)
    print("written at offset", producer.send("greetings", b"hello").get(30).offset)
    assert len(producer.partitions_for("greetings")) == 3
    producer.close()

with tidelog.Cluster() as cluster:
    cluster.brokers[0].kill()
    assert opener.open(cluster.brokers[2].http + "/metrics").status == 200
"""

# A writable layer over the machine's files, which only this process and its children see.
COPY_OF_THE_MACHINE = """
mount -t tmpfs tmpfs .
mkdir changes work root
mount -t overlay overlay -o lowerdir=/,upperdir=changes,workdir=work root
mount -t proc proc root/proc
mount --bind /dev root/dev
ip link set lo up
cp "$1" root/tidelog.deb
exec chroot root sh -eux -c "$2"
"""

DEBIAN = """
cd /
dpkg --no-triggers --install tidelog.deb
dpkg --verify tidelog
dpkg --status tidelog | grep -x 'Recommends: ca-certificates'
test "$(stat -c %U:%a /var/lib/tidelog)" = tidelog:750
test "$(stat -c %U:%a /var/lib/tidelog-journal)" = tidelog:750
! command -v systemd-analyze || systemd-analyze verify --man=no tidelog.service

# What the service does.
tidelog config check /etc/tidelog/broker.toml
setpriv --reuid tidelog --regid tidelog --clear-groups \\
    tidelog start --config /etc/tidelog/broker.toml 2> log &
broker=$!
tidelog health --ready --wait 30 --config /etc/tidelog/broker.toml || { cat log; exit 1; }
echo hello | tidelog produce greetings
test "$(tidelog consume greetings --offset 0)" = hello

# An upgrade keeps settings and lets the broker run, removal keeps the records, and purging
# leaves nothing.
echo '# mine' >> /etc/tidelog/broker.toml
dpkg --no-triggers --install tidelog.deb
grep '# mine' /etc/tidelog/broker.toml
tidelog health --ready
kill "$broker"
wait "$broker"
sed -i 's/^# journal.dir/journal.dir/' /etc/tidelog/broker.toml
tidelog journal move --config /etc/tidelog/broker.toml
test "$(stat -c %U /var/lib/tidelog-journal/owner)" = tidelog
dpkg --no-triggers --remove tidelog
test ! -e /usr/bin/tidelog
test -e /var/lib/tidelog/broker.json
test -e /etc/tidelog/broker.toml
dpkg --purge tidelog
test ! -e /var/lib/tidelog
test ! -e /var/lib/tidelog-journal
test ! -e /etc/tidelog
"""


class Skipped(Exception):
    """Why this machine cannot tell."""


def environment() -> dict[str, str]:
    """That of this process, without what names another cluster."""
    return {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("TIDELOG_", "PYTHON"))
    }


def run(*command: str | Path, folder: Path, given: str = "") -> str:
    """What a command prints; all it says when it fails."""
    done = subprocess.run(
        command,
        cwd=folder,
        env=environment(),
        input=given,
        capture_output=True,
        text=True,
        timeout=LIMIT,
        check=False,
    )
    if done.returncode != 0:
        said = (done.stdout + done.stderr)[-3000:]
        raise AssertionError(f"{command[0]} ended with {done.returncode}\n{said}")
    return done.stdout


def without_code(page: Path) -> str:
    """Inline code can look like a link, as Kerberos's rules for principals do."""
    return re.sub(r"`[^`\n]+`", "", page.read_text())


def check_manual(folder: Path) -> None:
    """The pages for users link only to files that the package has."""
    pages = (
        "README.md",
        "docs/*.md",
        "docs/guides/*.md",
        "docs/reference/*.md",
        "docs/runbooks/*.md",
    )
    missing = [
        f"{page.name}: {target}"
        for pattern in pages
        for page in folder.glob(pattern)
        for target in re.findall(r"\]\(([^):#\s]+)[#)]", without_code(page))
        if not (page.parent / target).exists()
    ]
    assert not missing, f"links to files outside the package: {missing}"


def tarball(package: Path, folder: Path) -> None:
    run("tar", "--extract", "--file", package, "--strip-components", "1", folder=folder)
    for name in ("LICENSE", "README.md", "tidelog.service", "man/man1/tidelog.1"):
        assert (folder / name).stat().st_size > 0, name
    check_manual(folder)
    version = run("./tidelog", "--version", folder=folder).split()[1]
    assert f"-{version}-" in package.name, version
    run("./tidelog", "config", "check", "broker.toml", folder=folder)
    command = ["./tidelog", "dev", "--brokers", "1", "--temporary"]
    with subprocess.Popen(
        command, cwd=folder, env=environment(), stdout=subprocess.PIPE
    ) as broker:
        assert broker.stdout is not None
        address = json.loads(broker.stdout.readline())["bootstrap"]
        to = ("greetings", "--bootstrap", address)
        run("./tidelog", "produce", *to, folder=folder, given="hello\n")
        read = run("./tidelog", "consume", *to, "--offset", "0", folder=folder)
        if "INTERP" not in run(
            "readelf", "--program-headers", "tidelog", folder=folder
        ):
            find_hosts(address.split(":")[1], folder)
        broker.terminate()
    assert read == "hello\n", read


def find_hosts(port: str, folder: Path) -> None:
    """A static program needs no file of the machine but these, and loads no libraries for names."""
    if os.geteuid() != 0:
        return
    (folder / "etc").mkdir()
    (folder / "etc/hosts").write_text("127.0.0.1 somewhere\n")
    (folder / "etc/nsswitch.conf").write_text("hosts: library-of-another-glibc\n")
    address = f"somewhere:{port}"
    run(
        "chroot",
        ".",
        "/tidelog",
        "topic",
        "list",
        "--bootstrap",
        address,
        folder=folder,
    )


def wheel(package: Path, folder: Path) -> None:
    pinned = (CHECKOUT / "tests/interop/python/requirements.txt").read_text()
    client = re.search(r"^kafka-python==.+$", pinned, re.MULTILINE)
    assert client is not None
    venv.create(folder / "venv", with_pip=True)
    programs = folder / "venv/bin"
    quietly = ("install", "--quiet", "--disable-pip-version-check")
    run(programs / "pip", *quietly, package, client[0], folder=folder)
    run(programs / "tidelog", "--version", folder=folder)
    said = run(programs / "python", "-c", WITH_KAFKA_PYTHON, folder=folder)
    assert said == "written at offset 0\n", said


def deb(package: Path, folder: Path) -> None:
    if os.geteuid() != 0 or not shutil.which("dpkg") or not shutil.which("unshare"):
        raise Skipped("it takes root, dpkg and unshare")
    apart = ("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child")
    run(
        *apart,
        "sh",
        "-eu",
        "-c",
        COPY_OF_THE_MACHINE,
        "sh",
        package,
        DEBIAN,
        folder=folder,
    )


def checksums(package: Path, _: Path) -> None:
    checked = run("sha256sum", "--check", "--strict", package, folder=package.parent)
    names = {line.removesuffix(": OK") for line in checked.splitlines()}
    assert names == {it.name for it in package.parent.iterdir()} - {package.name}, names


def dependencies(package: Path, _: Path) -> None:
    """The list has the libraries that are linked, and none that only tests or macros use."""
    document = json.loads(package.read_text())
    assert document["bomFormat"] == "CycloneDX"
    names = {component["name"] for component in document["components"]}
    assert {"tokio", "openraft", "ring"} <= names and not {"proptest", "syn"} & names, (
        names
    )


CHECKS: dict[str, Callable[[Path, Path], None]] = {
    "*.tar.gz": tarball,
    "*.whl": wheel,
    "*.deb": deb,
    "SHA256SUMS": checksums,
    "*.cdx.json": dependencies,
}


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--binary", type=Path, metavar="PATH", help="a built `tidelog`")
    binary: Path | None = parser.parse_args().binary
    passed = failed = 0
    with tempfile.TemporaryDirectory(prefix="tidelog-package-") as name:
        packages = Path(name, "packages")
        given: list[str | Path] = ["--binary", binary.absolute()] if binary else []
        began = time.monotonic()
        made = [CHECKOUT / "deploy/package", *given, "--output", packages]
        subprocess.run(made, stdout=subprocess.DEVNULL, check=True)
        print(f"made {time.monotonic() - began:6.1f} s  the packages", flush=True)
        for pattern, check in CHECKS.items():
            (package,) = packages.glob(pattern)
            folder = Path(name, check.__name__)
            folder.mkdir()
            began = time.monotonic()
            word, reason = "pass", ""
            try:
                check(package, folder)
                passed += 1
            except Skipped as skipped:
                word, reason = "skip", f": {skipped}"
            except (AssertionError, OSError, subprocess.SubprocessError) as error:
                word, reason = "FAIL", f": {error}"
                failed += 1
            seconds = time.monotonic() - began
            print(f"{word} {seconds:6.1f} s  {package.name}{reason}", flush=True)
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())

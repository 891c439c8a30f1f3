"""A minimal Debian with systemd under QEMU. It has no network, and takes commands on a serial port."""

import base64
import hashlib
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from commands import TOOLS, CommandError, run, until

SUITE = "bookworm"
PACKAGES = "systemd-sysv,dbus,linux-image-cloud-amd64,zstd,curl,iproute2"
# A request is a script in Base64. The response is its exit status, and its output in Base64.
AGENT = """\
exec <> /dev/ttyS1 >&0
stty raw -echo
echo booted
while read -r script; do
  bash -e -o pipefail -c "$(base64 -d <<< "$script")" < /dev/null > /run/output 2>&1
  echo "$? $(base64 -w 0 /run/output)"
done
"""
FILES = {
    "agent": AGENT,
    "etc/systemd/system/agent.service": "[Service]\nUser=root\nExecStart=/bin/bash /agent\n",
    "etc/fstab": "/dev/vdb /mnt ext4 ro,x-systemd.device-timeout=0\n",
    "etc/hostname": "guest\n",
    "etc/resolv.conf": "",
}
KERNEL_OPTIONS = (
    "root=/dev/vda rw console=ttyS0 quiet mitigations=off cryptomgr.notests no_timer_check"
    " systemd.wants=agent.service systemd.mask=timers.target systemd.mask=getty.target"
)


def install_system() -> Path:
    """Returns a cached directory with the guest's kernel, initial RAM disk and root disk."""
    digest = hashlib.sha256(repr((SUITE, PACKAGES, FILES)).encode()).hexdigest()
    cached = TOOLS / f"guest-{digest[:12]}"
    if cached.exists():
        return cached
    TOOLS.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=TOOLS) as directory:
        root, system = Path(directory, "root"), Path(directory, "system")
        # The mounts of debootstrap end with its namespace, even if it is interrupted.
        run(
            *("unshare", "--mount", "debootstrap", "--variant=minbase"),
            *(f"--include={PACKAGES}", SUITE, root),
        )
        for name, text in FILES.items():
            (root / name).write_text(text)
        system.mkdir()
        for name in ("vmlinuz", "initrd.img"):
            next(root.glob(f"boot/{name}-*")).rename(system / name)
        run("mkfs.ext4", "-q", "-d", root, system / "root", "6G")
        system.rename(cached)
    return cached


class Guest:
    """The connection to a running guest."""

    def __init__(self, port: socket.socket) -> None:
        port.settimeout(1200)
        self.port = port.makefile("rwb")

    def read_line(self) -> bytes:
        if line := self.port.readline():
            return line
        raise EOFError("QEMU has exited")

    def wait_for_boot(self) -> None:
        while not self.read_line().endswith(b"booted\n"):
            pass

    def send(self, script: str) -> None:
        self.port.write(base64.b64encode(script.encode()) + b"\n")
        self.port.flush()

    def run(self, script: str) -> str:
        """Runs a script as root, and returns its output. Each of its commands must succeed."""
        self.send(script)
        status, _, encoded = self.read_line().partition(b" ")
        output = base64.b64decode(encoded).decode(errors="replace").strip()
        if int(status):
            raise CommandError(f"{script}: exit status {int(status)}: {output}")
        return output

    def write(self, path: str, text: str) -> None:
        self.run(f"mkdir -p {Path(path).parent}; cat > {path} << 'END'\n{text}\nEND")

    def reboot(self) -> None:
        self.send("systemctl reboot")
        self.wait_for_boot()


@contextmanager
def boot(directory: Path, shared: Path, spare_disk: Path) -> Iterator[Guest]:
    """Runs a guest with 2 GiB, a copy of `shared` in /mnt, and the disk /dev/vdc. Its writes are discarded."""
    system = install_system()
    run("mkfs.ext4", "-q", "-d", shared, directory / "shared.img", "2G")
    console, address = directory / "console", str(directory / "agent")
    command = [
        *("qemu-system-x86_64", "-nodefaults", "-display", "none", "-nic", "none"),
        *("-accel", "tcg", "-cpu", "Westmere", "-m", "2G", "-snapshot"),
        *("-kernel", f"{system}/vmlinuz", "-initrd", f"{system}/initrd.img"),
        *("-append", KERNEL_OPTIONS, "-device", "virtio-rng-pci"),
        *("-serial", f"file:{console}", "-serial", f"unix:{address},server=on"),
    ]
    for disk in (system / "root", directory / "shared.img", spare_disk):
        command += ["-drive", f"file={disk},format=raw,if=virtio"]
    with subprocess.Popen(command) as qemu, socket.socket(socket.AF_UNIX) as port:
        try:
            until("QEMU listens", lambda: port.connect_ex(address) == 0)
            guest = Guest(port)
            guest.wait_for_boot()
            yield guest
        except (TimeoutError, EOFError) as error:
            error.add_note(console.read_text(errors="replace")[-4000:])
            raise
        finally:
            qemu.kill()

"""The life of the Debian package under a real systemd. Needs root.

The guest is Debian 12 under QEMU, with one emulated processor, 2 GiB and no network. An emulated boot is slow, so one
test takes one guest through all stages. The upgrade starts from the same binary with a lower package version.
"""

import json
import re
import sys
import tempfile
import textwrap
import unittest
from pathlib import Path

from commands import BINARY, ROOT, parse_metrics, run, until
from guest import Guest, boot

CONFIG = "/etc/tidelog/broker.toml"
DATA = "/var/lib/tidelog"
DROP_INS = "/etc/systemd/system/tidelog.service.d"
CGROUP = "/sys/fs/cgroup/system.slice/tidelog.service"
BUDGET = "tidelog_client_memory_limit_bytes"
MIB = 1 << 20


def build_packages(directory: Path) -> Path:
    """Returns a directory with the package, and with old.deb, which has a lower version and another unit."""
    shared, tree = directory / "shared", directory / "old"
    run("strip", "-o", directory / "tidelog", BINARY)
    run(ROOT / "deploy/package", "--binary", directory / "tidelog", "--output", shared)
    run("dpkg-deb", "--raw-extract", next(shared.glob("*.deb")), tree)
    run("sed", "-i", "/^Version:/s/$/~old/", tree / "DEBIAN/control")
    unit = tree / "usr/lib/systemd/system/tidelog.service"
    run("sed", "-i", "s/^Description=.*/Description=old/", unit)
    run("dpkg-deb", "-Znone", "--build", tree, shared / "old.deb")
    return shared


def build_btrfs_disk(path: Path) -> Path:
    run("truncate", "--size=768M", path)
    run("mkfs.btrfs", "--quiet", path)
    return path


def guide_steps() -> list[str]:
    """The code in each numbered step of the deployment guide."""
    page = (ROOT / "docs/guides/deployment.md").read_text()
    blocks = re.findall(r"^   ```\w+\n(.*?)^   ```", page, re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(block) for block in blocks]


class Service(unittest.TestCase):
    guest: Guest
    written = 0

    def test_the_life_of_the_package(self) -> None:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        disk = build_btrfs_disk(directory / "btrfs.img")
        with boot(directory, build_packages(directory), disk) as self.guest:
            for stage in (
                self.install,
                self.upgrade,
                self.reboot,
                self.crash,
                self.compare_limits,
                self.load_with_512_mib,
                self.fill_btrfs,
                self.follow_the_guide,
                self.remove,
            ):
                print(stage.__name__, file=sys.stderr)
                try:
                    stage()
                except AssertionError as error:
                    error.add_note(self.guest.run("journalctl --no-pager --lines 60"))
                    raise

    def unit(self, name: str) -> str:
        return self.guest.run(f"systemctl show --value --property {name} tidelog")

    def tidelog(self, words: str) -> str:
        return self.guest.run(f"tidelog {words} --bootstrap 127.0.0.1:9092")

    def metrics(self) -> dict[str, float]:
        return parse_metrics(self.guest.run("curl -fsS http://127.0.0.1:9292/metrics"))

    def wait_ready(self) -> None:
        self.guest.run(f"tidelog health --ready --wait 300 --config {CONFIG}")

    def start(self) -> None:
        self.guest.run("systemctl start tidelog")
        self.wait_ready()

    def stop(self, restarts: int = 0) -> None:
        """Also checks that the broker has not crashed since its start, and that it exits cleanly."""
        self.assertEqual(int(self.unit("NRestarts")), restarts)
        self.guest.run("systemctl stop tidelog")
        self.assertEqual(self.unit("Result"), "success")

    def override(self, name: str, setting: str) -> None:
        self.guest.write(f"{DROP_INS}/{name}.conf", f"[Service]\n{setting}")
        self.guest.run("systemctl daemon-reload")

    def write_and_read_all(self) -> None:
        self.tidelog(f"produce orders < <(seq {self.written} {self.written + 99})")
        self.written += 100
        records = self.tidelog("consume orders").split()
        self.assertCountEqual(map(int, records), range(self.written))

    def install(self) -> None:
        self.guest.run("dpkg --install /mnt/old.deb")
        self.assertEqual(self.unit("ActiveState"), "inactive")
        self.guest.run("systemctl enable --now tidelog")
        self.wait_ready()
        owner = self.guest.run(f"stat -c %U /proc/{self.unit('MainPID')}")
        self.assertEqual(owner, "tidelog")
        self.write_and_read_all()

    def upgrade(self) -> None:
        process = self.unit("MainPID")
        self.guest.run(f"echo 'num.partitions = 2' >> {CONFIG}")
        output = self.guest.run("dpkg --install /mnt/tidelog_*.deb")
        self.assertIn("systemctl restart tidelog", output)
        self.assertEqual(self.unit("MainPID"), process)
        self.assertEqual(self.unit("Description"), "Tidelog broker")
        self.assertIn("num.partitions = 2", self.guest.run(f"cat {CONFIG}"))
        self.write_and_read_all()
        self.stop()
        self.start()
        self.write_and_read_all()

    def reboot(self) -> None:
        self.guest.reboot()
        self.wait_ready()
        self.write_and_read_all()

    def crash(self) -> None:
        self.guest.run(f"kill -KILL {self.unit('MainPID')}")
        until("systemd restarts the broker", lambda: self.unit("NRestarts") == "1")
        self.wait_ready()
        self.write_and_read_all()
        self.stop(restarts=1)

    def compare_limits(self) -> None:
        self.guest.run(
            "systemd-run --unit plain --uid tidelog --property LimitNOFILE=1048576"
            f" tidelog start --config {CONFIG}"
        )
        self.wait_ready()
        plain = self.metrics()
        self.guest.run("systemctl stop plain")
        # From here on, a system call that the unit denies kills the broker, so it cannot fail unnoticed.
        self.override("calls", "SystemCallErrorNumber=kill")
        self.start()
        confined = self.metrics()
        self.assertGreater(plain[BUDGET], 256 * MIB)
        for name in (BUDGET, "process_max_fds"):
            self.assertEqual(confined[name], plain[name], name)
        self.assertIn("process_start_time_seconds", confined)
        proc = f"/proc/{self.unit('MainPID')}/root/proc"
        self.guest.run(f"cat {proc}/meminfo {proc}/sys/kernel/random/boot_id")
        self.stop()

    def load_with_512_mib(self) -> None:
        self.override("memory", "MemoryMax=512M")
        self.start()
        self.assertEqual(self.metrics()[BUDGET], 256 * MIB)
        print(self.tidelog("bench --records 65536 --record-bytes 16384"))
        events = parse_metrics(self.guest.run(f"cat {CGROUP}/memory.events"))
        self.assertGreater(events["max"], 0, "the load has not reached the limit")
        self.assertEqual(events["oom_kill"], 0)
        self.write_and_read_all()
        self.stop()
        self.override("memory", "MemoryMax=infinity")

    def fill_btrfs(self) -> None:
        self.guest.run(f"mount /dev/vdc {DATA}")
        self.written = 0
        self.start()
        self.write_and_read_all()
        self.tidelog("topic create large")
        self.tidelog(
            "bench --topic large --records 2048 --record-bytes 16384 --no-read"
        )
        # Btrfs releases some reserved space at each commit.
        for _ in range(3):
            output = self.guest.run(f"sync; ! cat /dev/zero >> {DATA}/filler")
            self.assertIn("No space left", output)
        until(
            "the broker rejects writes",
            lambda: self.metrics()["tidelog_unwritable_partitions"],
        )
        self.assertEqual(len(self.tidelog("consume orders").split()), self.written)
        self.tidelog("topic delete large")
        self.guest.run(f"rm {DATA}/filler; sync")
        self.write_and_read_all()
        self.stop()

    def follow_the_guide(self) -> None:
        """The unit runs the first broker. The others share its machine, so each binds only its own address."""
        certify, install, config, start, finish, connect = guide_steps()
        self.guest.run(f"rm -r {DATA}/*; ln -s /mnt/*.deb .; {certify}")
        self.guest.run(re.sub(r"tidelog_\S+deb", "tidelog_*.deb", install))
        for n in (1, 2, 3):
            self.guest.run(f"ip address add 10.0.0.{n} dev lo")
            self.guest.write(
                CONFIG if n == 1 else f"/root/{n}.toml",
                config.replace('"0.0.0.0', f'"10.0.0.{n}')
                .replace("/0.0.0.0", f"/10.0.0.{n}")
                .replace("/10.0.0.1", f"/10.0.0.{n}"),
            )
        for n in (2, 3):
            self.guest.run(
                f"cp certs/10.0.0.{n}.pem /etc/tidelog; systemd-run --unit broker-{n}"
                f" tidelog start --config /root/{n}.toml --set data.dir=/root/{n}"
                f" --set broker.id={n} --set broker.rack={n}"
            )
        self.guest.run(start + finish.replace("--wait 60", "--wait 300"))
        self.stop()
        self.start()
        self.guest.run(f"echo ADMIN_PASSWORD > admin.txt; {connect.strip()} --wait 300")
        self.guest.run("tidelog produce secured hello")
        self.assertEqual(self.guest.run("tidelog consume secured"), "hello")
        report = self.guest.run("tidelog cluster check --json 2> /dev/null || true")
        checks = {json.loads(line)["check"] for line in report.splitlines()}
        # An emulated machine is slow.
        self.assertEqual(checks - {"syncs", "disk-speed", "disk", "clocks"}, set())
        self.assertEqual(self.unit("NRestarts"), "0")

    def remove(self) -> None:
        process = self.unit("MainPID")
        self.guest.run("dpkg --remove tidelog")
        self.assertEqual(self.unit("LoadState"), "not-found")
        self.guest.run(f"test ! -e /proc/{process}; ls {CONFIG} {DATA}/broker.json")
        self.assertEqual(self.guest.run("find /etc/systemd -name tidelog.service"), "")
        self.guest.run(f"dpkg --purge tidelog; test ! -e {CONFIG}")
        # The data directory is a mount point, which can only be emptied.
        self.assertEqual(self.guest.run("find /var/lib/tidelog*"), DATA)

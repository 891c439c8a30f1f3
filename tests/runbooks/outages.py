"""Faults that leave all data intact: crashes, full and hanging disks, and a broken network."""

import shutil

from hosts import HEALTH, Cluster, Host, eventually
from pages import RUNBOOKS


def crashed_brokers(cluster: Cluster) -> None:
    index, page = RUNBOOKS["index"], RUNBOOKS["broker-down"]
    one, two, three = cluster.start()
    three.kill()
    cluster.expected += cluster.write()
    health, findings = index["Runbooks"]
    health.run(three, status=1, shows="no broker is running")
    findings.until(one, "quorum: .*no reserve")
    status, readiness = page["Confirmation"]
    status.until(one, "(?s)down.*orders-0")
    (bundle,) = index["Report a bug"]
    bundle.run(one, shows="wrote ")
    one.run("tar -tf tidelog-debug-*", shows="metrics")
    two.kill()
    readiness.until(one, "no majority")
    (start,) = page["Steps"]
    start.run(two, three)
    page.verify(one)


def mount_small_disk(host: Host) -> None:
    host.run("truncate -s 400M image; mkfs.ext4 -q -m 0 image")
    host.run(f"mount -o loop image /var/lib/tidelog; chown -R {host.user} var")
    host.cluster.cleanup.callback(host.run, "umount --lazy /var/lib/tidelog")


def fill_disk(host: Host) -> None:
    """Leaves less than the reserve. It fails, and must be repeated, if the broker frees space meanwhile."""
    ballast = host.data / "ballast"
    ballast.touch()
    size = ballast.stat().st_size + shutil.disk_usage(host.data).free - (50 << 20)
    host.run(f"fallocate -l {size} /var/lib/tidelog/ballast")
    (confirmation,) = RUNBOOKS["disks"]["Confirmation"]
    confirmation.run(host, status=None, shows="disk-full: ")


def full_disk(cluster: Cluster) -> None:
    page, host = RUNBOOKS["disks"], cluster.hosts[1]
    mount_small_disk(host)
    cluster.start()
    largest, retention, deletion = page["A full disk"]
    cluster.run("tidelog topic create clicks -p 1 --config segment.bytes=1MiB")
    for remedy, example in (deletion, ("", "")), (retention, ("10GiB", "2MiB")):
        host.run("rm -f /var/lib/tidelog/ballast")
        host.run("head -c 30M /dev/urandom | base64 -w 1000 | tidelog produce clicks")
        host.until("du -sm /var/lib/tidelog/partitions/clicks-0", r"^4\d\s")
        eventually(lambda: fill_disk(host))
        cluster.expected += cluster.write()
        largest.run(host, shows="clicks .*MB")
        remedy.run(host, example=example)
        page.verify(host, without="disk-full")


def hanging_disk(cluster: Cluster) -> None:
    page, host = RUNBOOKS["disks"], cluster.hosts[1]
    mount_small_disk(host)
    cluster.start()
    # A broker cannot be killed while its disk is frozen.
    cluster.cleanup.callback(host.run, "fsfreeze --unfreeze /var/lib/tidelog", None)
    host.run("fsfreeze --freeze /var/lib/tidelog")
    cluster.expected += cluster.write()
    host.until(HEALTH, "hang")
    page.confirm(host, "disk-hangs: ")
    (thaw,) = page["A disk that hangs"]
    thaw.run(host)
    page.verify(host)


def block(host: Host, *matches: str) -> None:
    rules = "".join(f"{match} reject with tcp reset; " for match in matches)
    chain = f"chain out {{ type filter hook output priority 0; {rules}}}"
    host.run(f"nft 'table ip fault {{ {chain}; }}'")
    host.cluster.cleanup.callback(host.run, "nft delete table ip fault", None)


def broken_network(cluster: Cluster) -> None:
    page = RUNBOOKS["network-faults"]
    one, two, three = cluster.start()
    pairs = (one, two), (two, one)
    block(one, *(f"meta skuid {a.user} tcp dport {b.peer_port}" for a, b in pairs))
    page.confirm(three, "network-pair: Brokers 1 and 2")
    one.await_log("cannot reach broker 2 directly")
    three.run("tidelog broker maintenance 3 on", 1, "brokers 1 and 2 do not reach")
    three.run("tidelog cluster status --replicated", 1, "Broker 3 carries the tunnel")
    three.run("tidelog broker maintenance 1 on; tidelog broker maintenance 1 off")
    cluster.check_records()
    one.run("nft delete table ip fault")
    page.verify(three)


def clients_cut_off(cluster: Cluster) -> None:
    page = RUNBOOKS["network-faults"]
    one, two, _ = cluster.start()
    one.run("tidelog topic move orders:0 --to 2,1,3 --wait 60")
    one.until("tidelog topic elect orders; tidelog topic describe orders", r"\n +0 +2 ")
    block(one, f"meta skgid 1 tcp dport {two.port}")
    client = "setpriv --regid 1 --clear-groups tidelog"
    one.run(f"timeout 3 {client} consume orders", status=124)
    drain, undo = page["Steps"]
    drain.run(two)
    one.run(f"{client} produce orders 9999")
    cluster.expected.append(9999)
    one.run("nft delete table ip fault")
    undo.run(one)
    page.verify(one)


SCENARIOS = [crashed_brokers, full_disk, hanging_disk, broken_network, clients_cut_off]

"""Lost disks and damaged files."""

import re

from hosts import Cluster
from pages import RUNBOOKS


def lost_broker(cluster: Cluster) -> None:
    page = RUNBOOKS["lost-broker"]
    cluster.hosts[1].settings = "broker.replacement.consent = true"
    one, two, _ = cluster.start()
    cluster.create_on("clicks", "2")
    cluster.write("clicks")
    two.lose_disk()
    cluster.expected += cluster.write()
    page.confirm(one, "down")
    start, consent, wait = page["Rebuild the broker"]
    start.run(two)
    two.await_log("directory admit")
    consent.run(two)
    wait.run(two)
    page.confirm(one, "(?s)lost: .*clicks")
    plan, reopen, replicate = page["Reopen lost partitions"]
    plan.run(one, shows="(?s)planned.*clicks-0")
    reopen.run(one, shows="finished")
    replicate.run(one)
    page.verify(one)
    assert cluster.write("clicks") == cluster.read("clicks")


def corrupt_journal(cluster: Cluster) -> None:
    page = RUNBOOKS["damaged-files"]
    _, host, _ = cluster.start()
    host.kill()
    host.run(
        "for file in /var/lib/tidelog/journal/*; do"
        " dd if=/dev/urandom of=$file bs=4096 seek=2 count=2 conv=notrunc; done"
    )
    page.confirm(host, "moves the journal aside")
    start, delete = page["A corrupt journal"]
    start.run(host)
    host.await_log("the journal is corrupt")
    delete.run(host)
    page.verify(host)


def lost_journal_volume(cluster: Cluster) -> None:
    page, host = RUNBOOKS["damaged-files"], cluster.hosts[1]
    host.settings = 'journal.dir = "/var/lib/tidelog-journal"'
    host.run(f"install -d -o {host.user} /var/lib/tidelog-journal")
    cluster.start()
    host.kill()
    host.run("find /var/lib/tidelog-journal -mindepth 1 -delete")
    host.start()
    host.await_log(r"rebuild --lost \w+`")
    page.confirm(host, "missing or empty")
    journal_id = re.findall(r"rebuild --lost (\w+)", host.run("cat log"))[0]
    (give_up,) = page["A refused journal volume"]
    give_up.run(host, example=("5f0c9d1e7a3b2468", journal_id))
    page.verify(host)


def truncated_segment(cluster: Cluster) -> None:
    page = RUNBOOKS["damaged-files"]
    _, host, _ = cluster.start()
    host.stop()
    host.run("truncate -s 30 /var/lib/tidelog/partitions/orders-0/*.log")
    page.confirm(host, r"corrupt \S+orders-0\n.*do not reach their checkpoint")
    host.start()
    host.await_log("repaired from broker")
    page.verify(host)
    (scrub,) = page["Verify all records"]
    scrub.run(host, shows=r"2 +ended +\S+ .* [1-9]\d* +0\n")
    # The page also has the steps for a replica that cannot be opened.
    (rebuild,) = page["A corrupt segment or small file"]
    rebuild.run(host)
    page.verify(host)


def damage_without_a_replica(cluster: Cluster) -> None:
    page = RUNBOOKS["damaged-files"]
    _, host, _ = cluster.start()
    cluster.create_on("clicks", "2")
    cluster.write("clicks")
    cluster.read("clicks", "--group billing")
    host.run("seq -f damaged-%g 20 | tidelog produce clicks")
    later = cluster.write("clicks")
    host.stop()
    (segment,) = host.data.glob("partitions/clicks-0/*.log")
    segment.write_bytes(segment.read_bytes().replace(b"damaged", b"DAMAGED"))
    host.start()
    host.await_ready()
    (scrub,) = page["Verify all records"]
    scrub.run(host, status=1, shows=r"clicks-0 +20\n")
    dump, skip, delete = page["Damage that remains"]
    dump.run(host, status=None, shows=r"UNREADABLE.*\n.* offsets 40\.\.")
    skip.run(host)
    assert cluster.read("clicks", "--group billing") == later
    delete.run(host)
    host.until("tidelog cluster check", r"(?s)\A(?!.*unrepaired: )")
    page.verify(host)


def lost_majority_of_a_partition(cluster: Cluster) -> None:
    page = RUNBOOKS["lost-majority"]
    one, _, three = cluster.start()
    cluster.create_on("pairs", "3,1")
    pairs = cluster.write("pairs")
    three.lose_disk()
    cluster.expected += cluster.write()
    page.confirm(one, "note: .*leader")
    one.await_ready()
    plan, recover = page["With a controller"]
    plan.run(one, shows="(?s)planned.*pairs-0")
    recover.run(one, shows="finished")
    pairs += cluster.write("pairs")
    (start,) = page["Bring the lost brokers back"]
    start.run(three)
    page.verify(one)
    assert cluster.read("pairs") == pairs


def lost_majority_of_brokers(cluster: Cluster) -> None:
    page = RUNBOOKS["lost-majority"]
    one, two, three = cluster.start()
    one.stop()
    # The survivor misses these records, and the offset that a group commits after them.
    cluster.write()
    cluster.read(options="--group billing")
    two.lose_disk()
    three.lose_disk()
    one.start()
    page.confirm(one, "no majority")
    plan, order, report = page["Without a controller"]
    plan.run(one, shows="(?s)planned.*survivors")
    order.run(one)
    report.run(one, shows="(?s)finished.*orders-0[^\n]*unknown")
    cluster.expected += cluster.write()
    (start,) = page["Bring the lost brokers back"]
    start.run(two, three)
    page.verify(one)
    assert cluster.read(options="--group billing") == cluster.expected


SCENARIOS = [
    lost_broker,
    corrupt_journal,
    lost_journal_volume,
    truncated_segment,
    damage_without_a_replica,
    lost_majority_of_a_partition,
    lost_majority_of_brokers,
]

"""Brokers on copies of their data directories."""

from pathlib import Path

from hosts import HEALTH, Cluster, Host
from pages import RUNBOOKS

CONFLICTS, SNAPSHOTS = RUNBOOKS["conflicting-copies"], RUNBOOKS["restore-snapshots"]


def older_copy(cluster: Cluster) -> None:
    one, two, three = cluster.start()
    snapshot = three.snapshot()
    three.stop()
    three.start()
    cluster.check_records()
    two.kill()
    three.restore(snapshot)
    three.start()
    CONFLICTS.confirm(three, "is an older copy")
    (start,) = CONFLICTS["An older copy"]
    start.run(two)
    CONFLICTS.verify(one)
    assert (three.data / "older-copy-1").is_dir()


def two_processes(cluster: Cluster) -> None:
    one, _, three = cluster.start()
    clone = Host(cluster, three.id)
    clone.restore(three.snapshot())
    clone.configure()
    clone.run(
        f"sed -i s/:{three.peer_port}/:{clone.peer_port}/ /etc/tidelog/broker.toml"
    )
    clone.start()
    clone.await_log("two processes|is running on another data directory")
    CONFLICTS.confirm(one, "two processes|older copy")
    (disable,) = CONFLICTS["Two processes"]
    disable.run(clone)
    CONFLICTS.verify(one)


def split_history(cluster: Cluster) -> tuple[list[int], list[int]]:
    """Returns the records that only broker 1 has, and those that the others have at the same offsets."""
    one, two, three = cluster.start()
    two.stop()
    snapshot = three.snapshot()
    three.stop()
    three.start()
    three.await_ready()
    halted = cluster.write()
    one.until(
        "tidelog log dump /var/lib/tidelog/partitions/orders-0 --records",
        f'"{halted[-1]}"',
    )
    one.stop()
    three.restore(snapshot)
    two.start()
    three.start()
    three.await_ready()
    running = cluster.write()
    one.start()
    CONFLICTS.confirm(one, "conflicting histories")
    one.until(HEALTH, "halted")
    (compare,) = CONFLICTS["Choose a history"]
    compare.run(one, shows=f'offset 20 .*"{halted[0]}"')
    compare.run(two, shows=f'offset 20 .*"{running[0]}"')
    return halted, running


def keep_the_running_side(cluster: Cluster) -> None:
    halted, running = split_history(cluster)
    cluster.expected += running
    one = cluster.hosts[0]
    (rebuild,) = CONFLICTS["Keep the running side"]
    rebuild.run(one)
    CONFLICTS.verify(one)
    saved = "/var/backups/tidelog-old/partitions/orders-0"
    one.run(f"tidelog log dump {saved} --records", shows=f'"{halted[-1]}"')


def keep_the_halted_side(cluster: Cluster) -> None:
    halted, _ = split_history(cluster)
    cluster.expected += halted
    one, two, three = cluster.hosts
    stop, order, wait, rebuild = CONFLICTS["Keep a side that has halted"]
    stop.run(one, two, three)
    order.run(one)
    wait.run(one)
    rebuild.run(two, three)
    CONFLICTS.verify(one)


def conflicting_snapshots(cluster: Cluster) -> None:
    _, running = split_history(cluster)
    cluster.expected += running
    one, two, three = cluster.hosts
    for block in SNAPSHOTS["Restore the cluster"][:3]:
        block.run(one, two, three)
    one.await_log("conflicts with that of")
    stop, order, wait, rebuild = CONFLICTS["Keep a side that has halted"]
    stop.run(one, two, three)
    order.run(two, three, example=("--lost 2,3", "--lost 1 --restored"))
    wait.run(two, three)
    rebuild.run(one)
    CONFLICTS.verify(two, without="conflict: ")
    SNAPSHOTS.confirm(two, "held: ")


def restore(cluster: Cluster, snapshots: list[Path], expected: list[int]) -> None:
    stop, order, start, report = SNAPSHOTS["Restore the cluster"]
    stop.run(*cluster.hosts)
    for host, snapshot in zip(cluster.hosts, snapshots, strict=True):
        host.restore(snapshot)
        host.configure()
    order.run(*cluster.hosts)
    start.run(*cluster.hosts)
    report.run(*cluster.hosts, shows="finished")
    SNAPSHOTS.confirm(cluster.hosts[0], "held: ")
    cluster.expected = list(expected)
    cluster.check_records()


def restored_snapshots(cluster: Cluster) -> None:
    """Snapshots of three moments are restored beside the original, and then in its place."""
    snapshots = []
    for host in cluster.start():
        cluster.check_records()
        snapshots.append(host.snapshot())
    latest = list(cluster.expected)
    rehearsal = Cluster(cluster.cleanup, "rehearsal")
    restore(rehearsal, snapshots, latest)
    cluster.check_records()

    for host in rehearsal.hosts + cluster.hosts:
        host.lose_disk()
    one = cluster.hosts[0]
    SNAPSHOTS["Confirmation"][0].run(one, status=1)
    restore(cluster, snapshots, latest)
    plan, release = SNAPSHOTS["Release the cluster"]
    plan.run(one)
    SNAPSHOTS.confirm(one, "held: ")
    release.run(one, shows="is released")
    SNAPSHOTS.verify(one)


SCENARIOS = [
    older_copy,
    two_processes,
    keep_the_running_side,
    keep_the_halted_side,
    conflicting_snapshots,
    restored_snapshots,
]

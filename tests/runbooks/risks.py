"""Warnings about a cluster that still works."""

from hosts import Cluster
from pages import RUNBOOKS

PAGE = RUNBOOKS["risks"]


def await_end(cluster: Cluster, findings: str) -> None:
    (check,) = PAGE["Verification"]
    check.until(cluster.hosts[0], rf"(?s)\A(?!.*({findings}): )")
    check.run(cluster.hosts[0])
    cluster.check_records()


def expiring_certificate(cluster: Cluster) -> None:
    host = cluster.hosts[0]
    host.run("cp -r ../certs .; rm certs/127.0.0.1.pem")
    host.run("tidelog cert broker 127.0.0.1 --dir certs --days 3")
    host.run("cp certs/127.0.0.1.pem /etc/tidelog/")
    cluster.start()
    PAGE.confirm(host, "certificates: ")
    for block in PAGE["A certificate expires"]:
        block.run(host, example=("10.0.0.1", "127.0.0.1"))
    await_end(cluster, "certificates")


def unwritable_audit_log(cluster: Cluster) -> None:
    host = cluster.hosts[0]
    host.run(f"install -d -o {host.user} /var/log/tidelog")
    host.settings = 'audit.log.file = "/var/log/tidelog/audit.log"'
    cluster.start()
    host.run("chown root /var/log/tidelog; mv /var/log/tidelog/audit.log{,.1}")
    # Each command authenticates, which is an event.
    host.until("tidelog cluster status; cat log", r"audit.*Permission denied")
    (repair,) = PAGE["The audit log loses events"]
    repair.run(host)
    host.until(
        "tidelog cluster status; cat /var/log/tidelog/audit.log", '"event":"lost"'
    )


def unfinished_work(cluster: Cluster) -> None:
    host, _, _ = cluster.start()
    cluster.create_on("clicks", "1")
    written = cluster.write("clicks")
    host.run("tidelog broker alter all --config balance.pause=true")
    for broker in 1, 2:
        host.run(f"tidelog broker maintenance {broker} on")
    for finding in "replicas", "maintenance", "moves-paused":
        PAGE.confirm(host, f"{finding}: ")
    PAGE["One failure would stop writes"][0].run(host)
    for block in PAGE["Maintenance was not finished"]:
        block.run(host)
    await_end(cluster, "replicas|maintenance|moves-paused")
    assert cluster.read("clicks") == written


def tenant_at_its_limit(cluster: Cluster) -> None:
    host, _, _ = cluster.start()
    host.run("tidelog tenant create ads --prefix ads- --owner ann --partitions 2")
    host.run("tidelog topic create ads-clicks --partitions 2")
    create = "tidelog topic create ads-views --partitions 1"
    host.run(create, 1, "limit of 2")
    usage, alter = PAGE["A tenant nears a limit"]
    usage.until(host, r"\nads .*2 of 2")
    alter.run(host)
    host.run(create)
    cluster.check_records()


def unfinished_erasure(cluster: Cluster) -> None:
    one, _, three = cluster.start()
    one.run("tidelog topic create people --partitions 1")
    one.run("tidelog produce people --key c7 the-address-of-c7")
    search = "grep -r the-address-of-c7 /var/lib/tidelog"
    three.until(search, "people-0")
    three.kill()
    one.run("tidelog topic erase people --key c7 --execute --wait 1", status=1)
    PAGE.confirm(one, "erasures: ")
    (status,) = PAGE["An erasure is not finished"]
    status.run(one, status=1, shows="broker 3")
    three.start()
    three.await_ready()
    await_end(cluster, "erasures")
    status.run(one)
    three.run(search, status=1)


SCENARIOS = [
    expiring_certificate,
    unwritable_audit_log,
    unfinished_work,
    tenant_at_its_limit,
    unfinished_erasure,
]

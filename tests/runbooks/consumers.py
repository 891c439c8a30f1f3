"""Consumers that stand still in a healthy cluster."""

import json
import subprocess

from hosts import PASSWORD, Cluster
from pages import RUNBOOKS

PAGE = RUNBOOKS["stuck-consumers"]
COMMITTED = "--isolation-level read_committed"


def poison_record(cluster: Cluster) -> None:
    host, _, _ = cluster.start()
    assert cluster.read(options="--group billing -n 17") == cluster.expected[:17]
    PAGE["Confirmation"][0].run(host, shows=r"orders +0 +17 +20 +3")
    for block in PAGE["Lag"]:
        block.run(host)
    assert json.loads(host.run("cat skipped.json"))["value"] == "17"
    assert cluster.read(options="--group billing") == cluster.expected[18:]
    PAGE["Verification"][0].run(host, shows=r"billing.* 0\b")


def abandon_transaction(cluster: Cluster) -> None:
    """Kills a producer whose transaction is open."""
    settings = {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": "certs/ca.pem",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "admin",
        "sasl.password": PASSWORD,
        "transactional.id": "checkout-1",
        "transaction.timeout.ms": "900000",
    }
    command = ["kcat", "-Pq", "-b", cluster.bootstrap, "-t", "orders"]
    command += [f"-X{name}={value}" for name, value in settings.items()]
    with subprocess.Popen(command, stdin=subprocess.PIPE, text=True) as producer:
        try:
            # The unfinished second line fills kcat's input buffer.
            print("-1\n" + " " * 8192, end="", file=producer.stdin, flush=True)
            last = "tidelog consume orders -o -1 --isolation-level read_uncommitted"
            cluster.hosts[0].until(last, r"(?m)^-1$")
        finally:
            producer.kill()


def open_transaction(cluster: Cluster) -> None:
    host, _, _ = cluster.start()
    find, by_id, by_offset = PAGE["An open transaction"]
    for abort in by_id, by_offset:
        # The first transaction leaves a record and a marker.
        start = "20" if abort is by_id else "42"
        abandon_transaction(cluster)
        blocked = cluster.write()
        assert cluster.read(options=COMMITTED) == cluster.expected
        find.run(host, shows=rf"(?s) {start}\s.*checkout-1")
        # This transaction only stands in for one that hangs.
        forced = ("5120", f"{start} --force")
        abort.run(host, example=("", "") if abort is by_id else forced)
        host.until(f"tidelog consume orders {COMMITTED}", f"(?m)^{blocked[-1]}$")
        cluster.expected += blocked
        assert cluster.read(options=COMMITTED) == cluster.expected


def waiting_dead_letters(cluster: Cluster) -> None:
    host, _, _ = cluster.start()
    host.run("tidelog queue create invoices --dead-letter-queue misspelled")
    host.run("tidelog queue send invoices a b c")
    host.run("tidelog queue take invoices -n 3 --reject")
    host.until("tidelog cluster check", "dead-letters: .* wait")
    PAGE["Confirmation"][1].until(host, "misspelled")
    target, count, redrive = PAGE["Dead letters"]
    target.run(host)
    count.until(host, r"rejected.*\b3\b|\b3\b.*rejected")
    redrive.run(host)
    taken = host.run("tidelog queue take invoices -n 4 2> /dev/null")
    assert sorted(taken.split()) == ["a", "b", "c"], taken
    PAGE["Verification"][0].run(host, shows="failed-invoices")


SCENARIOS = [poison_record, open_transaction, waiting_dead_letters]

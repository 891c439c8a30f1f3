"""Follows the standby guide and the failover runbook, with an application for each protocol."""

import json
import shutil
import signal
import sys

import protocols
import report
from clusters import WORK, Tidelog, address, bootstrap, refused
from guide import Guide
from records import numbers, write
from report import check, expect


class Site(Tidelog):
    def own_settings(self, broker):
        settings = {
            f"{protocol}.listeners": address(self.site, broker, distance)
            for protocol, distance in protocols.LISTENERS.items()
        }
        settings["sqs.listeners"] = f"SASL_PLAINTEXT://{settings['sqs.listeners']}"
        settings["delegation.token.secret.key"] = "the key of both sites"
        return settings


def send(applications, site, values):
    for application in applications:
        application.send(site, values)


def receive(applications, site, values, stage):
    """Each application must get exactly these numbers: none is lost, and none that was acknowledged returns."""
    for application in applications:
        with check(f"{type(application).__name__} {stage}"):
            expect(application.receive(site, len(values)), list(values))


def fail_over(guide, applications, east, west):
    send(applications, east, range(20))
    guide.run("link create")
    receive(applications, east, range(20), "on the active cluster")
    west.kill(1)
    send(applications, east, range(20, 40))
    assert "would be complete" in guide.run("link check")
    refused("POLICY_VIOLATION", lambda: write(west, "orders", [-1]))

    # East gets records that the standby never sees, and both sites crash.
    west.kill(2, 3)
    write(east, "orders", range(-50, 0))
    east.kill(*east.ids)
    west.start(2, 3)
    guide.run("link describe")
    assert "orders" in guide.run("link failover")
    send(applications, west, range(40, 60))
    receive(applications, west, range(20, 60), "after the failover")
    send(applications, west, range(60, 80))


def fail_back(guide, applications, east, west):
    west.start(1)
    east.start(*east.ids)
    refused("diverged", lambda: guide.run("link reverse"))
    east.run("link resync standby --topic orders --save tail --dry-run")
    refused("not empty", lambda: east.run("link resync standby --save ."))
    expect(numbers(east, "orders"), list(range(-50, 40)))
    assert not (WORK / "tail").exists()
    guide.run("link resync")
    guide.run("link check")
    with Tidelog("spare", 3) as spare:
        spare.run("cluster restore tail")
        expect(numbers(spare, "orders"), list(range(-50, 0)))

    send(applications, west, range(80, 100))
    east.kill(3)
    guide.run("link promote")
    refused("POLICY_VIOLATION", lambda: write(west, "orders", [-1]))
    send(applications, east, range(100, 120))
    receive(applications, east, range(60, 120), "after the promotion back")
    guide.run("cluster status")
    guide.run("link check")
    expect(guide.commands, [])


def main():
    guide = Guide("guides/standby.md", "runbooks/failover.md")
    profiles = guide.profiles(east=bootstrap(1), west=bootstrap(2))
    with (
        Site("west", 2, profiles) as west,
        Site("east", 1, profiles) as east,
        check("the standby and its runbook: check, failover, reverse, resync and back"),
    ):
        guide.environment["TIDELOG_PROFILES"] = str(WORK / "sites.toml")
        (WORK / "sites.toml").write_text(
            f'profiles.east.bootstrap = "{east.bootstrap}"\n'
            f'profiles.west.bootstrap = "{west.bootstrap}"\n'
        )
        east.run("user add shop --generate")
        key = json.loads(east.run("user key create shop --json"))
        applications = [
            protocols.Kafka(),
            protocols.Amqp(),
            protocols.Sqs(key),
            protocols.Mqtt(),
            protocols.Redis(),
            protocols.PubSub(),
        ]
        for application in applications:
            application.declare(east)
        fail_over(guide, applications, east, west)
        fail_back(guide, applications, east, west)


signal.signal(signal.SIGTERM, signal.default_int_handler)
shutil.rmtree(WORK, ignore_errors=True)
WORK.mkdir(parents=True)
main()
sys.exit(bool(report.failures))

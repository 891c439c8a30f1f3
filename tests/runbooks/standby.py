"""A standby that is set up as its guide says, lags, takes over and hands back."""

import re

from hosts import PASSWORD, Cluster
from pages import DOCS, RUNBOOKS, Page


def start_with_standby(east: Cluster) -> Cluster:
    guide, west = Page(DOCS / "guides/standby.md"), Cluster(east.cleanup, "west")
    settings = guide.text.split("```toml")[1].split("```")[0]
    settings = settings.replace("USER", "admin").replace("PASSWORD", PASSWORD)
    for site in east, west:
        settings = re.sub(f'{site.name}-1:[^"]+', site.bootstrap, settings)
    for host in east.hosts + west.hosts:
        host.settings = settings
    east.start()
    west.form()
    for block in guide.blocks:
        block.run(west.hosts[0])
    west.expected, west.numbers = east.expected, east.numbers
    return west


def lagging_link(east: Cluster) -> None:
    page, west = RUNBOOKS["lagging-link"], start_with_standby(east)
    host = west.hosts[0]
    host.run("tidelog link alter standby --throttle 1KiB; tidelog link pause standby")
    east.check_records()
    east.run("tidelog topic create clicks -p 1")
    east.run("head -c 5M /dev/urandom | base64 -w 1000 | tidelog produce clicks")
    page.confirm(host, "paused")
    (check,) = page["Verification"]
    resume, throttle = page["Steps"]
    resume.run(host)
    host.run("tidelog link check standby --timeout 3s", status=1)
    throttle.run(host)
    check.run(host, shows="would be complete")
    assert west.read() == east.expected
    checksum = "tidelog consume clicks 2> /dev/null | cksum"
    assert west.run(checksum) == east.run(checksum)


def lost_site(east: Cluster) -> None:
    page, west = RUNBOOKS["failover"], start_with_standby(east)
    operator = west.hosts[0]
    for host in west.hosts:
        host.kill()
    uncopied = east.write()
    for host in east.hosts:
        host.kill()
    for host in west.hosts:
        host.start()
    operator.await_ready()
    page.confirm(operator, "refused")
    (fail_over,) = page["Fail over"]
    after_failover, after_return = page["Verification"]
    fail_over.run(operator, shows="orders")
    after_failover.run(operator)
    west.check_records()

    for host in east.hosts:
        host.start()
    east.hosts[0].await_ready()
    reverse, resync = page["When the lost site returns"]
    reverse.run(operator, status=1, shows="diverged")
    resync.run(operator)
    west.check_records()
    for block in page["Fail back"]:
        block.run(operator)
    east.check_records()
    after_return.run(operator, shows="would be complete")
    assert west.read() == east.expected

    spare = Cluster(east.cleanup, "spare")
    spare.form()
    spare.run(f"tidelog cluster restore {operator.root}/tail")
    assert spare.read() == uncopied


SCENARIOS = [lagging_link, lost_site]

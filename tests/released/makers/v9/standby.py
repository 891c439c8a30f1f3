"""A standby with a stored check, and later with a saved topic and a filled gap."""

import signal
from typing import Any

from ..broker import Broker
from ..context import CHECKPOINT, CommandLine, Context, until

LINK = "everything"


def write(standby: Context, stage: str) -> None:
    if stage == CHECKPOINT:
        standby.tidelog(f"link create {LINK} --source c0 --everything")
    standby.tidelog(f"link check {LINK} --timeout 60s")


def describe(standby: Context) -> None:
    line = f"link describe {LINK}"
    response = [{"last_check": standby.tidelog.json(line)[0]["last_check"]}]
    standby.descriptions.append({"command": line, "response": response})


def mirrored(tidelog: CommandLine, topic: str) -> dict[str, Any]:
    mirrors = tidelog.json(f"link describe {LINK}")[0]["mirrors"]
    found = (p for m in mirrors if m["topic"] == topic for p in m["partitions"])
    return next(found, {})


def save_topic(active: CommandLine, standby: Broker) -> None:
    """While the standby is down, its source recreates one queue and trims another."""
    tidelog = standby.tidelog
    with standby.running(signal.SIGKILL):
        for queue in ["recreated", "trimmed"]:
            active(f"queue create {queue}")
            active(f"queue send {queue} copied")
        active("topic alter trimmed --config retention.consumed.ms=0")
        tidelog(f"link check {LINK} --timeout 60s")
        tidelog(f"link alter {LINK} --throttle 100000")
    active("queue send trimmed skipped")
    active("queue take trimmed -n 2")
    describe = "topic describe trimmed"
    until(
        "the gap",
        lambda: active.json(describe)[0]["partitions"][0]["start_offset"] == 2,
    )
    active("queue send trimmed later")
    active("queue delete recreated")
    active("queue create recreated")
    # The standby keeps the saved topic until it has copied this backlog.
    active.produce("recreated", *["x" * 100_000] * 300)
    with standby.running(signal.SIGKILL):
        until("the saved topic", lambda: "link-saved" in tidelog("topic list"))
        until(
            "the successor",
            lambda: (mirrored(tidelog, "recreated").get("end_offset") or 0) > 1,
        )

"""Webhooks of a user who exists, and of one who was removed."""

from ..context import STAGES, Context, until
from ..receiver import Receiver

# The key of the AMQP listener that authenticates, among the context's ports.
SASL = "amqp.sasl"
HTTP = "http.listener"
PASSWORD = "an owner's secret"


def write(context: Context, stage: str, receiver: Receiver) -> None:
    """The topic stays empty, so that no later build has anything to post."""
    tidelog, topic = context.tidelog, f"{stage}-quiet"
    tidelog(f"topic create {topic} --partitions 1")
    for name in [f"{stage}-owner", f"{stage}-removed"]:
        tidelog(f"user add {name}", stdin=f"{PASSWORD}\n")
        tidelog(f"acl add --user {name} --topic * --group * --all")
        webhook = {"name": name, "topic": topic, "url": receiver.url("/?token=secret")}
        context.http(HTTP, "POST /webhooks", webhook, f"{name}:{PASSWORD}")
    tidelog(f"user remove {stage}-removed")
    path = f"GET /webhooks/{stage}-removed"
    until("the pause", lambda: context.http(HTTP, path)["state"] == "paused")


def describe(context: Context) -> None:
    for stage in STAGES:
        for name in ["owner", "removed"]:
            context.describe_path(HTTP, f"/webhooks/{stage}-{name}")

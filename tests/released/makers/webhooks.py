"""A paused webhook with a backlog and a rotated secret."""

from .context import CENTURY_MS, STAGES, Context, until
from .receiver import Receiver

HTTP = "http.listener"


def write(context: Context, stage: str, receiver: Receiver) -> None:
    topic, path = f"{stage}-invoices", f"/webhooks/{stage}"
    context.tidelog(f"topic create {topic} --partitions 1")
    definition = {
        "name": stage,
        "topic": topic,
        "url": receiver.url(path),
        "order": "partition",
        "max_attempts": 7,
        "retry_delays_ms": [100, 2_000],
        "rate": 500,
        "subject_prefix": "eu",
    }
    created = context.http(HTTP, "POST /webhooks", definition)
    context.tidelog(f"produce {topic} delivered --key eu")

    def is_delivered() -> bool:
        webhook = context.http(HTTP, f"GET {path}")
        return path in receiver.bodies and webhook["in_flight"] == 0

    until("the delivery", is_delivered)
    rotated = context.http(HTTP, f"POST {path}/secret", {"overlap_ms": CENTURY_MS})
    context.values[f"webhook.{stage}.secrets"] = [rotated["secret"], created["secret"]]
    context.http(HTTP, f"POST {path}/pause", {})
    context.tidelog(f"produce {topic} filtered --key us")
    context.tidelog(f"produce {topic} waiting --key eu")


def describe(context: Context) -> None:
    for stage in STAGES:
        context.describe_path(HTTP, f"/webhooks/{stage}")

"""MQTT's layout after its topic got more partitions, and the members of a shared subscription."""

from ..context import CHECKPOINT, Context
from ..mqtt import Session


def write(context: Context, stage: str) -> None:
    reader = Session(context, f"{stage}-reader").open()
    reader.follow(f"{stage}/steps/#")
    reader.close()
    writer = Session(context, f"{stage}-writer").open()
    for step in ["before", "after"]:
        for name in "abcd":
            writer.send(f"{stage}/steps/{name}", f"{name} {step}")
        if step == "before":
            (topic,) = context.tidelog.json("topic describe mqtt")
            count = len(topic["partitions"]) + (2 if stage == CHECKPOINT else 1)
            context.tidelog(f"topic alter mqtt --partitions {count}")
    writer.close()

    member = Session(context, f"{stage}-member").open()
    member.follow(f"$share/{stage}/jobs")
    member.close()

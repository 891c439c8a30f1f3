"""Access keys of a user who may describe one SQS queue."""

from .context import CHECKPOINT, Context

USER = "app"


def write(context: Context, stage: str) -> None:
    tidelog = context.tidelog
    if stage == CHECKPOINT:
        tidelog(f"user add {USER} --generate")
        tidelog(f"acl add --user {USER} --topic orders --describe")
    for name in ["valid", "deleted"]:
        (key,) = tidelog.json(f"user key create {USER}")
        context.values[f"key.{stage}.{name}"] = [key["id"], key["secret"]]
        if name == "deleted":
            tidelog(f"user key delete {key['id']}")


def describe(context: Context) -> None:
    context.describe_command("user key list")

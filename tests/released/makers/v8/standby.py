"""A cluster that a promotion has sealed, and a standby whose link misses one topic."""

from subprocess import CalledProcessError

from ..context import CHECKPOINT, CommandLine, Context, expect, until

LINK = "everything"
# The standby has a topic of this name, so the link cannot copy it.
CLASH = "clash"


def promote(context: Context, sealed: CommandLine) -> None:
    sealed("topic create moved --partitions 1")
    sealed.produce("moved", "before the promotion")
    context.tidelog("link create move --source c2 --everything")
    until("the mirror", lambda: "moved" in context.tidelog("topic list"))
    until("the copy", lambda: link(context, "move")["lag"] == 0)
    context.tidelog("link promote move")
    context.tidelog("link delete move")


def link(context: Context, name: str) -> dict[str, object]:
    return dict(context.tidelog.json(f"link describe {name}")[0])


def write(context: Context, stage: str, standby: Context) -> None:
    active, jobs = context.tidelog, f"{stage}-copied"
    if stage == CHECKPOINT:
        standby.tidelog("user add local", stdin="a local secret\n")
        standby.tidelog(f"topic create {CLASH} --partitions 1")
        standby.tidelog(f"link create {LINK} --source c0 --everything")
        active(f"topic create {CLASH} --partitions 1")
    active.produce(CLASH, stage)
    active(f"user add {stage}-copied", stdin="a copied secret\n")
    active(f"queue create {jobs}")
    active(f"queue send {jobs} finished waiting")
    expect(active(f"queue take {jobs}"), "finished\n")

    def is_copied() -> bool:
        try:
            queues = standby.tidelog.json("queue list")
        except CalledProcessError:
            # The command fails until the new mirrors have leaders.
            return False
        return any(q["queue"] == jobs and q["depth"] == 1 for q in queues)

    until("the queue's progress", is_copied)
    until("the user", lambda: f"{stage}-copied" in standby.tidelog("user list"))
    lag = 1 if stage == CHECKPOINT else 2
    until("the lag of the missing topic", lambda: link(standby, LINK)["lag"] == lag)


def describe(standby: Context) -> None:
    """The standby has restarted without its source, so it knows only what it has stored."""
    until("the link's state", lambda: link(standby, LINK)["state"] == "incomplete")
    varying = ["lag", "lag_seconds", "state_lag_seconds", "warnings", "mirrors"]
    standby.describe_command(f"link describe {LINK}", *varying)
    standby.describe_command("user list")

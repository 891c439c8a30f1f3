"""Declared queues on the Kafka port: delays, priorities, a snapshot, a seek and a filter."""

from .context import CENTURY_DAYS, Context, expect


def write(context: Context, stage: str) -> None:
    tidelog, tasks = context.tidelog, f"{stage}-tasks"
    tidelog(f"queue create {tasks} --max-priority 9")
    tidelog(f"queue send {tasks} first second")
    tidelog(f"queue send {tasks} delayed --delay {CENTURY_DAYS}d")
    expect(tidelog(f"queue take {tasks}"), "first\n")
    tidelog(f"queue snapshot {tasks} {stage}-saved")
    tidelog(f"queue seek {tasks} --to-snapshot {stage}-saved")
    expect(tidelog(f"queue take {tasks}"), "second\n")
    tidelog(f"queue send {tasks} low")
    tidelog(f"queue send {tasks} high --priority 9")

    sales = f"{stage}-sales"
    tidelog(f"topic create {sales} --partitions 1")
    tidelog(f"produce {sales} earlier --header region=eu")
    subscribe = f"queue create {stage}-eu --topic {sales} --ordered --filter"
    tidelog(subscribe, "region = 'eu'")
    tidelog(f"produce {sales} coffee --header region=us")
    tidelog(f"produce {sales} tea --header region=eu")

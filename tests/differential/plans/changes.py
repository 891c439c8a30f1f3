"""The changes that have a preview. Each case prepares its change, and says how to judge the result."""

import re
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field

from ..framework.servers import wait_until
from .browser import Browser, Form, Page
from .laws import check_count, check_fate, check_names, require
from .world import HOUR_MS, View, World

Judge = Callable[[str, View, View], None]


@dataclass
class Change:
    # The name that a confirmation asks for.
    name: str
    path: str
    query: dict[str, object] = field(default_factory=dict)
    judge: Judge = lambda text, before, after: None
    # The command line of the same change.
    command: str = ""
    # Each of these may happen between the preview and its confirmation.
    arrival: Callable[[], None] | None = None
    recreation: Callable[[], None] | None = None
    drift: Callable[[], None] | None = None


def on_log(
    world: World, path: str, judge: Judge, command: str = "", **query: object
) -> Change:
    def recreate() -> None:
        world.run(f"topic delete {world.log}")
        world.create_log()
        world.fill_log()

    def arrive() -> None:
        world.produce(world.log, 3, keyed=True)

    return Change(
        world.log,
        f"/ui/topics/{world.log}/{path}",
        query,
        judge,
        command,
        arrive,
        recreate,
    )


def on_jobs(
    world: World, path: str, judge: Judge, command: str = "", **query: object
) -> Change:
    def recreate() -> None:
        world.run(f"topic delete {world.jobs}")
        world.create_jobs()
        world.produce(world.jobs, 5)

    return Change(
        world.jobs,
        f"/ui/queues/{world.jobs}/{path}",
        query,
        judge,
        command,
        None,
        recreate,
    )


def counts_deleted(topic: str) -> Judge:
    def judge(text: str, before: View, after: View) -> None:
        check_count(
            text, "deleted", len(before.topics[topic] - after.topics.get(topic, set()))
        )

    return judge


def delete_topic(world: World) -> Change:
    return on_log(
        world, "delete", counts_deleted(world.log), f"topic delete {world.log}"
    )


def delete_records(world: World) -> Change:
    before = world.choice.choice(("2", "3", "1h", "latest", "2026", str(world.now_ms)))
    topic = world.choice.choice((world.log, world.log, world.state))

    def judge(text: str, old: View, new: View) -> None:
        counts_deleted(topic)(text, old, new)
        require(
            len(before) < 4 or before == "latest",
            "an offset beyond the end has deleted records",
        )

    if topic == world.state:
        return Change(
            topic,
            f"/ui/topics/{topic}/partitions/delete-records",
            {"before": before},
            judge,
        )
    command = f"topic delete-records {topic} --before {before}"
    return on_log(world, "partitions/delete-records", judge, command, before=before)


def change_retention(world: World) -> Change:
    setting, value = world.choice.choice(
        (
            ("cleanup.policy", "consumed"),
            ("cleanup.policy", "compact"),
            ("retention.ms", HOUR_MS),
        )
    )
    if value == "consumed":
        world.run(f"queue create {world.log}")
        world.take(world.log, world.count(world.log) or 0, succeeds=True)
        for line in (f"queue delete {world.hook_queue}", f"queue delete {world.copy}"):
            world.run(line)
    if value == "compact":
        world.run(f"topic alter {world.log} -c max.compaction.lag.ms=1")

    def judge(text: str, before: View, after: View) -> None:
        counts_deleted(world.log)(text, before, after)
        if (
            any(
                it.key is None
                for it in before.topics[world.log] - after.topics[world.log]
            )
            and value == "compact"
        ):
            require(
                "without a key" in text,
                "records without a key are deleted, and the preview does not say so",
            )

    command = f"topic alter {world.log} -c {setting}={value}"
    change = on_log(world, f"settings/{setting}", judge, command, value=value)
    # What a new topic loses under this setting is a matter of its own preview.
    change.recreation = change.recreation if value != "consumed" else None
    return change


def add_partitions(world: World) -> Change:
    total = world.choice.choice((4, 50_000))
    return on_log(
        world, "partitions/more", lambda text, before, after: None, total=total
    )


def reset_group(world: World) -> Change:
    group, topic = world.billing, world.log
    target = world.choice.choice(
        ({"to": "earliest"}, {"to": "latest"}, {"to": "time", "time": "1h"})
    )
    world.commit(group, topic, world.choice.choice((0, 3)))

    def judge(text: str, before: View, after: View) -> None:
        for from_start in (True, False):
            old, new = (
                it.unread(group, topic, from_start) & before.topics[topic]
                for it in (before, after)
            )
            check_count(text, "skipped", len(old - new))
            check_count(text, "read again", len(new - old))

    return Change(
        group,
        f"/ui/groups/{group}/reset",
        {**target, "topic": topic},
        judge,
        arrival=lambda: world.produce(topic, 3),
        drift=lambda: world.commit(group, topic, world.choice.choice((0, 1, 3))),
    )


def delete_group(world: World) -> Change:
    return Change(
        world.billing,
        f"/ui/groups/{world.billing}/delete",
        command=f"group delete {world.billing}",
    )


def purge_queue(world: World) -> Change:
    def judge(text: str, before: View, after: View) -> None:
        check_count(
            text, "discarded", before.queues[world.jobs] - after.queues[world.jobs]
        )

    return on_jobs(world, "purge", judge, f"queue purge {world.jobs}")


def delete_queue(world: World) -> Change:
    world.commit(world.audit, world.jobs)
    if world.choice.random() < 0.5:
        world.run(f"queue delete {world.copy}")
    if world.target == "missing" and world.choice.random() < 0.5:
        world.take(world.jobs, 2, succeeds=False)

    def judge(text: str, before: View, after: View) -> None:
        check_count(text, "deliver", before.queues[world.jobs])

    return on_jobs(world, "delete", judge, f"queue delete {world.jobs}")


def delete_target(world: World) -> Change:
    if world.target == "missing":
        world.run(f"queue create {world.failed}")

    def judge(text: str, before: View, after: View) -> None:
        check_fate(text, world.jobs, world.fate_of_failure(world.jobs))

    return Change(
        world.failed,
        f"/ui/queues/{world.failed}/delete",
        {},
        judge,
        f"queue delete {world.failed}",
    )


def delete_webhook(world: World) -> Change:
    queue = world.hook_queue
    return Change(queue, f"/ui/queues/{queue}/delete", command=f"queue delete {queue}")


def change_queue(world: World) -> Change:
    failures = world.choice.choice((0, 4))
    world.take(world.jobs, failures, succeeds=False)
    setting, query = world.choice.choice(
        (("max.length", {"value": 2}), ("dead.letter.exchange", {"reset": "yes"}))
    )

    def discarded() -> int:
        return sum(world.run(f"queue describe {world.jobs}")[0]["discarded"].values())

    def judge(text: str, before: View, after: View) -> None:
        check_count(text, "discarded", discarded())
        if setting == "max.length":
            gone = before.queues[world.jobs] - after.queues[world.jobs]
            check_count(text, "discarded|dead letters|wait", gone)
        else:
            check_fate(text, world.jobs, world.fate_of_failure(world.jobs))

    return on_jobs(world, f"settings/{setting}", judge, "", **query)


def create_queue(world: World) -> Change:
    target = world.choice.choice((world.jobs, world.failed, world.copy, world.new))
    world.hidden.discard(target)

    def judge(text: str, before: View, after: View) -> None:
        check_fate(text, world.new, world.fate_of_failure(world.new))

    query: dict[str, object] = {"preview": "yes", "name": world.new, "target": target}
    if world.choice.random() < 0.25:
        query |= {"partitions": 3, "settings": "max.length=5"}
    return Change(world.new, "/ui/new/queue", query, judge)


def redrive(world: World) -> Change:
    if world.target == "missing":
        world.run(f"queue create {world.failed}")

    def fail(count: int) -> None:
        expected = (world.count(world.failed) or 0) + count
        world.take(world.jobs, count, succeeds=False)
        wait_until("the dead letters", lambda: world.count(world.failed) == expected)

    def judge(text: str, before: View, after: View) -> None:
        (count,) = re.findall(r"Redrive (\d+) record", text)
        moved = before.queues[world.failed] - after.queues[world.failed]
        require(
            int(count) == moved,
            f"the preview counts {count} dead letters, and {moved} were redriven",
        )

    fail(2)
    return Change(
        world.jobs,
        f"/ui/queues/{world.jobs}/letters/back",
        {"all": "yes"},
        judge,
        drift=lambda: fail(4),
    )


CHANGES = (
    *(
        delete_topic,
        delete_records,
        change_retention,
        add_partitions,
        reset_group,
        delete_group,
    ),
    *(
        purge_queue,
        delete_queue,
        delete_target,
        delete_webhook,
        change_queue,
        create_queue,
        redrive,
    ),
)


def carry_out(world: World, change: Change, browser: Browser, log: list[str]) -> None:
    """Previews the change, lets something happen, confirms it, and applies the laws."""
    world.cluster.settle()
    before, page = world.view(), browser.get(change.path, **change.query)
    log.append(f"preview {page.path}:{page.prose}")
    texts = [page.prose]
    if change.command:
        is_possible, printed = world.cluster.run_as(
            world.user, *change.command.split(), "--dry-run"
        )
        log.append(f"{change.command} --dry-run:\n{printed}")
        texts += (
            [printed] if is_possible and "delete-records" not in change.command else []
        )
    if (form := page.confirmation()) is None:
        require(
            page.failure or page.status >= 400 or "No change" in page.prose,
            "the preview offers nothing",
        )
        if change.command and "no records before" not in page.failure:
            is_done, printed = world.cluster.run_as(world.user, *change.command.split())
            require(
                not is_done,
                f"the preview refuses a change that the command makes: {printed}",
            )
        return
    events = {
        "arrival": change.arrival,
        "recreation": change.recreation,
        "drift": change.drift,
    }
    event = world.choice.choice(["none", *(name for name, it in events.items() if it)])
    if happen := events.get(event):
        happen()
    log.append(f"then: {event}")
    confirm(world, change, (browser, form, event), (texts, before), log)


def confirm(
    world: World,
    change: Change,
    submission: tuple[Browser, Form, str],
    preview: tuple[list[str], View],
    log: list[str],
) -> None:
    (browser, form, event), (texts, before) = submission, preview
    present = before if event == "none" else world.view()
    result = browser.submit(form, change.name)
    log.append(f"result: {result.success}{result.failure}")
    world.cluster.settle()
    after = world.view()
    if not result.success:
        require(
            event in ("recreation", "drift"),
            f"the preview has offered a change that failed: {result.failure}",
        )
        require(after == present, "a refused change has changed something")
        return
    require(
        event != "recreation",
        "a confirmation has applied to a resource that was created again",
    )
    for text in texts:
        check_names(world, text, before, after)
        # A plan need not count the records that have arrived since.
        change.judge(text, present if event == "drift" else before, after)


def delete_offsets(world: World, browser: Browser, log: list[str]) -> None:
    """A member reads one of two topics, so the broker accepts only a part of the deletion."""
    group, topics = world.billing, [("topic", world.log), ("topic", world.state)]
    path = f"/ui/groups/{group}/forget"
    page: Page = browser.get(f"{path}?topic={world.log}&topic={world.state}")
    form = page.confirmation()
    assert form, page.text
    with closing(world.cluster.consumer(group)) as member:
        member.subscribe([world.choice.choice((world.log, world.state))])
        wait_until("an assignment", lambda: (member.poll(0.05), member.assignment())[1])
        before = world.view()
        result = browser.post(path, list(dict.fromkeys(form.hidden + topics)))
        after = world.view()
    log.append(f"result: {result.success}{result.failure}")
    require(not result.success, "a partial deletion is reported as done")
    require(
        after == before or "Nothing" not in result.failure,
        "offsets are deleted, and the page says that nothing was",
    )

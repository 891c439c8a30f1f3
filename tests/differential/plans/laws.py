"""What a preview owes its reader. The laws know the words that people look for, and nothing of how plans are made."""

import re

from .world import View, World

COUNT = r"(\d[\d,]*) (?:\w+ )?(?:records?|dead letters?|letters?)"
UNCOUNTED = r"unknown number|cannot be counted|all (its )?records"
FATES = {
    "discarded": r"discard",
    "waits": r"\bwait",
    "returns": r"come straight back",
}


class Violation(Exception):
    """The product has said something else than it has done."""


def require(holds: object, message: str) -> None:
    if not holds:
        raise Violation(message)


def mentions(text: str, name: str) -> bool:
    return bool(re.search(rf"(?<![\w.]){re.escape(name)}(?!\w|\.\w)", text))


def check_count(text: str, verb: str, observed: int) -> None:
    """The numbers before `verb` are exact, or upper bounds that say so. No loss goes without a number."""
    claim = rf"(?<!beyond )\b(up to )?{COUNT}(?:(?!{COUNT}|\. )[^\n])*?(?:{verb})"
    claims = [
        (bool(it[0]), int(it[1].replace(",", "")))
        for it in re.findall(claim, text, re.IGNORECASE)
    ]
    for is_bound, count in claims:
        require(
            is_bound or count == observed,
            f"the preview counts {count} for '{verb}', and it was {observed}",
        )
    is_covered = any(count >= observed for _, count in claims) or re.search(
        UNCOUNTED, text, re.IGNORECASE
    )
    require(
        observed == 0 or is_covered,
        f"the preview does not announce {observed} for '{verb}'",
    )


def check_names(world: World, text: str, before: View, after: View) -> None:
    """Everything that has lost something is named, unless it is hidden. A hidden name never appears."""
    lost = (before.topics.keys() - after.topics.keys()) | (
        before.queues.keys() - after.queues.keys()
    )
    for group, commits in before.groups.items():
        if commits.keys() - after.groups[group].keys():
            lost.add(group)
    for name in lost - world.hidden:
        require(
            mentions(text, name),
            f"{name} is affected, and the preview does not name it",
        )
    if before.webhooks - after.webhooks and world.hook_queue not in world.hidden:
        require(
            f"webhook {world.hook}" in text.lower(),
            "a webhook is deleted, and the preview does not say so",
        )
    for name in world.hidden:
        require(
            name.removeprefix("webhook.") not in text, f"the preview reveals {name}"
        )
    if lost & world.hidden:
        require(
            "may not see" in text,
            "the preview omits hidden losses without saying that it can",
        )


def check_fate(text: str, queue: str, fate: str) -> None:
    """A line about the queue's failed records has the word for their fate, and not that for another."""
    lines = " ".join(
        it for it in text.lower().splitlines() if re.search("dead|fail", it)
    )
    if fate in FATES:
        require(
            mentions(text, queue),
            f"the dead letters of {queue} are affected, and the preview does not name it",
        )
        require(
            re.search(FATES[fate], lines),
            f"a failed job {fate}, and the preview does not say so",
        )
    if fate == "waits":
        require(
            "discard" not in lines,
            "a failed job waits, and the preview says that it is discarded",
        )

"""Recognizes the scripts that may provoke a known difference without a rule. The generator avoids them."""

from .outline import Outline, QueueOutline

EXPIRING = {0, "short"}


def _consumers(queue: QueueOutline) -> int:
    """Without the one that finally drains the queue."""
    return sum(step.get("client") != "last" for step in queue.consumers)


def _expiry_times(outline: Outline, queue: QueueOutline) -> set[object]:
    return EXPIRING & {*queue.values("message-ttl"), *outline.properties("expiration")}


def declares_beyond_the_type(outline: Outline) -> bool:
    for step in outline.steps("declare_queue"):
        arguments, flags = step.get("arguments", {}), step.get("flags", {})
        if arguments.get("x-queue-type") == "quorum":
            if flags or "x-max-priority" in arguments:
                return True
        elif arguments.keys() & {"x-delivery-limit", "x-dead-letter-strategy"}:
            return True
    return any(
        step.get("flags") and outline.queues[step["queue"]].may_be_quorum
        for step in outline.steps("delete_queue")
    )


def consumes_beyond_the_type(outline: Outline) -> bool:
    return any(
        (queue.gets and any(queue.arguments("single-active-consumer")))
        or any(step.get("flags", {}).get("exclusive") for step in queue.consumers)
        for queue in outline.queues.values()
        if queue.may_be_quorum
    )


def fills_a_rejecting_quorum_queue(outline: Outline) -> bool:
    return any(
        queue.may_be_quorum
        and queue.may_have_limit
        and "reject-publish" in queue.values("overflow")
        for queue in outline.queues.values()
    )


def fills_a_dead_letter_target(outline: Outline) -> bool:
    def refuses(name: str) -> bool:
        queue = outline.queues[name]
        overflows = set(queue.values("overflow")) - {"drop-head"}
        return queue.may_have_limit and bool(overflows)

    return any(
        refuses(target) and outline.queues[source].values("dead-letter-exchange")
        for source, target in outline.dead_letter_routes()
    )


def dead_letters_refusals_of_a_quorum_queue(outline: Outline) -> bool:
    return any(
        queue.may_be_quorum and "reject-publish-dlx" in queue.values("overflow")
        for queue in outline.queues.values()
    )


def redeclares_without_the_type(outline: Outline) -> bool:
    return any(
        queue.may_be_quorum and None in queue.arguments("queue-type")
        for queue in outline.queues.values()
    )


def excludes_standbys(outline: Outline) -> bool:
    return any(
        any(queue.arguments("single-active-consumer"))
        and any(step.get("flags", {}).get("exclusive") for step in queue.consumers)
        for queue in outline.queues.values()
    )


def replaces_a_consumer_at_the_delivery_limit(outline: Outline) -> bool:
    def may_be_replaced(queue: QueueOutline) -> bool:
        own = [step for step in queue.consumers if step.get("client") != "last"]
        priorities = [step.get("priority", 0) for step in own]
        return priorities != sorted(priorities, reverse=True)

    return any(
        any(queue.arguments("single-active-consumer"))
        and any(limit >= 0 for limit in queue.values("delivery-limit"))
        and may_be_replaced(queue)
        for queue in outline.queues.values()
        if queue.may_be_quorum
    )


def unbinds_an_exclusive_queue(outline: Outline) -> bool:
    return any(
        outline.queues[step["queue"]].has_flag("exclusive")
        for step in outline.steps("unbind")
        if "queue" in step
    )


def returns_beyond_the_limit(outline: Outline) -> bool:
    requeues = outline.steps("recover") or any(
        step["requeue"] for step in outline.steps("nack", "reject")
    )
    return any(
        _consumers(queue) > 1
        or (
            (queue.gets or _consumers(queue))
            and (requeues or queue.values("message-ttl"))
        )
        for queue in outline.queues.values()
        if queue.may_be_classic and queue.may_have_limit
    )


def sets_a_rejecting_limit_on_messages(outline: Outline) -> bool:
    first = next(
        (i for i, s in enumerate(outline.script) if s["op"] == "publish"), None
    )
    later = Outline(outline.script[first:]) if first is not None else Outline([])
    return bool(later.steps("policy", "delete_policy")) and any(
        queue.may_be_classic
        and queue.may_have_limit
        and any(
            step["definition"].get("overflow", "drop-head") != "drop-head"
            for step in queue.policies
        )
        for queue in outline.queues.values()
    )


def returns_to_an_ending_queue(outline: Outline) -> bool:
    return any(
        queue.has_flag("auto_delete")
        and (queue.may_have_limit or _expiry_times(outline, queue))
        for queue in outline.queues.values()
    )


def expires_behind_the_head(outline: Outline) -> bool:
    expirations = set(outline.properties("expiration"))
    has_consumers = any(_consumers(queue) for queue in outline.queues.values())
    return bool(EXPIRING & expirations and outline.steps("get")) or (
        0 in expirations and (has_consumers or len(outline.steps("publish")) > 1)
    )


def deletes_a_queue_of_an_open_transaction(outline: Outline) -> bool:
    is_open = False
    for step in outline.script:
        if step.get("client") == "tx" and step["op"] in (
            "publish",
            "commit",
            "rollback",
        ):
            is_open = step["op"] == "publish"
        elif is_open and step["op"] in (
            "delete_queue",
            "cancel",
            "close",
            "close_channel",
            "drop",
            "wait",
            "ack_unknown",
        ):
            may_end = any(
                queue.has_flag("auto_delete")
                or queue.has_flag("exclusive")
                or "short" in queue.values("expires")
                for queue in outline.queues.values()
            )
            if may_end or step["op"] == "delete_queue":
                return True
    return False


def consumes_with_a_global_prefetch(outline: Outline) -> bool:
    limited = {step["client"] for step in outline.steps("global_prefetch")}
    return any(step.get("client", "a") in limited for step in outline.steps("consume"))


def expires_at_once_beyond_the_limit(outline: Outline) -> bool:
    return any(
        queue.may_have_limit and 0 in _expiry_times(outline, queue)
        for queue in outline.queues.values()
    )


def expires_at_once_behind_older_messages(outline: Outline) -> bool:
    has_published = False
    for step in outline.steps("publish", "policy", "delete_policy"):
        if step["op"] == "publish":
            has_published = True
        elif has_published and any(
            p["definition"].get("message-ttl") == 0 for p in outline.steps("policy")
        ):
            return True
    return False


def commits_beyond_a_limit(outline: Outline) -> bool:
    return any(step.get("client") == "tx" for step in outline.steps("publish")) and any(
        queue.may_have_limit and set(queue.values("overflow")) - {"drop-head"}
        for queue in outline.queues.values()
    )


def shifts_the_turn_of_normal_priority(outline: Outline) -> bool:
    has_transaction = any(
        step.get("client") == "tx" for step in outline.steps("publish")
    )
    return (
        any((priority or 0) > 4 for priority in outline.properties("priority"))
        and (has_transaction or bool(outline.steps("purge")))
        and any(q.may_be_quorum and q.policies for q in outline.queues.values())
    )


def sets_an_empty_policy(outline: Outline) -> bool:
    return any(not step["definition"] for step in outline.steps("policy"))


AVOIDED = (
    sets_an_empty_policy,
    expires_at_once_behind_older_messages,
    commits_beyond_a_limit,
    consumes_with_a_global_prefetch,
    expires_at_once_beyond_the_limit,
    declares_beyond_the_type,
    consumes_beyond_the_type,
    fills_a_rejecting_quorum_queue,
    fills_a_dead_letter_target,
    dead_letters_refusals_of_a_quorum_queue,
    redeclares_without_the_type,
    excludes_standbys,
    replaces_a_consumer_at_the_delivery_limit,
    unbinds_an_exclusive_queue,
    returns_beyond_the_limit,
    sets_a_rejecting_limit_on_messages,
    returns_to_an_ending_queue,
    expires_behind_the_head,
    deletes_a_queue_of_an_open_transaction,
    shifts_the_turn_of_normal_priority,
)

"""The known differences of docs/reference/amqp.md, each with a script that shows it."""

from typing import Any

from ..framework.differences import Difference
from . import rules
from .namespace import SHORT
from .steps import consume, declare, get, policy, publish, quorum, reject

TO_D0: dict[str, Any] = {"dead_letter_exchange": "", "dead_letter_routing_key": "d0"}
EXPIRED = {"properties": {"expiration": 0}}
ANN = {"op": "admin_put_user", "user": "ann", "password": "one", "tags": ""}
MAY_READ = {
    "op": "admin_put_permission",
    "user": "ann",
    "configure": "",
    "write": "",
    "read": ".*",
}
JOBS = {"op": "admin_declare", "queue": "jobs"}

DIFFERENCES = (
    Difference(
        "administrator-declares",
        [ANN | {"tags": "administrator"}, JOBS | {"by": "ann"}],
    ),
    Difference("open-without-permission", [ANN, {"op": "admin_open", "by": "ann"}]),
    Difference(
        "redeclare-without-configure", [ANN, MAY_READ, JOBS, JOBS | {"by": "ann"}]
    ),
    Difference("one-queue-type", [quorum("q0", {"auto_delete": True}, max_priority=5)]),
    Difference(
        "quorum-consumer-options",
        [quorum("q0"), consume("q0", "c1", exclusive=True), consume("q0", "c2")],
    ),
    Difference(
        "quorum-consumer-count",
        [quorum("q0"), publish("q0", "m1"), get("q0")],
        rules.count_only_consumers,
    ),
    Difference(
        "exact-length-limit",
        [
            quorum("q0", max_length=1, overflow="reject-publish"),
            publish("q0", "m1"),
            publish("q0", "m2"),
        ],
    ),
    Difference(
        "requeue-position",
        [
            quorum("q0"),
            publish("q0", "m1", "m2"),
            get("q0"),
            get("q0"),
            {"op": "reject", "delivery": 1, "requeue": True},
            {"op": "reject", "delivery": 0, "requeue": True},
            get("q0"),
            get("q0"),
        ],
    ),
    Difference(
        "priority-turn",
        [
            quorum("q0"),
            declare("q1"),
            publish("q0", "m1") | {"client": "tx"},
            publish("q1", "m4") | {"client": "tx"},
            {"op": "commit", "client": "tx"},
            get("q0"),
            publish("q0", "m2"),
            publish("q0", "m3") | {"properties": {"priority": 5}},
            policy("q0", **TO_D0),
            get("q0"),
            get("q0"),
        ],
    ),
    Difference(
        "dead-letters-wait",
        [
            declare("d0", max_length=1, overflow="reject-publish"),
            declare("q0", **TO_D0),
            publish("d0", "m1"),
            publish("q0", "m2"),
            get("q0"),
            reject(requeue=False),
            consume("d0", "c1", no_ack=True),
            {"op": "wait"},
        ],
    ),
    Difference(
        "quorum-reject-publish-dlx",
        [
            quorum("q0", max_length=1, overflow="reject-publish-dlx"),
            publish("q0", "m1"),
            publish("q0", "m2"),
        ],
    ),
    Difference("empty-policy", [policy("q0")]),
    Difference("declare-without-type", [quorum("q0"), declare("q0")]),
    Difference(
        "exclusive-single-active",
        [
            declare("q0", single_active_consumer=True),
            consume("q0", "c1", exclusive=True),
        ],
    ),
    Difference(
        "replaced-consumer-ends",
        [
            quorum("q0", single_active_consumer=True, delivery_limit=0),
            publish("q0", "m1"),
            consume("q0", "c1"),
            consume("q0", "c2") | {"priority": 1},
            {"op": "close_channel"},
        ],
    ),
    Difference(
        "bind-exclusive",
        [
            declare("q0", {"exclusive": True}),
            {"op": "bind", "client": "b", "exchange": "e0", "queue": "q0", "key": "a"},
        ],
        rules.check_ownership_first,
    ),
    Difference(
        "unbind-exclusive",
        [
            declare("q0", {"exclusive": True}),
            {"op": "declare_exchange", "exchange": "e0", "type": "direct"},
            {
                "op": "unbind",
                "client": "b",
                "exchange": "e0",
                "queue": "q0",
                "key": "a",
            },
        ],
    ),
    Difference(
        "return-beyond-limit",
        [
            declare("q0", max_length=0),
            consume("q0", "c1"),
            publish("q0", "m1"),
            reject(requeue=True),
        ],
    ),
    Difference(
        "expired-beyond-limit",
        [
            declare("d0"),
            declare("q0", max_length=0, **TO_D0),
            consume("q0", "c1"),
            publish("q0", "m1") | {"properties": {"expiration": SHORT}},
            {"op": "wait"},
            {"op": "close_channel"},
            get("d0"),
        ],
        rules.expire_before_the_limit,
    ),
    Difference(
        "new-rejecting-limit",
        [
            declare("q0"),
            publish("q0", "m1", "m2"),
            policy("q0", max_length=1, overflow="reject-publish"),
        ],
    ),
    Difference(
        "last-dead-letters",
        [
            declare("d0"),
            declare("q0", {"auto_delete": True}, max_length=0, **TO_D0),
            consume("q0", "c1"),
            publish("q0", "m1"),
            {"op": "drop"},
        ],
    ),
    Difference(
        "expiry-behind-head",
        [
            declare("q0"),
            consume("q0", "c1"),
            publish("q0", "m1"),
            publish("q0", "m2") | EXPIRED,
            {"op": "drop"},
        ],
    ),
    Difference(
        "commit-without-queue",
        [
            declare("q0"),
            publish("q0", "m1") | {"client": "tx", "mandatory": True},
            {"op": "delete_queue", "queue": "q0"},
            {"op": "commit", "client": "tx"},
        ],
    ),
    Difference(
        "global-prefetch-stays",
        [
            declare("q0"),
            {"op": "global_prefetch", "client": "a", "prefetch": 1},
            consume("q0", "c1"),
            publish("q0", "m1", "m2"),
            {"op": "ack", "delivery": 0},
        ],
    ),
    Difference(
        "atomic-commit",
        [
            declare("q0", max_length=1, overflow="reject-publish"),
            publish("q0", "m1", "m2") | {"client": "tx"},
            {"op": "commit", "client": "tx"},
        ],
    ),
    Difference(
        "delayed-retry",
        [
            quorum("q0", delayed_retry_type="all", delayed_retry_min=600_000),
            publish("q0", "m1"),
            get("q0"),
            reject(requeue=True),
        ],
    ),
    Difference(
        "acquired-count",
        [quorum("q0"), publish("q0", "m1"), get("q0"), reject(requeue=True), get("q0")],
        rules.add_acquired_count,
    ),
    Difference(
        "dead-letter-starts-again",
        [
            quorum("d0"),
            quorum("q0", **TO_D0),
            publish("q0", "m1"),
            get("q0"),
            reject(requeue=False),
            get("d0"),
        ],
        rules.restart_delivery_count,
    ),
    Difference(
        "dead-letter-without-cc",
        [
            declare("d0"),
            declare("q0", max_length=0, **TO_D0),
            publish("q0", "m1") | {"headers": {"CC": ["a"]}},
            get("d0"),
        ],
        rules.drop_cc_header,
    ),
)

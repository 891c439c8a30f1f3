"""The explanations of permissions, quotas and routes, and the searches, each against a client's own experience."""

import json
import re
from contextlib import closing
from datetime import UTC, datetime
from typing import Any

from confluent_kafka import KafkaError, TopicPartition
from pika import BasicProperties
from pika.exceptions import AMQPError

from .browser import Browser
from .cluster import TIMEOUT
from .laws import mentions, require
from .world import HOUR_MS, World


def reads(world: World, user: str) -> bool:
    """Whether the user gets a record of the queue through Kafka's protocol or through AMQP."""
    with closing(world.cluster.consumer("observer", user)) as consumer:
        consumer.assign([TopicPartition(world.jobs, 0, 0)])
        while (message := consumer.poll(TIMEOUT)) is not None:
            if (error := message.error()) is None:
                return True
            if error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED:
                break
    try:
        with world.cluster.channel(user) as channel:
            return channel.basic_get(world.jobs)[0] is not None
    except AMQPError:
        return False


def permission(world: World, browser: Browser, log: list[str]) -> None:
    user, choice = f"{world.prefix}reader", world.choice
    world.cluster.add_users([user])
    for _ in range(choice.randint(0, 2)):
        name = choice.choice((world.jobs, f"{world.prefix}*", world.log))
        options = choice.choice(
            ("--read", "--write", "--all", "--read --deny", "--read --host 10.1.2.3")
        )
        log.append(f"acl add --user {user} --topic {name} {options}")
        world.run(log[-1])
    if choice.random() < 0.7:
        rights = {
            "configure": "",
            "write": "",
            "read": choice.choice((".*", "jobs$", "^none$")),
        }
        log.append(f"RabbitMQ's permission {rights}")
        world.cluster.http(
            "amqp.management", "PUT", f"/api/permissions/%2F/{user}", rights
        )
    world.cluster.settle()
    test = f"acl test --user {user} --topic {world.jobs} --read --host 127.0.0.1"
    is_allowed, printed = world.cluster.run_as("admin", *test.split())
    log.append(printed)
    has_read = reads(world, user)
    require(
        is_allowed == has_read,
        f"`acl test` says {is_allowed}, and the user's read says {has_read}",
    )
    if has_read:
        _, printed = world.cluster.run_as(
            "admin", "acl", "who", "--topic", world.jobs, "--read"
        )
        require(mentions(printed, user), "`acl who` omits a user who reads")


def quota(world: World, browser: Browser, log: list[str]) -> None:
    user, choice = f"{world.prefix}writer", world.choice
    world.cluster.add_users([user])
    world.run(f"acl add --user {user} --topic {world.log} --write")
    entities = [f"--client {user}", f"--user {user} --client {user}", f"--user {user}"]
    for entity in choice.sample(entities, choice.randint(1, 2)):
        log.append(
            f"quota set {entity} {choice.choice(('--produce', '--produce', '--consume'))} 20KB"
        )
        world.run(log[-1])
    world.cluster.settle()
    throttles: list[Any] = []
    producer = world.cluster.producer(
        user, **{"client.id": user, "throttle_cb": throttles.append}
    )
    producer.produce(world.log, b"x" * 300_000)
    producer.flush(TIMEOUT)
    producer.poll(0)
    is_throttled = any(it.throttle_time > 0 for it in throttles)
    page = browser.get(f"/ui/access/users/{user}")
    rows = [it for it in page.text.splitlines() if "produced per second" in it]
    log += rows
    # Other seeds have quotas for other client ids.
    rows = [it for it in rows if not re.search(r"s\d+writer", it.replace(user, ""))]
    has_limit = any(re.search(r"\d ?[kK]i?B|\d{5}", it) for it in rows)
    is_withheld = page.status == 403 or re.search(
        "unknown|additional permission", page.text
    )
    require(
        bool(is_withheld) or has_limit == is_throttled,
        f"throttled: {is_throttled}, but the page ({page.status}) says {page.text[-600:]!r}",
    )


def route(world: World, browser: Browser, log: list[str]) -> None:
    values: list[object] = [2, "2", True, "true", "eu"]
    exchange, queues = (
        f"{world.prefix}headers",
        [f"{world.prefix}q{at}" for at in range(4)],
    )
    sent = world.choice.choice(values)
    with world.cluster.channel() as channel:
        channel.confirm_delivery()
        channel.exchange_declare(exchange, "headers", durable=True)
        for queue, value in zip(queues, world.choice.sample(values, 4), strict=True):
            log.append(f"{queue} is bound with {value!r}")
            channel.queue_declare(queue, durable=True)
            channel.queue_bind(queue, exchange, "", {"x-match": "all", "n": value})
        channel.basic_publish(exchange, "k", b"", BasicProperties(headers={"n": sent}))
    if world.user != "admin":
        names = " ".join(f"--topic {it}" for it in [exchange, *queues])
        world.run(f"acl add --user {world.user} --describe {names}")
        world.cluster.settle()
    page = browser.get(
        "/ui/exchange",
        vhost="/",
        name=exchange,
        key="k",
        headers=f"n={json.dumps(sent)}",
    )
    drawn = " ".join(re.findall(r'class="reached">\s*<title>([^:]*):', page.html))
    named, reached = (
        {it for it in queues if mentions(drawn, it)},
        {it for it in queues if world.count(it)},
    )
    require(named == reached, f"{sent!r} reaches {reached}, and the page names {named}")


def search(world: World, browser: Browser, log: list[str]) -> None:
    """The timestamps are out of order, as with producers that linger for different times."""
    for _ in range(8):
        world.produce(
            world.log, 3, age_ms=world.choice.randrange(6) * HOUR_MS, keyed=True
        )
    since, until = (
        world.now_ms // 1000 * 1000 - int(hours * HOUR_MS)
        for hours in (4.5, world.choice.choice((0.5, 2.5)))
    )
    first, last = (
        f"{datetime.fromtimestamp(it / 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
        for it in (since, until)
    )
    records = {
        it
        for it in world.cluster.read([world.log])[world.log]
        if since <= it.time_ms < until
    }
    page = browser.get(
        f"/ui/topics/{world.log}/search", **{"find": "v", "from": first, "until": last}
    )
    shown = {
        (int(a), int(b))
        for a, b in re.findall(r"partition=(\d+)&(?:amp;|#38;)offset=(\d+)", page.html)
    }
    expected = {(it.partition, it.offset) for it in records}
    require(
        shown == expected,
        f"the page misses {len(expected - shown)} hits, and has {len(shown - expected)} wrong ones",
    )
    line = f"search {world.log} --key k1 --since {first} --until {last} --json"
    is_complete, printed = world.cluster.run_as(world.user, *line.split())
    hits = [json.loads(it) for it in printed.splitlines() if it.startswith('{"headers')]
    found = {it["value"] for it in hits}
    require(
        not is_complete or found == {it.value for it in records if it.key == "k1"},
        "`search` has other hits",
    )


EXPLANATIONS = (permission, quota, route, search)

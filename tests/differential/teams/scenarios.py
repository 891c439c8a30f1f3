"""Fixed cases, for the behaviour that a seed reaches only by chance or does not check."""

import json
from collections.abc import Callable
from typing import Any

from ..framework.servers import wait_until
from .clients import ARN, PROJECT, Refused, User
from .rules import DEFAULT, Rule
from .world import World

ONE, TWO, THREE = (f"msg-{number}-by-ann" for number in (1, 2, 3))
ALL: list[Callable[[World], None]] = []


def scenario(function: Callable[[World], None]) -> Callable[[World], None]:
    ALL.append(function)
    return function


def refused(
    text: str, action: Callable[..., Any], *arguments: Any, **options: Any
) -> None:
    try:
        action(*arguments, **options)
    except Refused as refusal:
        assert text in str(refusal), refusal
    else:
        raise AssertionError(f"{action.__name__}{arguments} has succeeded")


def names(world: World, *endings: str) -> list[str]:
    return [world.prefix + it for it in endings]


def arrive(world: World, name: str, *bodies: str) -> None:
    wait_until(
        f"{bodies} in {name}", lambda: sorted(world.stored(name)) == list(bodies)
    )


def held(world: World, name: str, text: str) -> None:
    wait_until(
        f"{name} to report {text!r}",
        lambda: text in str(world.cluster.describe(name)["obstacles"]),
    )


@scenario
def an_alternate_exchange_needs_the_queues_that_it_names(world: World) -> None:
    ann, (vault, wages, own, now, later) = (
        world.users[0],
        names(world, "vault", "wages", "own", "now", "later"),
    )
    world.set_rules(world.full_permission(ann) | {Rule(ann.name, "deny", "ALL", vault)})
    world.kafka_queue(wages)
    world.admin.declare(vault)
    ann.declare(own)
    for exchange, kind, body in (
        (now, "direct", ONE),
        (later, "x-delayed-message", TWO),
    ):
        world.admin.amqp(
            "exchange_declare",
            exchange,
            kind,
            arguments={"alternate-exchange": "", "x-delayed-type": "direct"},
        )
        for target in (vault, wages):
            refused("403", ann.publish, exchange, target, body, **{"x-delay": 1})
            refused("403", ann.publish, exchange, own, body, BCC=[target])
        ann.publish(exchange, own, body, **{"x-delay": 1})
    arrive(world, own, ONE, TWO)
    assert world.cluster.describe(later)["obstacles"] == []


@scenario
def a_delayed_exchange_does_not_lend_its_creators_permissions(world: World) -> None:
    ann, admin = world.users[0], world.admin
    vault, later, sink = names(world, "vault", "later", "sink")
    world.set_rules(world.full_acls(ann) | {Rule(ann.name, "deny", "WRITE", vault)})
    admin.declare(vault)
    arguments = {"alternate-exchange": "", "x-delayed-type": "direct"}
    admin.amqp("exchange_declare", later, "x-delayed-message", arguments=arguments)
    admin.amqp("exchange_declare", sink)
    ann.amqp("exchange_bind", sink, later, vault)
    ann.publish(later, vault, ONE, **{"x-delay": 3000})
    ann.amqp("exchange_unbind", sink, later, vault)
    refused("TOPIC_AUTHORIZATION_FAILED", ann.produce, later, TWO, vault)
    held(world, later, f"User:{ann.name}")
    assert world.stored(vault) == []
    world.set_rules(world.full_acls(ann))
    arrive(world, vault, ONE)


@scenario
def dead_letters_wait_for_their_owners_permission(world: World) -> None:
    (ann, bob, _), (fixed, free, target, wages) = (
        world.users,
        names(world, "fixed", "free", "target", "wages"),
    )
    world.set_rules(world.full_permission(ann) | world.full_permission(bob))
    world.kafka_queue(wages)
    ann.declare(target)
    settings = {"message_ttl": 0, "dead_letter_exchange": ""}
    ann.declare(fixed, dead_letter_routing_key=target, **settings)
    ann.declare(free, **settings)
    ann.amqp("exchange_declare", free, "fanout")
    ann.amqp("queue_bind", free, free)
    ann.publish(free, wages, ONE)
    held(world, free, wages)
    world.set_rules(world.rules - {Rule(ann.name, "permission", "WRITE", DEFAULT)})
    ann.publish(free, wages, TWO)
    bob.publish("", fixed, THREE)
    held(world, free, DEFAULT)
    held(world, fixed, f"User:{ann.name}")
    assert world.stored(wages) == world.stored(target) == []
    refused("purge", ann.amqp, "queue_delete", fixed)
    bob.declare(fixed, dead_letter_routing_key=target, **settings)
    world.cluster.command("queue", "alter", free, "--config=dead.letter.exchange=")
    arrive(world, target, THREE)
    arrive(world, wages, ONE, TWO)


@scenario
def a_detour_does_not_borrow_the_owners_permissions(world: World) -> None:
    ann, admin, (wages,) = world.users[0], world.admin, names(world, "wages")
    world.set_rules(world.full_permission(ann))
    world.kafka_queue(wages)
    # Ann adds either the alternate exchange or the binding to it.
    for declarer, binder, body in ((ann, admin, ONE), (admin, ann, TWO)):
        source, dead, detour = names(world, *(it + binder.name for it in "qdx"))
        admin.declare(source, message_ttl=0, dead_letter_exchange=dead)
        for exchange in (source, dead):
            admin.amqp("exchange_declare", exchange, "fanout")
        admin.amqp("queue_bind", source, source)
        declarer.amqp("exchange_declare", detour, arguments={"alternate-exchange": ""})
        binder.amqp("exchange_bind", detour, dead)
        ann.publish(source, wages, body)
        held(world, source, f"User:{ann.name}")
    assert world.stored(wages) == []
    world.set_rules(world.rules | {Rule(ann.name, "allow", "WRITE", wages)})
    arrive(world, wages, ONE, TWO)


@scenario
def an_sqs_update_takes_held_dead_letters_over(world: World) -> None:
    ann, admin, (jobs, dead) = world.users[0], world.admin, names(world, "jobs", "dead")
    world.set_rules(world.full_acls(ann))
    policy = {"deadLetterTargetArn": ARN.format("sqs", dead), "maxReceiveCount": 1}
    attributes = {"RedrivePolicy": json.dumps(policy)}
    ann.aws("sqs", "create_queue", QueueName=dead)
    ann.aws("sqs", "create_queue", QueueName=jobs, Attributes=attributes)
    world.set_rules(())
    admin.publish("", jobs, ONE)
    admin.get(jobs, rejects=True)
    held(world, jobs, f"User:{ann.name}")
    admin.sqs("set_queue_attributes", jobs, Attributes=attributes)
    arrive(world, dead, ONE)


@scenario
def the_target_of_a_new_forwarder_keeps_its_owners(world: World) -> None:
    ann, bob, admin = *world.users[:2], world.admin
    jobs, relay, end = names(world, "jobs", "relay", "end")
    world.set_rules(world.full_acls(ann))
    ann.create_entity("Queue", end)
    ann.create_entity("Queue", relay, ForwardTo=end)
    ann.declare(jobs, dead_letter_exchange="", dead_letter_routing_key=end)
    world.set_rules(world.full_acls(bob))
    for target in jobs, relay:
        bob.create_entity("Queue", f"{target}-source", ForwardTo=target)
    world.set_rules(())
    admin.publish("", jobs, ONE)
    admin.get(jobs, rejects=True)
    admin.send(relay, TWO)
    for target in jobs, relay:
        held(world, target, f"User:{ann.name}")


@scenario
def any_consumer_binds_the_queue_of_a_virtual_topic(world: World) -> None:
    ann, admin, queue = world.users[0], world.admin, world.virtual_queue
    world.set_rules(it for it in world.full_acls(ann) if it.name != "amq.topic")
    ann.declare(queue)
    admin.amqp("basic_cancel", admin.amqp("basic_consume", queue, print))
    admin.publish("amq.topic", world.virtual_topic, ONE)
    assert admin.get(queue) == [ONE]


@scenario
def a_queue_outlasts_the_dead_letters_that_a_full_target_refuses(world: World) -> None:
    admin, (source, full) = world.admin, names(world, "source", "full")
    admin.declare(full, max_length=1, overflow="reject-publish")
    admin.amqp(
        "queue_declare",
        source,
        auto_delete=True,
        arguments={"x-dead-letter-exchange": "", "x-dead-letter-routing-key": full},
    )
    admin.publish("", full, ONE)
    admin.publish("", source, TWO)
    admin.get(source, rejects=True)
    held(world, source, "length limit")
    refused("purge", admin.amqp, "queue_delete", source)
    admin.amqp("basic_cancel", admin.amqp("basic_consume", source, print))
    assert admin.get(full) == [ONE]
    arrive(world, full, ONE, TWO)
    wait_until("the deletion", lambda: source not in world.queues())


@scenario
def the_topics_of_features_are_protected_before_they_exist(world: World) -> None:
    ann, admin, (topic,) = world.users[0], world.admin, names(world, "m")
    world.set_rules(
        Rule(ann.name, "permission", it, "*") for it in ("CREATE", "READ", "WRITE")
    )
    for name in (topic, "_schemas", ".schemas"):
        refused("403", ann.declare, name)
        refused("", ann.redis, "XADD", name, "*", "value", ONE)
        refused(
            "reserved",
            ann.amqp,
            "exchange_declare",
            name,
            "x-delayed-message",
            arguments={"x-delayed-type": "direct"},
        )
    refused("reserved", admin.declare, "_schemas")
    admin.declare(topic)
    admin.mqtt_publish(f"{world.prefix}/x", ONE)
    refused("403", ann.get, topic)
    assert admin.get(topic) == [ONE]
    admin.amqp("queue_delete", topic)
    assert world.stored(topic) == [ONE]


@scenario
def a_subscriber_that_loses_its_exchange_gets_an_error(world: World) -> None:
    (ann, bob, _), queue = world.users, world.virtual_queue
    world.set_rules(world.full_acls(ann) | world.full_acls(bob))
    ann.declare(queue)
    bob.publish("amq.topic", world.virtual_topic, ONE)
    assert ann.get(queue) == [ONE]
    named = ann.subscribe(
        f"/topic/{world.virtual_topic}", **{"x-queue-name": f"{world.prefix}named"}
    )
    # The last consumer keeps its permission, but loses the binding that it relies on.
    consumers = [
        named,
        ann.subscribe(f"/queue/{queue}"),
        bob.subscribe(f"/amq/queue/{queue}"),
    ]
    world.set_rules(world.rules | {Rule(ann.name, "deny", "READ", "amq.topic")})
    refused("amq.topic", ann.subscribe, f"/amq/queue/{queue}")
    wait_until(
        "the errors", lambda: all("amq.topic" in str(it.error) for it in consumers)
    )


@scenario
def a_topic_belongs_to_its_subscriptions(world: World) -> None:
    (ann, bob, cid), admin = world.users, world.admin
    feed, queue = names(world, "feed", "feed.subscriptions.s")
    world.set_rules(
        world.full_acls(ann)
        | world.full_acls(bob)
        | {Rule(cid.name, kind, "READ", queue) for kind in ("allow", "group")}
    )
    ann.create_entity("Topic", feed)
    bob.create_entity("Subscription", f"{feed}/subscriptions/s")
    described = world.cluster.describe(queue)
    assert (described["role"], described["parent"]) == (
        "Service Bus subscription",
        feed,
    )
    refused("Service Bus topic", admin.subscribe, f"/queue/{feed}")
    refused("Service Bus topic", admin.redis, "XTRIM", feed, "MAXLEN", 0)
    refused(
        "Service Bus topic",
        admin.sqs,
        "set_queue_attributes",
        feed,
        Attributes={"DelaySeconds": "9"},
    )
    for method in ("queue_purge", "queue_delete", "exchange_delete"):
        refused("Service Bus topic", admin.amqp, method, feed)
    world.policy(
        f"^{feed}", {"max-length": 1, "overflow": "reject-publish"}, "all_protocols"
    )
    for body in (ONE, TWO):
        ann.send(feed, body)
    arrive(world, f"{queue}.dlq", TWO)
    world.set_rules(
        world.rules
        | {Rule(bob.name, "deny", "READ", feed), Rule(ann.name, "deny", "ALL", queue)}
    )
    refused("refused", bob.receive, f"{feed}/subscriptions/s")
    refused("403", bob.get, f"{queue}.dlq")
    refused("401", ann.entity, "DELETE", feed)
    assert cid.receive(f"{feed}/subscriptions/s") == [ONE]
    admin.entity("DELETE", feed)
    assert not world.queues()


@scenario
def a_full_subscription_repeats_no_message_in_a_bound_queue(world: World) -> None:
    ann, admin, (feed, bound) = world.users[0], world.admin, names(world, "feed", "b")
    dead = f"{feed}.subscriptions.s.dlq"
    world.set_rules(world.full_acls(ann))
    ann.create_entity("Topic", feed)
    ann.create_entity("Subscription", f"{feed}/subscriptions/s")
    admin.declare(bound)
    admin.amqp("queue_bind", bound, feed, "")
    world.policy(
        f"^{feed}", {"max-length": 1, "overflow": "reject-publish"}, "all_protocols"
    )
    world.set_rules(world.rules | {Rule(ann.name, "deny", "WRITE", dead)})
    for body in (ONE, TWO):
        ann.send(feed, body)
    held(world, feed, "is full")
    world.set_rules(world.full_acls(ann))
    arrive(world, dead, TWO)
    arrive(world, bound, ONE, TWO)


@scenario
def a_forwarder_needs_its_target(world: World) -> None:
    ann, admin, (feed, relay, target) = (
        world.users[0],
        world.admin,
        names(world, "feed", "relay", "target"),
    )
    denials = {Rule(ann.name, "deny", "WRITE", it) for it in (feed, target)}
    world.set_rules(world.full_acls(ann) | denials)
    admin.declare(target)
    refused("401", ann.create_entity, "Topic", feed)
    refused("401", ann.create_entity, "Queue", relay, ForwardTo=target)
    assert world.queues() == {target}
    world.set_rules(world.rules - denials)
    ann.create_entity("Queue", relay, ForwardTo=target, MaxDeliveryCount="1")
    topic = ann.aws("sns", "create_topic", Name=feed)["TopicArn"]
    arn = ann.aws(
        "sns",
        "subscribe",
        TopicArn=topic,
        Protocol="sqs",
        Endpoint=ARN.format("sqs", target),
    )["SubscriptionArn"]
    world.set_rules(world.rules | denials)
    admin.send(relay, ONE)
    ann.aws("sns", "publish", TopicArn=topic, Message=TWO)
    held(world, relay, f"User:{ann.name}")
    held(world, f"sns.{feed}.{arn.rsplit(':', 1)[1]}", target)
    assert not world.cluster.command("queue", "take", relay, "-n1", check=False)
    admin.update_entity(relay)
    arrive(world, target, ONE)
    world.set_rules(world.rules - denials)
    arrive(world, target, ONE, TWO)


@scenario
def service_bus_leaves_the_queues_of_others_as_they_are(world: World) -> None:
    admin, (retry, late, work, inv) = (
        world.admin,
        names(world, "retry", "late", "work", "inv"),
    )
    for name in (retry, late, work, f"{inv}.dlq"):
        admin.declare(name)
    admin.publish("", late, ONE)
    admin.receive(late, rejects=True)
    arrive(world, f"{late}.dlq", ONE)
    world.policy(
        f"^({retry}|{late})$",
        {"message-ttl": 1, "dead-letter-exchange": "", "dead-letter-routing-key": work},
    )
    for name, body in ((retry, TWO), (late, THREE)):
        admin.update_entity(name)
        admin.publish("", name, body)
    arrive(world, work, TWO, THREE)
    admin.create_entity("Queue", inv)
    admin.entity("DELETE", inv)
    assert world.queues() == {retry, late, f"{late}.dlq", work, f"{inv}.dlq"}


@scenario
def a_policy_spares_other_protocols_and_a_dry_run_names_the_rest(world: World) -> None:
    admin, (amqp, sqs, topic) = world.admin, names(world, "amqp", "sqs", "topic")
    admin.declare(amqp)
    admin.aws("sqs", "create_queue", QueueName=sqs)
    admin.pubsub("PUT", f"topics/{topic}", {})
    admin.pubsub(
        "PUT", f"subscriptions/{topic}", {"topic": f"{PROJECT}/topics/{topic}"}
    )
    subscription = f"pubsub.{topic}"
    for apply_to, expected in (
        ("all_protocols", {amqp, sqs, subscription}),
        ("all", {amqp}),
    ):
        policy = {
            "vhost": "/",
            "name": world.prefix,
            "pattern": world.prefix,
            "apply-to": apply_to,
            "definition": {"max-length": 3},
        }
        report = admin.manage(
            "POST", "definitions?dry_run=true", {"policies": [policy]}
        )
        assert {
            it["name"]: it["limits"] for it in report["shortened"]
        } == dict.fromkeys(expected, "max-length 3")
    admin.manage("POST", "definitions", {"policies": [policy]})
    assert [
        world.cluster.describe(it)["policy"] for it in (amqp, sqs, subscription)
    ] == [world.prefix, None, None]
    assert subscription not in admin.entity("GET", "$Resources/queues")
    refused("subscription", admin.send, subscription, ONE)


def roles_and_waiting_messages_survive_crashes(world: World) -> None:
    """This scenario needs the cluster for itself."""
    ann, cluster, (source, target, taken) = (
        world.users[0],
        world.cluster,
        names(world, "source", "target", "new-m"),
    )
    world.set_rules(world.full_acls(ann))
    ann.create_entity("Queue", target)
    ann.declare(taken)
    ann.declare(
        source, message_ttl=0, dead_letter_exchange="", dead_letter_routing_key=target
    )
    world.set_rules(())
    world.admin.publish("", source, ONE)
    cluster.prefixes.append(f"{world.prefix}new-")
    cluster.crash()
    world.admin = admin = User(cluster, "admin", 0)
    held(world, source, f"User:{ann.name}")
    assert cluster.describe(f"{target}.dlq")["parent"] == target
    assert f"{taken} has the name" in str(
        cluster.command("cluster", "check", check=False)
    )
    admin.publish("", taken, TWO)
    assert admin.get(taken) == [TWO]
    world.set_rules(world.full_acls(ann))
    cluster.crash([2])
    wait_until("the dead letter", lambda: ONE in world.stored(target))

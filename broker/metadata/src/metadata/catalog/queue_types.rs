//! The differences between RabbitMQ's types of queues. Its classic and quorum queues are otherwise
//! the same here.

use tidelog_messaging::Value;
use tidelog_messaging::catalog::{
    Policy, QUORUM_DELIVERY_LIMIT, QUORUM_PRIORITY_MAX, QueueDefinition, QueueKind, QueueSettings,
};

/// The keys of a policy that RabbitMQ does not support, for each type of queue.
const NOT_FOR_CLASSIC: [&str; 8] = [
    "dead-letter-strategy",
    "delivery-limit",
    "initial-cluster-size",
    "max-age",
    "max-in-memory-bytes",
    "max-in-memory-length",
    "stream-max-segment-size-bytes",
    "target-group-size",
];
const NOT_FOR_QUORUM: [&str; 10] = [
    "ha-mode",
    "ha-params",
    "ha-promote-on-failure",
    "ha-promote-on-shutdown",
    "ha-sync-mode",
    "initial-cluster-size",
    "max-age",
    "queue-master-locator",
    "queue-mode",
    "stream-max-segment-size-bytes",
];
const NOT_FOR_STREAMS: [&str; 18] = [
    "dead-letter-exchange",
    "dead-letter-routing-key",
    "dead-letter-strategy",
    "delivery-limit",
    "expires",
    "ha-mode",
    "ha-params",
    "ha-promote-on-failure",
    "ha-promote-on-shutdown",
    "ha-sync-mode",
    "max-in-memory-bytes",
    "max-in-memory-length",
    "max-length",
    "message-ttl",
    "overflow",
    "queue-master-locator",
    "queue-mode",
    "target-group-size",
];

/// Returns whether the policy is meant for the queue's type, and that type supports all its keys.
pub fn is_applicable(policy: &Policy, queue: &QueueDefinition) -> bool {
    let unsupported: &[&str] = match queue.is_quorum() {
        _ if queue.kind != QueueKind::Queue => &NOT_FOR_STREAMS,
        // A policy for streams must not limit the queues of other protocols either.
        _ if policy.amqp_key("max-age").is_some() => return false,
        _ if !queue.is_amqp() || !policy.checks_keys() => &[],
        true => &NOT_FOR_QUORUM,
        false => &NOT_FOR_CLASSIC,
    };
    policy.covers_type_of(queue) && unsupported.iter().all(|key| policy.amqp_key(key).is_none())
}

/// Returns whether the queue's argument, or else its policy, asks for the strategy `at-least-once`.
pub fn is_at_least_once(queue: &QueueDefinition, policy: Option<&Policy>) -> bool {
    let strategy = queue.amqp_argument("x-dead-letter-strategy");
    let strategy = strategy.or_else(|| policy?.amqp_key("dead-letter-strategy"));
    strategy.and_then(Value::as_str) == Some("at-least-once")
}

/// Changes the declared settings and those of the policy and the operator policy, before they are
/// combined.
pub fn adjust(
    (queue, own): (&QueueDefinition, &mut QueueSettings),
    (policies, offered): ([Option<&Policy>; 2], &mut QueueSettings),
) {
    if !queue.is_quorum() {
        // RabbitMQ's classic queues keep a message however often it is returned.
        offered.delivery_limit.take_if(|_| queue.is_amqp());
        return;
    }
    let policies = || policies.into_iter().flatten();
    let is_default = |argument| queue.amqp_argument(argument).is_none();
    if is_default("x-delivery-limit")
        && own.delivery_limit == Some(QUORUM_DELIVERY_LIMIT)
        && policies().any(|policy| policy.amqp_key("delivery-limit").is_some())
    {
        own.delivery_limit = None;
    }
    if offered.overflow.is_some() && policies().any(Policy::checks_keys) {
        own.overflow = None;
    }
    own.has_two_priorities =
        is_default("x-max-priority") && own.max_priority == Some(QUORUM_PRIORITY_MAX);
}

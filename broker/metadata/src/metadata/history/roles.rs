//! Gives a role and a parent to the queues from before `metadata.version` 9.
//!
//! This is the only code that infers them from names and attributes. It describes what older
//! releases have stored, so its texts do not follow later changes of the adapters.

use tidelog_messaging::Value;
use tidelog_messaging::catalog::{
    NAMED_SUBSCRIPTION_PREFIX, PARKING_QUEUE, Parent, QueueDefinition, QueueKind, Role, SUBSCRIBED,
    TOPIC_EXCHANGE, virtual_topic,
};

pub const DEAD_LETTER_SUFFIX: &str = ".dlq";
const SUBSCRIPTION_INFIX: &str = ".subscriptions.";
/// The attributes that only the entries of one role have.
const MARKS: [(&str, Role); 7] = [
    ("pubsub.topics", Role::PubSubTopic),
    ("pubsub.subscriptions", Role::PubSubSubscription),
    ("pubsub.snapshots", Role::PubSubSnapshot),
    ("pubsub.schemas", Role::PubSubSchema),
    ("redis-stream", Role::RedisStream),
    ("redis-group", Role::RedisGroup),
    ("shared.members", Role::MqttSubscription),
];

/// Returns whether the queue's dead letters end up in the queue that Service Bus names after it.
pub fn has_dead_letter_queue(queue: &QueueDefinition) -> bool {
    let parking = queue.attribute(PARKING_QUEUE).and_then(Value::as_str);
    let target = parking.or(queue.dead_letter_queue());
    target.and_then(|name| name.strip_suffix(DEAD_LETTER_SUFFIX)) == Some(&queue.name)
}

fn has_member(queue: &QueueDefinition, attribute: &str, member: &str) -> bool {
    matches!(queue.attribute(attribute), Some(Value::Table(all)) if all.iter().any(|(name, _)| name == member))
}

fn is_service_bus_entity(queue: &QueueDefinition) -> bool {
    let (has, settings) = (|name| queue.attribute(name).is_some(), &queue.settings);
    let has_properties = queue
        .attributes
        .iter()
        .any(|(name, _)| name.starts_with("service-bus."));
    let has_defaults = settings.discards_expired && settings.delivery_limit == Some(9);
    // An import records no time of creation.
    let is_imported = has_properties || has_defaults || queue.name.contains(SUBSCRIPTION_INFIX);
    has("service-bus.created-ms") || (is_imported && has_dead_letter_queue(queue))
}

pub fn role_of(queue: &QueueDefinition) -> Role {
    if queue.is_amqp() {
        return Role::General;
    }
    if let Some((_, role)) = MARKS
        .iter()
        .find(|(mark, _)| queue.attribute(mark).is_some())
    {
        return *role;
    }
    let (forwarding, name) = (queue.settings.forwarding.as_ref(), &queue.name);
    match forwarding.map(|it| (&*it.handler, &*it.parameters)) {
        Some(("sns", _)) => Role::SnsSubscription,
        Some(("webhook", _)) => Role::Webhook,
        Some(("service-bus", "")) => Role::ServiceBusTopic,
        _ if queue.kind != QueueKind::Queue && queue.attribute("aws.state").is_some() => {
            Role::SnsTopic
        }
        _ if queue.kind != QueueKind::Queue || queue.subscription.is_some() => Role::General,
        _ if has_member(queue, "aws.attributes", "CreatedTimestamp") => Role::SqsQueue,
        _ if is_service_bus_entity(queue) => match name.contains(SUBSCRIPTION_INFIX) {
            true => Role::ServiceBusSubscription,
            false => Role::ServiceBusQueue,
        },
        _ if name.ends_with(DEAD_LETTER_SUFFIX)
            && queue.attributes.is_empty()
            && queue.settings.dead_letter_exchange.is_none() =>
        {
            Role::ServiceBusDeadLetters
        }
        _ => Role::General,
    }
}

fn parent_of(queue: &QueueDefinition) -> Option<Parent> {
    let name = &queue.name;
    let exchange = match (queue.role, queue.attribute(SUBSCRIBED)) {
        (Role::ServiceBusDeadLetters, _) => {
            return Some(Parent::Queue(
                name.strip_suffix(DEAD_LETTER_SUFFIX)?.to_owned(),
            ));
        }
        (Role::ServiceBusSubscription, _) => name.split_once(SUBSCRIPTION_INFIX)?.0,
        (_, Some(Value::List(parts)))
            if queue.is_temporary || name.starts_with(NAMED_SUBSCRIPTION_PREFIX) =>
        {
            parts.first()?.as_str()?
        }
        _ if queue.kind == QueueKind::Queue
            && queue.subscription.is_none()
            && virtual_topic(name).is_some() =>
        {
            TOPIC_EXCHANGE
        }
        _ => return None,
    };
    Some(Parent::Exchange(exchange.to_owned()))
}

/// Infers the role and the parent, unless they are stored. The result depends on no other entry, so
/// it is the same after a snapshot.
pub fn infer(queue: &mut QueueDefinition) {
    if queue.is_role_inferred {
        queue.role = role_of(queue);
        queue.parent = parent_of(queue);
    }
}

//! The attributes that adapters store with the entries, as far as the broker's rules depend on
//! them. All releases store them alike, so these rules also cover the entries that older releases
//! made.

use super::{
    Exchange, ExchangeKind, Policy, Queue, QueueDefinition, QueueKind, Role, SERVICE_BUS_FORWARDER,
    is_built_in_exchange,
};
use crate::value::{Table, Value};

/// The attribute with the arguments of a queue or exchange that an AMQP or STOMP client has
/// declared.
pub const AMQP_ARGUMENTS: &str = "amqp.arguments";
/// The attributes with a policy's definition and its `apply-to`, as the client sent them.
pub const AMQP_DEFINITION: &str = "amqp.definition";
pub const AMQP_APPLY_TO: &str = "amqp.apply-to";
/// The attribute with a policy's pattern as the client sent it, if [`Policy::pattern`] differs.
pub const AMQP_PATTERN: &str = "amqp.pattern";
/// Marks a policy that skips each type of queue which does not support one of its keys, as in
/// RabbitMQ. Older releases applied every policy, and theirs keep their effect.
pub const AMQP_CHECKS_KEYS: &str = "amqp.checks-keys";
/// Marks a policy that applies to the queues of other protocols only if its `apply-to` is
/// [`ALL_PROTOCOLS`]. The policies stored before `metadata.version` 9 lack it, and keep their
/// effect.
pub const AMQP_CHECKS_ROLES: &str = "amqp.checks-roles";
pub const ALL_PROTOCOLS: &str = "all_protocols";
/// The attribute that names the dead-letter queue which Service Bus has given to another protocol's
/// queue. That target applies only while no policy sets one.
pub const FALLBACK_TARGET: &str = "fallback-target";
/// The argument that gives a priority to the messages without one.
pub const DEFAULT_PRIORITY_ARGUMENT: &str = "x-default-priority";
/// The attribute of a queue that names the queue for the dead letters which have been passed on too
/// often.
pub const PARKING_QUEUE: &str = "parking-queue";
/// Marks a stream that Redis has created.
pub const REDIS_STREAM: &str = "redis-stream";
/// The prefix of the attributes of Pub/Sub's topics, subscriptions and snapshots.
pub const PUBSUB_PREFIX: &str = "pubsub.";
/// The attribute of a Service Bus entity with the longest time to live of the messages that it gets
/// from now on, in milliseconds.
pub const SERVICE_BUS_TTL: &str = "service-bus.ttl-ms";
/// Marks an entity of Service Bus whose messages can be received only within a session.
pub const SERVICE_BUS_SESSIONS: &str = "service-bus.requires-session";
/// The property with the reason of a dead letter in Service Bus, and its value for a message that
/// belongs to no session.
pub const DEAD_LETTER_REASON: &str = "DeadLetterReason";
pub const NO_SESSION_REASON: &str = "Session ID is null.";

/// The declared settings of a quorum queue whose arguments do not set them.
pub const QUORUM_DELIVERY_LIMIT: u16 = 20;
pub const QUORUM_PRIORITY_MAX: u8 = 31;

fn find<'a>(table: &'a Table, name: &str) -> Option<&'a Value> {
    let entry = table.iter().find(|(key, _)| key == name);
    entry.map(|(_, value)| value)
}

/// Finds a value in the attribute `table`, which is itself a table. A void value counts as absent.
fn find_within<'a>(attributes: &'a Table, table: &str, name: &str) -> Option<&'a Value> {
    match find(attributes, table)? {
        Value::Table(table) => find(table, name).filter(|value| **value != Value::Null),
        _ => None,
    }
}

/// Parses a time in RabbitMQ's notation, such as `7D`.
pub fn age_ms(text: &str) -> Option<u64> {
    const DAY: u64 = 86_400;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let seconds = match unit {
        "Y" => 365 * DAY,
        "M" => 30 * DAY,
        "D" => DAY,
        "h" => 3600,
        "m" => 60,
        "s" => 1,
        _ => return None,
    };
    let ms = number.parse::<u64>().ok()?.checked_mul(seconds * 1000)?;
    i64::try_from(ms).is_ok().then_some(ms)
}

impl Exchange {
    /// Returns whether the exchange was created for the rules of a Service Bus topic. Every other
    /// declaration stores its arguments.
    pub fn is_for_rules(&self) -> bool {
        self.kind == ExchangeKind::Fanout
            && self.attributes.is_empty()
            && !is_built_in_exchange(&self.name)
    }

    pub fn amqp_argument(&self, name: &str) -> Option<&Value> {
        find_within(&self.attributes, AMQP_ARGUMENTS, name)
    }
}

impl QueueDefinition {
    pub fn attribute(&self, name: &str) -> Option<&Value> {
        find(&self.attributes, name)
    }

    /// Returns whether the queue was declared with RabbitMQ's arguments, and so follows its rules.
    pub fn is_amqp(&self) -> bool {
        self.attribute(AMQP_ARGUMENTS).is_some()
    }

    pub fn amqp_argument(&self, name: &str) -> Option<&Value> {
        find_within(&self.attributes, AMQP_ARGUMENTS, name)
    }

    /// Returns the queue that the declared settings name as the target for dead letters.
    pub fn dead_letter_queue(&self) -> Option<&str> {
        let key = self.settings.dead_letter_routing_key.as_deref();
        key.filter(|_| self.settings.dead_letter_exchange.as_deref() == Some(""))
    }

    /// Returns whether the declared target for dead letters is only a [`FALLBACK_TARGET`].
    pub fn has_fallback_target(&self) -> bool {
        let fallback = self.attribute(FALLBACK_TARGET).and_then(Value::as_str);
        !self.is_role_inferred && fallback.is_some() && fallback == self.dead_letter_queue()
    }

    /// Returns whether an AMQP 1.0 link has created the queue by its address, as JMS clients do.
    /// Their users expect ActiveMQ's rules.
    pub fn is_jms(&self) -> bool {
        self.amqp_argument(DEFAULT_PRIORITY_ARGUMENT).is_some()
    }

    /// Returns whether the declared target for dead letters is the one in RabbitMQ's arguments.
    pub fn has_target_of_arguments(&self) -> bool {
        let text = |name| self.amqp_argument(name).and_then(Value::as_str);
        let settings = &self.settings;
        text("x-dead-letter-exchange") == settings.dead_letter_exchange.as_deref()
            && text("x-dead-letter-routing-key") == settings.dead_letter_routing_key.as_deref()
    }

    pub fn is_quorum(&self) -> bool {
        self.amqp_argument("x-queue-type").and_then(Value::as_str) == Some("quorum")
    }

    pub fn is_pubsub(&self) -> bool {
        let mut names = self.attributes.iter().map(|(name, _)| name);
        names.any(|name| name.starts_with(PUBSUB_PREFIX))
    }
}

impl Queue {
    /// Returns whether the queue only passes its messages on to others, so that they expire only
    /// there.
    pub fn is_relay(&self) -> bool {
        let forwarding = self.settings.forwarding.as_ref();
        matches!(self.definition.kind, QueueKind::Forwarder { .. })
            || forwarding.is_some_and(|forwarding| forwarding.handler == SERVICE_BUS_FORWARDER)
    }

    /// Returns whether the queue is a topic of Service Bus, which forwards to the exchange of its
    /// name.
    pub fn is_service_bus_topic(&self) -> bool {
        self.definition.role == Role::ServiceBusTopic
    }
}

impl Policy {
    /// Returns the value of a key in the definition, as the client sent it.
    pub fn amqp_key(&self, name: &str) -> Option<&Value> {
        find_within(&self.attributes, AMQP_DEFINITION, name)
    }

    pub fn checks_keys(&self) -> bool {
        find(&self.attributes, AMQP_CHECKS_KEYS).is_some()
    }

    pub fn checks_roles(&self) -> bool {
        find(&self.attributes, AMQP_CHECKS_ROLES).is_some()
    }

    /// Returns whether the policy is meant for queues of this role.
    pub fn covers_role(&self, role: Role) -> bool {
        match role {
            _ if !self.checks_roles() => true,
            Role::General => true,
            // These hold the messages that have nowhere else to go.
            Role::ServiceBusTopic | Role::ServiceBusDeadLetters => false,
            _ => {
                find(&self.attributes, AMQP_APPLY_TO).and_then(Value::as_str) == Some(ALL_PROTOCOLS)
            }
        }
    }

    /// Returns whether `apply-to` includes the queue's type. A queue without a type counts as a
    /// classic queue.
    pub fn covers_type_of(&self, queue: &QueueDefinition) -> bool {
        match find(&self.attributes, AMQP_APPLY_TO).and_then(Value::as_str) {
            Some("classic_queues") => !queue.is_quorum(),
            Some("quorum_queues") => queue.is_quorum(),
            _ => true,
        }
    }
}

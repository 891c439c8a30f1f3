//! The entries of the catalog.

use super::{Parent, QueueSettings, Role, dead_letter_queue};
use crate::User;
use crate::filter::Filter;
use crate::value::Table;
use std::fmt;
use std::sync::Arc;

/// The name of the default namespace.
pub const DEFAULT_NAMESPACE: &str = "/";
/// The attribute of a queue that stands for a subscription to an exchange: its value is a list of
/// the exchange, the key and the selector.
pub const SUBSCRIBED: &str = "amqp.subscribed";
/// The prefix of the name of a queue with [`SUBSCRIBED`] that outlives its connection.
pub const NAMED_SUBSCRIPTION_PREFIX: &str = "subscription.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Namespace,
    Queue,
    Exchange,
    Policy,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Namespace => "namespace",
            Kind::Queue => "queue",
            Kind::Exchange => "exchange",
            Kind::Policy => "policy",
        })
    }
}

/// Identifies one creation of a queue. A later creation has a higher id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueId(pub u64);

/// Identifies a broker session, which lasts from its start until the broker restarts or the cluster
/// finds it unreachable. A later session has a higher id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BrokerSessionId(pub u64);

/// A client connection, unique in the cluster and over time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    pub broker_session: BrokerSessionId,
    pub number: u64,
}

/// The properties that a client declares for a queue.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QueueDefinition {
    pub namespace: String,
    pub name: String,
    pub kind: QueueKind,
    pub role: Role,
    pub parent: Option<Parent>,
    /// Whether the catalog infers `role` and `parent` instead of storing them. It does so below
    /// `metadata.version` 9, and for a standby's copy from such a cluster.
    pub is_role_inferred: bool,
    /// The user with whose permissions the dead letters are published. The broker sets it if it has
    /// an authorizer. A queue stored before `metadata.version` 9 has none.
    pub dead_letter_owner: Option<User>,
    /// The only connection that may use the queue, other than to publish. The queue is deleted when
    /// this connection ends.
    pub owner: Option<ConnectionId>,
    /// Whether the queue is deleted when its last consumer leaves.
    pub auto_delete: bool,
    /// Whether the queue borrows a partition and has no topic of its own.
    pub is_temporary: bool,
    pub subscription: Option<Subscription>,
    /// The number of partitions of a new topic. 0 means one.
    pub partitions: u32,
    pub settings: QueueSettings,
    /// The attributes that adapters store with the queue. The broker reads only those that this
    /// module has constants for.
    pub attributes: Table,
}

/// Makes a queue read a shared topic, from its creation on. Nothing can be published to the queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    /// The name of a topic, such as the [`Queue::resource`] of a stream.
    pub topic: String,
    /// The filter of the subscription. The messages that do not match are finished without a
    /// delivery.
    pub filter: Option<Filter>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum QueueKind {
    #[default]
    Queue,
    /// A plain topic that is read by offset, and trimmed by retention.
    Stream {
        max_age_ms: Option<u64>,
        max_bytes: Option<u64>,
    },
    /// The log of a logged exchange. The broker consumes it, and routes each message through the
    /// exchange's bindings when it is due. Clients do not see it as a queue.
    Forwarder { exchange: String },
    /// A temporary queue that has ended with its connection. It has neither a name nor bindings,
    /// and its leader deletes it once its dead letters are forwarded.
    Retired,
}

/// The place where a queue's messages are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Storage {
    /// The topic was created with the queue, and is deleted with it.
    Own,
    /// The topic existed before. The queue never trims or deletes it.
    Adopted,
    /// The queue borrows one partition of the pool, which no other queue uses at the same time.
    Pooled { partition: i32 },
    /// The queue reads the topic of a [`Subscription`].
    Subscribed {
        /// The number of partitions when the subscription was created. It reads later partitions
        /// from their start.
        first_partitions: u32,
        /// Whether the queue that owned the topic has been deleted.
        is_orphan: bool,
    },
}

impl Storage {
    /// Returns whether other producers write to the topic, so that the queue cannot refuse
    /// messages.
    pub fn is_shared(self) -> bool {
        matches!(self, Storage::Adopted | Storage::Subscribed { .. })
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Queue {
    pub id: QueueId,
    /// The id that a restored queue had at first.
    pub original_id: Option<QueueId>,
    pub definition: QueueDefinition,
    /// The declared settings, combined with those of `policy`.
    pub settings: QueueSettings,
    pub policy: Option<String>,
    /// The derived name, to which ACLs apply. It names the share group and, unless the queue is
    /// temporary or a subscription, the topic.
    pub resource: String,
    pub topic_id: [u8; 16],
    pub storage: Storage,
    /// The user who declared the queue, unless that was before `metadata.version` 8. The queue's
    /// dead letters count towards that user's quota.
    pub creator: Option<Arc<str>>,
}

impl Queue {
    /// Returns the exchange that the queue's consumers need Read on too, because the queue only
    /// stands for their subscription to it.
    pub fn subscribed_exchange(&self) -> Option<&str> {
        match &self.definition.parent {
            Some(Parent::Exchange(name)) => Some(name),
            _ => None,
        }
    }

    /// Returns the name of the queue that gets the failed messages because no target is set. The
    /// broker creates that queue for the first of them.
    pub fn default_dead_letter_queue(&self) -> Option<String> {
        (self.settings.has_default_target).then(|| dead_letter_queue(&self.definition.name))
    }

    /// Returns the namespace of the target for dead letters.
    pub fn dead_letter_namespace(&self) -> &str {
        let topic = self.settings.dead_letter_topic.as_ref();
        topic.map_or(&self.definition.namespace, |topic| &topic.namespace)
    }

    /// Returns whether Kafka's share consumers can read the queue, as the group [`Queue::resource`].
    pub fn has_share_group(&self) -> bool {
        self.definition.kind == QueueKind::Queue && !self.definition.is_temporary
    }

    /// Returns the name of the topic that consumers need Read on.
    pub fn topic(&self) -> &str {
        let subscription = self.definition.subscription.as_ref();
        subscription.map_or(&self.resource, |subscription| &subscription.topic)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ExchangeKind {
    #[default]
    Direct,
    Fanout,
    Topic,
    Headers,
    /// Routes to one binding, which is chosen by a hash of the
    /// [`HashedValue`](crate::routing::HashedValue). A binding's key is its weight.
    Hash,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Exchange {
    pub namespace: String,
    pub name: String,
    pub kind: ExchangeKind,
    /// Whether a message with a [delay](crate::routing::delay_ms) is stored, and routed when it is
    /// due.
    pub is_logged: bool,
    /// Whether an exchange of the kind `Hash` hashes its queues by their names instead of their
    /// ids. The catalog sets this for the exchanges that are created from `metadata.version` 8 on.
    pub hashes_names: bool,
    /// Whether only other exchanges may publish to this one.
    pub is_internal: bool,
    /// Whether the exchange is deleted with the last binding from it.
    pub auto_delete: bool,
    /// The alternate exchange, which receives the messages that match no binding.
    pub alternate: Option<String>,
    /// The attributes that adapters store with the exchange. The broker reads only those that this
    /// module has constants for.
    pub attributes: Table,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    Queue(String),
    Exchange(String),
}

/// A binding from an exchange to a queue or to another exchange. All fields are part of a binding's
/// identity.
#[derive(Debug, Clone, PartialEq)]
pub struct Binding {
    pub namespace: String,
    pub source: String,
    pub destination: Destination,
    pub key: String,
    pub arguments: Table,
}

/// Settings for the queues and exchanges whose names match. Of the matching policies, the one with
/// the highest priority applies.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Policy {
    pub namespace: String,
    pub name: String,
    /// A regular expression that matches part of the name. It is already
    /// [translated](crate::pcre::translate), so that the brokers of all releases read it alike.
    pub pattern: String,
    pub priority: i32,
    pub applies_to_queues: bool,
    pub applies_to_exchanges: bool,
    /// Whether the policy sets the retention of the streams that AMQP clients have declared.
    pub applies_to_streams: bool,
    /// Whether this is an operator policy. Operator policies have their own names and priorities.
    /// The one that applies to a queue caps the limits of its other policy.
    pub is_operator: bool,
    pub settings: QueueSettings,
    pub alternate_exchange: Option<String>,
    /// The attributes that adapters store with the policy. The broker reads only those that this
    /// module has constants for.
    pub attributes: Table,
}

/// The exchanges of every namespace. The first is the default exchange, which routes to the queue
/// that the routing key names, and has no other bindings.
pub const BUILT_IN_EXCHANGES: [(&str, ExchangeKind); 6] = [
    ("", ExchangeKind::Direct),
    ("amq.direct", ExchangeKind::Direct),
    ("amq.fanout", ExchangeKind::Fanout),
    ("amq.headers", ExchangeKind::Headers),
    ("amq.match", ExchangeKind::Headers),
    ("amq.topic", ExchangeKind::Topic),
];

pub fn is_built_in_exchange(name: &str) -> bool {
    BUILT_IN_EXCHANGES.iter().any(|(other, _)| *other == name)
}

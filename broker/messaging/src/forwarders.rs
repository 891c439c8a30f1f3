//! Forwarders: queues whose consumer is the broker.
//!
//! The leader of each partition of a queue with [`Forwarding`](crate::catalog::Forwarding) passes
//! the messages to a front end's [`Forwarder`]. It settles a message only after the forward result
//! has been carried out, so a failure may repeat a message but never loses it.

use crate::catalog::{Forwarding, Queue, QueueSettings};
use crate::{Client, Delivery, Message, Publication, Result, Table, Vault};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
pub use tidelog_values::problems::ObstacleCode;

/// The time limit for forwarding one message. A call of [`Forwarder::forward`] that takes longer is
/// cancelled, and its delivery has failed.
pub const FORWARD_TIMEOUT: Duration = Duration::from_secs(90);

/// The outcome of forwarding a message.
#[derive(Debug, Clone, PartialEq)]
pub enum ForwardResult {
    /// The message is finished.
    Done,
    /// The broker appends `message` to a queue or stream of the same namespace, on behalf of the
    /// forwarding's owner. It retries while the target is unavailable or full. If the target is
    /// missing, forbidden or rejects the message, [`Forwarder::copy_failed`] decides.
    Copy {
        queue: String,
        message: Box<Message>,
    },
    /// The delivery has failed. In an ordered queue, the later messages of its key wait too.
    Retry { after: Duration, reason: String },
    /// The message waits, for example for a permission, and the attempt does not count as a
    /// delivery.
    Wait { reason: String },
    /// Dead-letters the message with these additional properties. A queue without a dead-letter
    /// target drops it.
    Reject { reason: String, annotations: Table },
    /// Returns the message, and sets [`Forwarding::pause`](crate::catalog::Forwarding::pause).
    Pause { reason: String },
}

/// Sends or renders the messages of the queues that name it as their handler.
pub trait Forwarder: Send + Sync + 'static {
    /// Forwards one message. `queue` is the current entry of the catalog, and has forwarding.
    fn forward(&self, queue: Arc<Queue>, delivery: Delivery) -> BoxFuture<'_, ForwardResult>;

    /// Returns whether messages that are passed to [`Forwarder::forward`] one after the other
    /// arrive in that order. Only then does an ordered queue pass several messages of a key at
    /// once.
    fn keeps_order(&self) -> bool {
        false
    }

    /// Returns whether messages may leave the cluster. They wait while the cluster
    /// [is held](Forwarders::is_held).
    fn is_outgoing(&self) -> bool {
        true
    }

    /// Describes, for the audit log and without secrets, where the messages of a queue with these
    /// `attributes` go.
    fn target(&self, forwarding: &Forwarding, attributes: &Table) -> Option<String>;

    /// Returns the queue's declared settings and attributes with all secrets encrypted, if the
    /// front end keeps any. The broker stores them for a queue that is older than the cluster's
    /// key.
    fn sealed(&self, _queue: &Queue) -> Option<(QueueSettings, Table)> {
        None
    }

    /// Returns whether this broker can decrypt the queue's secrets. The queue's messages wait while
    /// it cannot.
    fn is_readable(&self, _queue: &Queue) -> bool {
        true
    }

    /// Returns the forward result after a [`ForwardResult::Copy`] that no retry would complete.
    fn copy_failed(&self, error: &crate::Error) -> ForwardResult {
        let reason = error.to_string();
        ForwardResult::Pause { reason }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForwardingFailure {
    /// The time of the failure, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    pub reason: String,
}

/// The annotation of a dead letter that says why its forwarder has rejected it.
pub const FORWARD_ERROR: &str = "webhook.error";

/// How a queue's forwarder fares under the current leaders.
#[derive(Debug, Default)]
pub struct ForwardingHealth {
    pub last_failure: Option<ForwardingFailure>,
    /// Whether the latest attempt in some partition has failed.
    pub is_failing: bool,
    /// The time at which the oldest attempt in flight began, in milliseconds since the Unix epoch.
    pub attempt_began_ms: Option<i64>,
}

pub trait Forwarders: Send + Sync + 'static {
    /// Registers the forwarder for a handler's name. Every broker must register it, because
    /// messages wait while their leader lacks the handler.
    fn register_forwarder(&self, handler: &'static str, forwarder: Arc<dyn Forwarder>);

    fn vault(&self) -> Arc<dyn Vault>;

    /// Returns whether the cluster was restored from copies, and has not been released since.
    fn is_held(&self) -> bool;

    /// Describes the queues with an [outgoing](Forwarder::is_outgoing) forwarding that is not paused.
    fn outgoing_deliveries(&self) -> Vec<String>;

    /// Like [`Queues::publish`](crate::Queues::publish), and also queues a changed copy for each
    /// matching [rule with an action](crate::routing::ACTION_ARGUMENT) of the message's exchange.
    /// A copy that a full subscription refuses becomes a dead letter of that subscription.
    fn publish_with_actions<'a>(
        &'a self,
        client: &'a Client,
        message: Message,
    ) -> BoxFuture<'a, Result<Publication>>;

    /// Returns the reasons for which the queue's forwarder or its dead letters are held up now. The
    /// queue must come from [`Definitions`](crate::Definitions), which has authorized the user.
    fn obstacles<'a>(
        &'a self,
        queue: &'a Queue,
    ) -> BoxFuture<'a, Result<Vec<(ObstacleCode, String)>>>;

    /// The queue must come from [`Definitions`](crate::Definitions), which has authorized the user.
    fn forwarding_health<'a>(&'a self, queue: &'a Queue)
    -> BoxFuture<'a, Result<ForwardingHealth>>;
}

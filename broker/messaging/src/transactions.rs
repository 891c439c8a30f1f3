//! Publishes several messages together or not at all.

use crate::catalog::QueueId;
use crate::definitions::Client;
use crate::{Message, Result, Topic};
use futures_util::future::BoxFuture;
use std::time::Duration;

/// The queues to which a message of a transaction has been routed. The commit authorizes them again.
#[derive(Debug, Clone, Default)]
pub struct Targets {
    pub queues: Vec<QueueId>,
    /// The keys with which the message has passed through the default exchange.
    pub names: Vec<String>,
}

impl Targets {
    pub fn memory_bytes(&self) -> usize {
        let names = self
            .names
            .iter()
            .map(|name| size_of::<String>() + name.len());
        size_of_val(&self.queues[..]) + names.sum::<usize>()
    }
}

/// One message of a transaction.
#[derive(Debug, Clone, Default)]
pub struct TransactionalMessage {
    pub message: Message,
    /// The result of [`Transactions::route`]. If it is `None`, the commit routes the message.
    pub targets: Option<Targets>,
    /// Whether the transaction fails with `NotFound` if the message matches no queue.
    pub needs_route: bool,
}

/// The outcome of a transaction that has been committed.
#[derive(Debug, Default)]
pub struct Committed {
    /// For each message, whether it has gone to at least one queue.
    pub is_routed: Vec<bool>,
    /// How long the client's quota asks the adapter to stop reading.
    pub throttle: Duration,
}

/// Publishes messages atomically.
///
/// After an error, none of the messages is stored, except that after `Unavailable` all of them may
/// be.
pub trait Transactions: Send + Sync + 'static {
    /// Authorizes and routes a message as [`Queues::publish`](crate::Queues::publish) does, but
    /// does not store it.
    fn route<'a>(
        &'a self,
        client: &'a Client,
        message: &'a Message,
        more_keys: &'a [String],
    ) -> BoxFuture<'a, Result<Targets>>;

    /// Publishes the messages together, and resolves when consumers can get the messages. They
    /// follow the publishes that were queued before, and keep their order in each queue. Duplicates
    /// are not detected.
    ///
    /// The caller keeps the bodies charged until then, and should keep no other reference to them.
    fn publish_together<'a>(
        &'a self,
        client: &'a Client,
        messages: Vec<TransactionalMessage>,
    ) -> BoxFuture<'a, Result<Committed>>;

    /// Queues the messages for one partition of a topic, for which the caller has authorized the
    /// client. Returns the throttle time, and a future that resolves when they are committed.
    fn produce_together<'a>(
        &'a self,
        client: &'a Client,
        to: (&'a Topic, usize),
        messages: &'a [Message],
    ) -> BoxFuture<'a, (Duration, BoxFuture<'static, Result<()>>)>;
}

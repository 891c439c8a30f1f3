//! Publishes, consumes and inspects messages.

use crate::catalog::Queue;
use crate::definitions::Client;
use crate::{Discards, Error, Filter, Message, Result};
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidelog_budget::{Account, Charge};
use tokio::sync::mpsc;

/// A publish that has been routed and queued.
pub struct Publication {
    /// Whether the message goes to at least one queue.
    pub is_routed: bool,
    /// How long the client's quota asks the adapter to stop reading.
    pub throttle: Duration,
    /// Resolves when every target has committed the message. Fails with `Overflow` or
    /// `Unavailable`. Dropping it does not cancel the publish.
    pub committed: BoxFuture<'static, Result<()>>,
}

/// The position at which a message is stored, which is also its sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    pub partition: i32,
    pub offset: i64,
}

/// The outcome of [`Queues::append`].
#[derive(Debug)]
pub struct Sent {
    /// The position of each message. A duplicate has the position of its original.
    pub positions: Vec<Result<Position>>,
    /// How long the client's quota asks the adapter to delay the next request.
    pub throttle: Duration,
}

/// Identifies one delivery of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeliveryId {
    pub partition: i32,
    pub offset: i64,
    /// The number of deliveries, including this one.
    pub count: u16,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Delivery {
    pub id: DeliveryId,
    /// The number of earlier deliveries that count towards the delivery limit.
    pub failures: u16,
    /// The append time, in milliseconds since the Unix epoch.
    pub appended_ms: i64,
    /// The start of the first timed lease, or 0.
    pub first_delivered_ms: i64,
    pub message: Message,
    /// The byte credit that the delivery used.
    pub bytes: u64,
    pub memory: DeliveryMemory,
}

/// The charge for the deliveries that arrived together, which ends with the last of them. It is no
/// part of a delivery's identity.
#[derive(Debug, Clone, Default)]
pub struct DeliveryMemory(pub Option<Arc<Charge>>);

impl DeliveryMemory {
    /// Returns the account that pays for the deliveries, and for the work on them.
    pub fn account(&self) -> Account {
        let charge = self.0.as_ref();
        charge.map_or_else(Account::default, |charge| charge.account().clone())
    }
}

impl PartialEq for DeliveryMemory {
    fn eq(&self, _: &DeliveryMemory) -> bool {
        true
    }
}

/// The outcome with which a consumer settles a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Accept,
    /// Dead-letters the message.
    Reject,
    /// Returns the message to its position. The delivery counts towards the delivery limit.
    Fail,
    /// Like `Fail`, but does not count towards the limit.
    Release,
    /// Returns a message that the client never saw, as if it had not been delivered.
    Unsent,
}

/// The number of messages and bytes that a consumer still accepts. A message may overdraw the
/// bytes, if any are left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Credit {
    pub messages: u64,
    pub bytes: u64,
}

#[derive(Debug, Clone, Default)]
pub struct ConsumerOptions {
    /// Identifies the consumer in its events.
    pub token: u64,
    /// The client's name for the consumer.
    pub tag: String,
    pub priority: i32,
    pub is_exclusive: bool,
    /// Whether the consumer only calls [`Consumer::get`], and therefore is not counted among the
    /// queue's consumers.
    pub is_pull: bool,
    pub credit: Credit,
    /// The consumer's selector. The consumer gets only the messages that match, and the others stay
    /// in the queue.
    pub selector: Option<Filter>,
    /// The filter with which the reader of a stream skips the messages that do not match. A queue
    /// ignores it.
    pub stream_filter: Option<Arc<crate::StreamFilter>>,
    /// Whether the consumer owns message groups, as in JMS. Among the consumers with this option,
    /// the messages with one key go to one consumer for as long as it lasts.
    pub owns_groups: bool,
    /// The exchange that the client has subscribed to by way of the queue. The consumer ends when
    /// its user loses Read on that exchange.
    pub exchange: Option<String>,
}

#[derive(Debug)]
pub enum ConsumerEvent {
    Deliveries(Vec<Delivery>),
    /// No deliveries follow. The consumer can still settle those that it holds.
    Ended(EndReason),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EndReason {
    /// The adapter called [`Consumer::cancel`].
    Cancelled,
    QueueDeleted,
    /// A delivery was not settled within the queue's consumer timeout. All of the consumer's
    /// deliveries have been returned.
    TimedOut,
    /// The user's permission was revoked, or the leader is unreachable.
    Failed(Error),
}

/// Receives the events of consumers, each with the consumer's token. Credit bounds its length.
pub type ConsumerEvents = mpsc::UnboundedSender<(u64, ConsumerEvent)>;

/// A consumer of a queue. It survives changes of the leader. Calls take effect in the order in
/// which they are made, also if their futures are dropped. Dropping the consumer closes it.
pub trait Consumer: Send + Sync {
    /// Adds to the consumer's credit. Each delivery uses one message and its bytes.
    fn grant(&self, credit: Credit);

    /// Resolves when the ready messages have been delivered as far as the credit reaches, and
    /// revokes the rest of the credit, including any that is granted meanwhile. The reader of a
    /// stream refuses the call.
    fn drain(&self) -> BoxFuture<'static, Result<()>> {
        Box::pin(async { Err(Error::Invalid("a stream cannot be drained".to_owned())) })
    }

    /// Takes one message without waiting or using credit, and counts the ready messages that
    /// remain.
    fn get(&self) -> BoxFuture<'static, Result<Option<(Delivery, u64)>>>;

    /// Settles deliveries, and resolves when the outcomes are committed. A delivery that is no
    /// longer held is ignored.
    fn settle(&self, outcomes: Vec<(DeliveryId, Outcome)>) -> BoxFuture<'static, Result<()>>;

    /// Stops deliveries. [`EndReason::Cancelled`] follows the last one, and any auto-deletion.
    fn cancel(&self);

    /// Fails the deliveries that are still held, and resolves when that is committed.
    fn close(&self) -> BoxFuture<'static, ()>;

    /// Like [`Consumer::close`], but only these deliveries have reached the client. The others do
    /// not count as delivered.
    fn close_after(&self, _sent: BTreeSet<DeliveryId>) -> BoxFuture<'static, ()> {
        self.close()
    }
}

/// The state of a queue. It includes every confirmed publish and settlement.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueCounts {
    pub ready: u64,
    /// The size of the ready bodies. It is complete only for a queue with a limit in bytes.
    pub ready_bytes: u64,
    pub leased: u64,
    /// The number of messages that are not due yet, or that wait for a retry.
    pub delayed: u64,
    /// The number of dead letters that have not reached all their targets.
    pub waiting_dead_letters: u64,
    pub consumers: u64,
    /// This field and the following ones are totals since the queue was created.
    pub published: u64,
    pub acknowledged: u64,
    pub redelivered: u64,
    pub dead_lettered: u64,
    pub discarded: Discards,
}

/// The position at which the reading of a stream starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamStart {
    First,
    /// The start of the last batch.
    Last,
    Next,
    Offset(i64),
    /// A time, in milliseconds since the Unix epoch.
    Time(i64),
}

/// The position to which a seek moves a queue. Messages that were deleted from the log stay
/// finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SeekTarget {
    Oldest,
    End,
    /// The first message that was appended at or after this time, in milliseconds since the Unix
    /// epoch.
    Time(i64),
    /// Like `Time`, but not before the point at which the subscription began.
    TimeInSubscription(i64),
    /// Like `Time`, but the messages that are finished stay so.
    TimeAmongUnfinished(i64),
    /// The unfinished messages of another queue on the same topic. A snapshot is a subscription
    /// that has been moved in this way, and that has no consumers.
    Queue {
        namespace: String,
        name: String,
    },
}

pub trait Queues: Send + Sync + 'static {
    /// Routes the message by its `exchange` and `routing_key`, and by `more_keys`, and queues a
    /// copy for each target. Publishes that are awaited one after the other keep their order in
    /// every queue. The future waits only while the broker has too many bytes in flight, or while
    /// its metadata is stale.
    fn publish<'a>(
        &'a self,
        client: &'a Client,
        message: Message,
        more_keys: &'a [String],
    ) -> BoxFuture<'a, Result<Publication>>;

    /// Appends the messages to one partition of a queue or stream, all or none, and waits for the
    /// commit. Only a length limit and duplicate detection admit or refuse them one by one. Without
    /// `partition`, the first message's key chooses it. Together they may have
    /// [`MESSAGE_BYTES_MAX`](crate::MESSAGE_BYTES_MAX), and 1 MiB for their properties.
    fn append<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        partition: Option<i32>,
        messages: Vec<Message>,
    ) -> BoxFuture<'a, Result<Sent>>;

    /// Starts a consumer. Events may arrive before the future resolves.
    fn consume<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        options: ConsumerOptions,
        events: ConsumerEvents,
    ) -> BoxFuture<'a, Result<Box<dyn Consumer>>>;

    /// Starts a consumer that reads a stream by offset. Settling has no effect, and `get` fails.
    fn read<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        start: StreamStart,
        options: ConsumerOptions,
        events: ConsumerEvents,
    ) -> BoxFuture<'a, Result<Box<dyn Consumer>>>;

    /// Returns the counts of a queue. The queue must come from [`Definitions`](crate::Definitions),
    /// which has authorized the user. With `is_use`, the call postpones the queue's idle expiry.
    fn count<'a>(
        &'a self,
        queue: &'a Arc<Queue>,
        is_use: bool,
    ) -> BoxFuture<'a, Result<QueueCounts>>;

    /// Removes the messages that are not leased, and returns their number. The dead letters that wait
    /// for their target stay.
    fn purge<'a>(&'a self, client: &'a Client, queue: &'a str) -> BoxFuture<'a, Result<u64>>;

    /// Like [`Queues::purge`], but also removes the dead letters that a target has not accepted.
    fn purge_with_dead_letters<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
    ) -> BoxFuture<'a, Result<u64>>;

    /// Finishes the messages before the target, and delivers all others as new ones. All leases
    /// end, and consumers stay attached.
    fn seek<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        target: &'a SeekTarget,
    ) -> BoxFuture<'a, Result<()>>;
}

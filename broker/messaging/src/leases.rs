//! Timed leases, which belong to no connection: any broker accepts the token of one.

use crate::catalog::QueueId;
use crate::{
    Client, Credit, Delivery, DeliveryId, Error, Outcome, Position, Result, SessionLock, Table,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The maximum length of [`ReceiveOptions::attempt_id`].
pub const ATTEMPT_ID_BYTES_MAX: usize = 128;
/// The most leases that one call of [`Leases::change_leases`] may name.
pub const LEASE_CHANGES_MAX: usize = 10_000;

/// The maximum size of a message's encoded annotations.
pub const ANNOTATION_BYTES_MAX: usize = 16 << 10;

/// Names a lease. It is no secret: the user's permissions decide who may change the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseToken {
    pub queue: QueueId,
    /// The number of seeks before the delivery.
    pub generation: u64,
    pub delivery: DeliveryId,
}

impl fmt::Display for LeaseToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (queue, generation, id) = (self.queue.0, self.generation, self.delivery);
        let (partition, offset, count) = (id.partition, id.offset, id.count);
        write!(
            f,
            "{queue:x}-{generation:x}-{partition:x}-{offset:x}-{count:x}"
        )
    }
}

impl FromStr for LeaseToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<LeaseToken> {
        let mut parts = text.split('-');
        let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
        let mut parse = || {
            Some(LeaseToken {
                queue: QueueId(next()?),
                generation: next()?,
                delivery: DeliveryId {
                    partition: next()?.try_into().ok()?,
                    offset: next()?.try_into().ok()?,
                    count: next()?.try_into().ok().filter(|count| *count > 0)?,
                },
            })
        };
        let token = parse().filter(|token| token.to_string() == text);
        token.ok_or_else(|| Error::Invalid("the token of the lease is malformed".to_owned()))
    }
}

#[derive(Debug, Clone)]
pub struct ReceiveOptions {
    pub messages: u32,
    /// The most bytes to receive. The last message may exceed the limit.
    pub bytes: u64,
    /// The duration of the leases. A delivery whose lease expires has failed.
    pub lease: Duration,
    /// How long to wait if no message is ready.
    pub wait: Duration,
    /// Identifies the attempt. A receive that repeats the id gets the messages that the earlier one
    /// still holds, with the same tokens and a renewed lease.
    pub attempt_id: Option<String>,
    pub window: Option<Window>,
}

/// Limits what a series of receives holds at a time. A lease counts until it ends in any way.
#[derive(Debug, Clone, Copy)]
pub struct Window {
    /// A random number, which is the same in all receives of the series.
    pub id: u64,
    /// The limit of the window. Each partition gets an equal part, and at least one message. The
    /// bytes are those of the bodies.
    pub limit: Credit,
}

#[derive(Debug, Clone, Default)]
pub struct Received {
    pub messages: Vec<(LeaseToken, Delivery)>,
    /// How long the client's quota asks the adapter to delay the next receive.
    pub throttle: Duration,
}

#[derive(Debug, Clone, PartialEq)]
pub enum LeaseChange {
    Settle(Outcome),
    /// Like [`Outcome::Fail`], but the message waits for this time instead of the queue's retry
    /// delay.
    RetryAfter(Duration),
    /// The lease ends this long from now.
    Extend(Duration),
    /// Sets the message aside, so that only [`Leases::receive_deferred`] delivers it.
    Defer,
    /// Adds or replaces properties in the message's later deliveries and in its dead letter. The
    /// lease continues, and a later change of the same call can settle it.
    Annotate(Table),
}

/// Selects the unfinished messages that [`Leases::peek`] returns.
#[derive(Debug, Clone)]
pub struct PeekOptions {
    /// The position at which the peek starts. The messages follow in the order of partitions and
    /// offsets.
    pub from: Position,
    pub messages: u32,
    pub key: Option<Bytes>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageState {
    Ready,
    Delayed,
    Leased,
    Deferred,
}

/// Says whether a token is still valid after its lease has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strictness {
    Strict,
    /// The token still accepts the message, unless the queue has had a seek since.
    Lenient,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseError {
    /// The lease has ended, or belongs to another queue.
    Stale,
    Failed(Error),
}

pub trait Leases: Send + Sync + 'static {
    /// Leases messages of one partition, and waits on all partitions if none is ready. Dropping the
    /// future returns its messages uncounted, unless it has an attempt id.
    fn receive<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        options: ReceiveOptions,
    ) -> BoxFuture<'a, Result<Received>>;

    /// Leases those of the named messages that are deferred. They are deferred again when a lease
    /// ends without finishing them. The messages of a locked session need its lock.
    fn receive_deferred<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        positions: &'a [Position],
        lease: (Duration, Option<&'a SessionLock>),
    ) -> BoxFuture<'a, Result<Received>>;

    /// Reads messages without leasing them. It returns up to 1,000 messages and about 4 MiB, and an
    /// empty result only at the end of the queue.
    fn peek<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        options: PeekOptions,
    ) -> BoxFuture<'a, Result<Vec<(Delivery, MessageState)>>>;

    /// Removes those of the named messages that are not due yet. The client needs the permission to
    /// publish.
    fn cancel_delayed<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        positions: &'a [Position],
    ) -> BoxFuture<'a, Result<()>>;

    /// Changes leases, and resolves with one result for each change, once they are committed.
    /// Accepting a finished message succeeds, unless the token is strict and another delivery has
    /// recently accepted it.
    fn change_leases<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        changes: Vec<(LeaseToken, LeaseChange)>,
        strictness: Strictness,
    ) -> BoxFuture<'a, Result<Vec<std::result::Result<(), LeaseError>>>>;
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_token_survives_its_text(queue: u64, generation: u64, partition in 0..i32::MAX, offset in 0..i64::MAX, count in 1..=u16::MAX) {
            let token = LeaseToken { queue: QueueId(queue), generation, delivery: DeliveryId { partition, offset, count } };
            prop_assert_eq!(token.to_string().parse(), Ok(token));
        }
    }

    #[test]
    fn malformed_tokens_are_rejected() {
        for text in [
            "",
            "1-0-0-0",
            "1-0-0-0-0",
            "1-0-0-0-1-1",
            "+1-0-0-0-1",
            "1-0-ffffffff-0-1",
        ] {
            assert!(text.parse::<LeaseToken>().is_err(), "{text}");
        }
    }
}

//! A compacted topic with one partition, in which a front end keeps its state.
//!
//! Every broker reads the topic, and any broker may append to it, provided that the log still ends
//! where that broker stopped reading. Each write is therefore decided on the complete state, without
//! an elected writer. The topic remains an ordinary one for Kafka clients.

use bytes::Bytes;
use futures_util::future::BoxFuture;

/// A position in a state topic. The default is the start of whichever topic has the name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// Distinguishes a topic from a deleted one of the same name, and from itself before a forced
    /// recovery. 0 while there is no topic.
    pub topic_id: u128,
    pub offset: i64,
}

/// A record of a state topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateRecord {
    pub key: Bytes,
    /// `None` is a tombstone.
    pub value: Option<Bytes>,
}

/// The result of one read.
#[derive(Debug, Clone, Default)]
pub struct StateRead {
    pub records: Vec<StateRecord>,
    /// Where to continue. If its topic differs from the requested one, the read began at the start.
    pub next: LogPosition,
    /// Whether the reader now has every record that was acknowledged before the read began.
    pub is_complete: bool,
    /// Whether records after the requested position have been removed, which may have been
    /// tombstones.
    pub has_gaps: bool,
    /// How many forced recoveries may have lost acknowledged records of the topic.
    pub loss_count: usize,
}

/// Why a state topic cannot be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// The log does not end at the given position. Nothing was written, and this broker has the
    /// next turn: it reads on, and then appends or calls [`StateTopic::yield_turn`].
    #[error("another broker has written first")]
    Conflict,
    /// A retry may succeed. An append may have taken effect.
    #[error("{0}")]
    Unavailable(String),
    /// The records exceed the topic's `max.message.bytes`.
    #[error("{0}")]
    TooLarge(String),
    /// An operator must change the topic or the cluster.
    #[error("{0}")]
    Unusable(String),
}

/// A state topic, as one broker reaches it. Calls make one attempt, of limited duration.
pub trait StateTopic: Send + Sync + 'static {
    /// Reads about 1 MiB from the partition's leader, and never splits an append. A topic that does
    /// not exist is empty.
    fn read(&self, from: LogPosition) -> BoxFuture<'_, Result<StateRead, StateError>>;

    /// Appends `records` atomically if the log ends at `end`, and returns the new end once a majority
    /// has them on disk. A topic that does not exist is created first, which is a conflict. A broker
    /// has at most one append in flight.
    fn append<'a>(
        &'a self,
        end: LogPosition,
        records: &'a [StateRecord],
    ) -> BoxFuture<'a, Result<LogPosition, StateError>>;

    /// Lets other brokers write, after a [`StateError::Conflict`] that no append will follow.
    fn yield_turn(&self) -> BoxFuture<'_, ()>;
}

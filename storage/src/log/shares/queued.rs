//! The state of a record in a queue of the catalog, which stores more than a share group does.

use bytes::Bytes;
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedState {
    pub deliveries: u16,
    /// The number of deliveries that count towards the delivery limit.
    pub failures: u16,
    pub phase: QueuedPhase,
    /// The start of the first timed lease in milliseconds since the Unix epoch, or 0.
    pub first_delivered_ms: i64,
    /// Whether the message is delivered only to a receive that names its offset.
    pub is_deferred: bool,
    /// Properties that consumers have added. The broker defines their encoding.
    pub annotations: Option<Arc<Bytes>>,
    /// The ids of the queues that a forwarded message has yet to reach. It is `None` if the message
    /// has not been routed.
    pub pending_targets: Option<Arc<Vec<u64>>>,
}

/// The phase of a queue's unfinished message. Times are in milliseconds since the Unix epoch, and 0
/// means none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueuedPhase {
    Returned {
        not_before_ms: i64,
    },
    Leased {
        holder: Arc<str>,
        deadline_ms: i64,
    },
    /// The dead letter is still to be written.
    Dead(DeadReason),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadReason {
    Rejected = 1,
    Exhausted = 2,
    Expired = 3,
    /// The queue exceeded its length limit.
    Overflow = 4,
}

impl DeadReason {
    pub const ALL: [DeadReason; 4] = [
        DeadReason::Rejected,
        DeadReason::Exhausted,
        DeadReason::Expired,
        DeadReason::Overflow,
    ];
}

/// The state that a queue in the catalog replicates besides the states of its messages. State
/// stored before `metadata.version` 8 lacks the fields from `active_consumer` on. Times are in
/// milliseconds since the Unix epoch, and 0 means none.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct QueueInfo {
    /// The id of the subscription whose progress this is, or 0. A queue on an older topic stores
    /// its id too, unless the progress was stored before `metadata.version` 9.
    #[prost(uint64, tag = "1")]
    pub subscription: u64,
    /// The number of seeks.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    /// Whether the queue has had a consumer. It is set only for a queue that is deleted when its
    /// last consumer leaves.
    #[prost(bool, tag = "3")]
    pub has_had_consumer: bool,
    #[prost(message, optional, tag = "4")]
    pub exclusive_consumer: Option<ConsumerRecord>,
    /// The only consumer that gets messages, if the queue has a single active one.
    #[prost(message, optional, tag = "5")]
    pub active_consumer: Option<ConsumerRecord>,
    /// Whether the [`NamedRecord`]s list all subscribed consumers.
    #[prost(bool, tag = "6")]
    pub lists_consumers: bool,
    /// A time after which the queue is known not to have been used.
    #[prost(int64, tag = "7")]
    pub unused_after_ms: i64,
    /// The offset at which a subscription began.
    #[prost(int64, tag = "8")]
    pub first_offset: i64,
    /// The time of the last seek if that was to a snapshot, and the end of the log at that time.
    #[prost(int64, tag = "9")]
    pub restored_ms: i64,
    #[prost(int64, tag = "10")]
    pub restored_below: i64,
    /// How long the queue's leaders have seen it unused. State stored before `metadata.version` 9
    /// has `unused_after_ms` instead.
    #[prost(int64, tag = "11")]
    pub idle_ms: i64,
    /// A recent reading of the clock by which the deadlines were set. It is 0 if stored before
    /// `metadata.version` 9.
    #[prost(int64, tag = "12")]
    pub clock_ms: i64,
    /// Changes with each step that finishes a message because the broker has moved it elsewhere. It is 0
    /// if that has never happened, and unknown if stored before `metadata.version` 10.
    #[prost(int64, optional, tag = "13")]
    pub last_move: Option<i64>,
}

/// Identifies a consumer in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ConsumerRecord {
    #[prost(int32, tag = "1")]
    pub broker: i32,
    #[prost(uint64, tag = "2")]
    pub broker_session: u64,
    #[prost(uint64, tag = "3")]
    pub number: u64,
}

/// The lock on one key of an ordered queue, and the state that its holders keep.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SessionRecord {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The id of the lock, or 0 if the session is not locked.
    #[prost(uint64, tag = "2")]
    pub lock: u64,
    /// The end of the lock in milliseconds since the Unix epoch.
    #[prost(int64, tag = "3")]
    pub deadline_ms: i64,
    #[prost(bytes = "bytes", tag = "4")]
    pub state: Bytes,
}

impl SessionRecord {
    /// Returns whether there is nothing to store.
    pub fn is_vacant(&self) -> bool {
        self.lock == 0 && self.state.is_empty()
    }
}

/// A further part of a queue's state, such as a pending entry. The broker defines the encodings of
/// the key and the value.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NamedRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    /// The new value. `None` removes the key.
    #[prost(bytes = "vec", optional, tag = "2")]
    pub value: Option<Vec<u8>>,
}

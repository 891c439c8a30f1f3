//! The calls between the broker that holds a client's connection and the leader of a queue.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tidelog_messaging::{Cursor, NamedCall, NamedReply};

/// A request to the leader of one partition of a queue. Requests of one broker take effect in
/// order.
#[derive(Clone, PartialEq, prost::Message)]
pub struct QueueRequest {
    #[prost(uint64, tag = "1")]
    pub queue: u64,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    #[prost(
        oneof = "QueueCall",
        tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 20"
    )]
    pub call: Option<QueueCall>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum QueueCall {
    /// Appends an uncompressed batch. If it has no producer id, the leader admits or refuses each
    /// record. If it is transactional, the coordinator must know the partition.
    #[prost(bytes = "bytes", tag = "3")]
    Append(Bytes),
    #[prost(message, tag = "4")]
    Consumer(ConsumerCall),
    /// Counts the messages. The flag says whether the request postpones the queue's idle expiry.
    #[prost(bool, tag = "5")]
    Count(bool),
    #[prost(message, tag = "6")]
    Purge(PurgeCall),
    #[prost(message, tag = "7")]
    Read(StreamRead),
    #[prost(message, tag = "8")]
    Receive(ReceiveCall),
    #[prost(message, tag = "9")]
    AbandonReceive(AbandonReceive),
    #[prost(message, tag = "10")]
    ChangeLeases(LeaseCall),
    #[prost(message, tag = "11")]
    Seek(SeekCall),
    #[prost(message, tag = "12")]
    Session(SessionCall),
    #[prost(message, tag = "13")]
    Peek(PeekCall),
    #[prost(message, tag = "14")]
    CancelDelayed(OffsetList),
    /// Deletes a queue with one partition if it meets the conditions, and returns its counts.
    #[prost(message, tag = "15")]
    Delete(DeleteCall),
    /// Waits for a while until the dead letters have reached the targets that accept them. The
    /// reply counts those in transit as waiting, the refused ones as delayed, and those without a route
    /// as ready.
    #[prost(message, tag = "16")]
    Flush(()),
    /// A client has declared the existing queue.
    #[prost(message, tag = "17")]
    Redeclare(()),
    #[prost(message, tag = "20")]
    Named(Box<NamedRequest>),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct NamedRequest {
    #[prost(oneof = "NamedCall", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9")]
    pub call: Option<NamedCall>,
    /// The cursor to start from, which applies if this is the partition's first request.
    #[prost(message, required, tag = "12")]
    pub first_cursor: Cursor,
    #[prost(bool, tag = "13")]
    pub has_append_time: bool,
    /// A random number, which stays the same when the request is repeated.
    #[prost(fixed64, tag = "14")]
    pub attempt: u64,
    #[prost(bool, tag = "15")]
    pub is_repeated: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct PurgeCall {
    /// Whether the dead letters that wait for their target are discarded too.
    #[prost(bool, tag = "1")]
    pub includes_dead_letters: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct DeleteCall {
    #[prost(bool, tag = "1")]
    pub if_unused: bool,
    #[prost(bool, tag = "2")]
    pub if_empty: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct OffsetList {
    #[prost(int64, repeated, tag = "1")]
    pub offsets: Vec<i64>,
}

/// Reads messages without leasing them. The reply's `next_offset` continues the peek, and is -1 at
/// the end of the partition.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PeekCall {
    #[prost(int64, tag = "1")]
    pub from: i64,
    #[prost(uint32, tag = "2")]
    pub messages: u32,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub key: Option<Bytes>,
    /// Like [`StreamRead::bytes_max`].
    #[prost(uint64, optional, tag = "4")]
    pub bytes_max: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SessionCall {
    #[prost(enumeration = "SessionAction", tag = "1")]
    pub action: i32,
    /// The id of the lock. The caller chooses it, so that a repeated call finds the lock of the
    /// first.
    #[prost(uint64, tag = "2")]
    pub lock: u64,
    /// The key to lock, or the new state.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub value: Option<Bytes>,
    #[prost(uint64, tag = "4")]
    pub lock_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum SessionAction {
    Read = 0,
    Lock = 1,
    Renew = 2,
    SetState = 3,
    Unlock = 4,
    List = 5,
}

/// The encoding of [`tidelog_messaging::MessageState`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum PeekedState {
    Leased = 0,
    Ready = 1,
    Delayed = 2,
    Deferred = 3,
}

/// The status that the forwarder of a partition reports.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ForwarderStatus {
    /// The time of the last failure in milliseconds since the Unix epoch, or 0.
    #[prost(int64, tag = "1")]
    pub failed_ms: i64,
    #[prost(string, tag = "2")]
    pub failure: String,
    /// A time such that no message which was appended up to it is left to forward.
    #[prost(int64, optional, tag = "3")]
    pub finished_ms: Option<i64>,
    /// Whether no message has been forwarded since the last failure.
    #[prost(bool, tag = "4")]
    pub is_failing: bool,
    /// The reasons for which messages wait in the outbox.
    #[prost(string, repeated, tag = "5")]
    pub obstacles: Vec<String>,
    /// The time at which the oldest attempt in flight began, or 0.
    #[prost(int64, tag = "10")]
    pub attempt_began_ms: i64,
    /// The time of the last attempt that succeeded, or 0.
    #[prost(int64, tag = "11")]
    pub succeeded_ms: i64,
}

/// Takes timed leases, or returns those that the holder has already.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReceiveCall {
    #[prost(string, tag = "1")]
    pub holder: String,
    #[prost(uint32, tag = "2")]
    pub messages: u32,
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    #[prost(uint64, tag = "4")]
    pub lease_ms: u64,
    /// Whether the leader waits for a while if no message is ready.
    #[prost(bool, tag = "5")]
    pub waits: bool,
    /// The lock of the session to receive from, or 0.
    #[prost(uint64, tag = "6")]
    pub session: u64,
    /// The deferred messages to lease instead of ready ones.
    #[prost(int64, repeated, tag = "7")]
    pub deferred: Vec<i64>,
}

/// Ends the wait of a [`ReceiveCall`] whose reply will not be read.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AbandonReceive {
    #[prost(string, tag = "1")]
    pub holder: String,
    #[prost(bool, tag = "2")]
    pub returns_messages: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct LeaseCall {
    #[prost(bool, tag = "1")]
    pub is_lenient: bool,
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<LeaseChangeRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct LeaseChangeRecord {
    #[prost(uint64, tag = "1")]
    pub generation: u64,
    #[prost(int64, tag = "2")]
    pub offset: i64,
    #[prost(uint32, tag = "3")]
    pub deliveries: u32,
    #[prost(enumeration = "Disposition", tag = "4")]
    pub disposition: i32,
    /// A delay that replaces the queue's retry delay.
    #[prost(uint64, optional, tag = "5")]
    pub delay_ms: Option<u64>,
    /// If this is set, the lease is extended by this time instead of being settled.
    #[prost(uint64, optional, tag = "6")]
    pub extend_ms: Option<u64>,
    /// If this is set, this encoded table is added to the annotations, and the lease is not
    /// settled.
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub annotations: Option<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SeekCall {
    #[prost(int64, tag = "1")]
    pub offset: i64,
    /// The share group whose state is copied, instead of a seek to the offset.
    #[prost(string, optional, tag = "2")]
    pub group: Option<String>,
    /// Whether the seek goes back no further than the offset at which the subscription began.
    #[prost(bool, tag = "3")]
    pub stays_in_subscription: bool,
    /// Whether the finished messages from the offset on stay finished.
    #[prost(bool, tag = "4")]
    pub keeps_finished: bool,
}

/// A consumer's call to a leader, which applies the parts in the order of the fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConsumerCall {
    #[prost(string, tag = "1")]
    pub holder: String,
    /// The number of the consumer's session, which increases with each attachment.
    #[prost(uint64, tag = "2")]
    pub session: u64,
    #[prost(message, repeated, tag = "3")]
    pub settlements: Vec<Settlement>,
    /// Starts the session, without credit.
    #[prost(message, optional, tag = "4")]
    pub attach: Option<Attachment>,
    #[prost(uint64, tag = "5")]
    pub message_credit: u64,
    #[prost(int64, tag = "6")]
    pub byte_credit: i64,
    #[prost(enumeration = "ConsumerAction", tag = "7")]
    pub action: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ConsumerAction {
    None = 0,
    Get = 1,
    Cancel = 2,
    Close = 3,
    /// Delivers what is ready, and revokes the remaining credit.
    Drain = 4,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Attachment {
    #[prost(int32, tag = "1")]
    pub priority: i32,
    #[prost(bool, tag = "2")]
    pub is_exclusive: bool,
    /// Whether the consumer takes credit and is counted among the queue's consumers.
    #[prost(bool, tag = "3")]
    pub is_subscribed: bool,
    /// The time at which the consumer started, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "4")]
    pub since_ms: i64,
    /// The sorted offsets that the client holds. The holder's other leases never reached it.
    #[prost(int64, repeated, tag = "5")]
    pub held: Vec<i64>,
    #[prost(string, optional, tag = "6")]
    pub selector: Option<String>,
    /// See [`tidelog_messaging::ConsumerOptions::owns_groups`].
    #[prost(bool, tag = "7")]
    pub owns_groups: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Settlement {
    #[prost(int64, tag = "1")]
    pub offset: i64,
    #[prost(uint32, tag = "2")]
    pub deliveries: u32,
    #[prost(enumeration = "Disposition", tag = "3")]
    pub disposition: i32,
}

/// The encoding of [`tidelog_messaging::Outcome`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Disposition {
    Release = 0,
    Accept = 1,
    Reject = 2,
    Fail = 3,
    Unsent = 4,
    Defer = 5,
}

/// Reads a stream, and waits for a while if it has no records. The first field that is set applies;
/// without any, the reply has only the log end offset.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct StreamRead {
    #[prost(int64, optional, tag = "1")]
    pub offset: Option<i64>,
    /// Finds the first offset at or after this time.
    #[prost(int64, optional, tag = "2")]
    pub time_ms: Option<i64>,
    /// Finds the first offset of the last batch.
    #[prost(bool, tag = "3")]
    pub is_last: bool,
    /// The reader's credit for a read from `offset`, where 0 is unlimited. The reply may exceed it
    /// a little.
    #[prost(uint64, tag = "4")]
    pub messages: u64,
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    /// If the records take more than this, the reply has only [`QueueReply::withheld_bytes`]. Older
    /// releases ignore this limit.
    #[prost(uint64, optional, tag = "6")]
    pub bytes_max: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum QueueStatus {
    /// The request may have taken effect.
    Unknown = 0,
    Ok = 1,
    /// The request had no effect, and may succeed later or at another broker.
    Retry = 2,
    ExclusiveUse = 3,
    /// The batch will never be accepted.
    Invalid = 4,
    /// The batch does not follow its producer's last one.
    OutOfSequence = 5,
    /// The broker that got a push does not have the consumer, or the leader has returned its
    /// leases.
    Gone = 6,
    /// The leader's disk is full. This is like `Retry`, but the publisher waits for as long as it
    /// takes.
    DiskFull = 7,
    /// The session's lock has ended.
    LockLost = 8,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct QueueReply {
    #[prost(enumeration = "QueueStatus", tag = "1")]
    pub status: i32,
    #[prost(string, tag = "2")]
    pub reason: String,
    /// The indexes of the tokens that are stale.
    #[prost(uint32, repeated, tag = "3")]
    pub refused: Vec<u32>,
    #[prost(message, repeated, tag = "4")]
    pub records: Vec<DeliveredRecord>,
    /// The queue's counts. For a purge, `ready` is the number of messages that were removed.
    #[prost(message, optional, tag = "5")]
    pub counts: Option<CountsRecord>,
    /// The number of pushes in the consumer's session, after a cancellation or a drain.
    #[prost(uint64, tag = "6")]
    pub pushes: u64,
    /// The offset at which the next read of a stream starts. For an append, it is the batch's base
    /// offset.
    #[prost(int64, tag = "7")]
    pub next_offset: i64,
    /// The queue's number of seeks, for the tokens of timed leases.
    #[prost(uint64, tag = "8")]
    pub generation: u64,
    /// The offset of each record of a batch that has passed through admission, or -1 if the record
    /// was refused.
    #[prost(sint64, repeated, tag = "9")]
    pub offsets: Vec<i64>,
    /// The keys of sessions, or the state of one.
    #[prost(bytes = "bytes", repeated, tag = "10")]
    pub values: Vec<Bytes>,
    /// The indexes of the annotations that exceed a limit.
    #[prost(uint32, repeated, tag = "11")]
    pub oversized: Vec<u32>,
    /// The status of the partition's forwarder, which accompanies `counts`.
    #[prost(message, optional, boxed, tag = "12")]
    pub forwarder: Option<Box<ForwarderStatus>>,
    #[prost(message, optional, boxed, tag = "20")]
    pub named: Option<Box<NamedReply>>,
    /// The append time of a batch in a topic with `LogAppendTime`.
    #[prost(int64, tag = "21")]
    pub append_time_ms: i64,
    /// The memory that the reader needs for the records which exceed its call's `bytes_max`.
    #[prost(uint64, tag = "22")]
    pub withheld_bytes: u64,
}

impl QueueReply {
    pub fn ok() -> QueueReply {
        QueueReply::of(QueueStatus::Ok, "")
    }

    pub fn with_counts(counts: CountsRecord) -> QueueReply {
        QueueReply {
            counts: Some(counts),
            ..QueueReply::ok()
        }
    }

    pub fn still_reading() -> QueueReply {
        QueueReply::of(QueueStatus::Retry, "the leader is still reading the queue")
    }

    pub fn lock_lost() -> QueueReply {
        QueueReply::of(QueueStatus::LockLost, "the lock of the session has ended")
    }

    /// Wraps the reply in a future that has already resolved.
    pub fn ready(self) -> BoxFuture<'static, QueueReply> {
        Box::pin(std::future::ready(self))
    }

    pub fn of(status: QueueStatus, reason: impl ToString) -> QueueReply {
        QueueReply {
            status: status.into(),
            reason: reason.to_string(),
            ..QueueReply::default()
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct DeliveredRecord {
    #[prost(int64, tag = "1")]
    pub offset: i64,
    #[prost(int64, tag = "2")]
    pub timestamp_ms: i64,
    /// The number of deliveries, including this one.
    #[prost(uint32, tag = "3")]
    pub deliveries: u32,
    #[prost(uint32, tag = "4")]
    pub failures: u32,
    /// The key, value and headers, as they are stored.
    #[prost(bytes = "bytes", tag = "5")]
    pub fields: Bytes,
    #[prost(int64, tag = "6")]
    pub first_delivered_ms: i64,
    #[prost(enumeration = "PeekedState", tag = "7")]
    pub state: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct CountsRecord {
    #[prost(uint64, tag = "1")]
    pub ready: u64,
    #[prost(uint64, tag = "2")]
    pub leased: u64,
    #[prost(uint64, tag = "3")]
    pub delayed: u64,
    #[prost(uint64, tag = "4")]
    pub consumers: u64,
    #[prost(uint64, tag = "5")]
    pub published: u64,
    #[prost(uint64, tag = "6")]
    pub acknowledged: u64,
    #[prost(uint64, tag = "7")]
    pub redelivered: u64,
    #[prost(uint64, tag = "8")]
    pub waiting_dead_letters: u64,
    #[prost(uint64, tag = "9")]
    pub dead_lettered: u64,
    /// The numbers of discarded messages, in the order of
    /// [`tidelog_messaging::DiscardReason::ALL`].
    #[prost(uint64, repeated, tag = "10")]
    pub discarded: Vec<u64>,
    /// Complete only for a queue with a limit in bytes.
    #[prost(uint64, tag = "11")]
    pub ready_bytes: u64,
}

/// The messages that the leader of a queue sends to the broker of a consumer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Push {
    #[prost(string, tag = "1")]
    pub holder: String,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    #[prost(uint64, tag = "3")]
    pub session: u64,
    /// The number of the push in its session, counted from 1. The number 0 means that the session
    /// has ended.
    #[prost(uint64, tag = "4")]
    pub sequence: u64,
    #[prost(message, repeated, tag = "5")]
    pub records: Vec<DeliveredRecord>,
    /// Whether the session has ended because a delivery was not settled in time.
    #[prost(bool, tag = "6")]
    pub is_timed_out: bool,
}

/// A call to a transaction coordinator, for a transaction of the sending broker itself.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TransactionCall {
    #[prost(string, tag = "1")]
    pub id: String,
    /// If this is set, the call asks for a new epoch with this timeout. Otherwise it commits the
    /// producer's transaction.
    #[prost(int32, optional, tag = "2")]
    pub timeout_ms: Option<i32>,
    #[prost(int64, tag = "3")]
    pub producer_id: i64,
    #[prost(int32, tag = "4")]
    pub producer_epoch: i32,
}

/// Kafka's error code, or the producer of the next transaction.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct TransactionReply {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(int64, tag = "2")]
    pub producer_id: i64,
    #[prost(int32, tag = "3")]
    pub producer_epoch: i32,
}

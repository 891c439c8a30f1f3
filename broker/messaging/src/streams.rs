//! Partitions that clients read by entry id and trim themselves, as Redis Streams does.
//!
//! [`Streams::open_stream`] authorizes the user, and the other operations take its result.

use crate::catalog::Queue;
use crate::{Client, LogRecord, NamedCall, NamedReply, Result, Topic};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Names a record, or a position between records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct EntryId {
    /// The append time, or 0 in a topic that keeps the timestamps of its producers.
    #[prost(uint64, tag = "1")]
    pub time_ms: u64,
    /// The offset plus one.
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

impl EntryId {
    pub const MIN: EntryId = EntryId {
        time_ms: 0,
        number: 0,
    };
    pub const MAX: EntryId = EntryId {
        time_ms: u64::MAX,
        number: u64::MAX,
    };

    pub fn of(offset: i64, timestamp_ms: i64, has_append_time: bool) -> EntryId {
        EntryId {
            time_ms: if has_append_time {
                timestamp_ms.max(0) as u64
            } else {
                0
            },
            number: (offset + 1) as u64,
        }
    }

    pub fn offset(self) -> i64 {
        i64::try_from(self.number).unwrap_or(i64::MAX) - 1
    }

    /// Returns the id that is `by` positions later, if there is one.
    pub fn step(self, by: i8) -> Option<EntryId> {
        let whole = u128::from(self.time_ms) << 64 | u128::from(self.number);
        let whole = whole.checked_add_signed(by.into())?;
        Some(EntryId {
            time_ms: (whole >> 64) as u64,
            number: whole as u64,
        })
    }
}

#[derive(Debug, Clone)]
pub struct Stream {
    pub topic: Topic,
    pub partition: usize,
    pub has_append_time: bool,
    /// The stream's entry in the catalog. It is `None` for a topic that the catalog does not know
    /// by this name.
    pub entry: Option<Arc<Queue>>,
}

impl Stream {
    pub fn log(&self) -> (&Topic, usize) {
        (&self.topic, self.partition)
    }

    pub fn id_of(&self, record: &LogRecord) -> EntryId {
        EntryId::of(record.offset, record.timestamp_ms, self.has_append_time)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamAccess {
    Describe,
    Read,
    Write,
    /// The access that trimming and deleting need.
    Delete,
}

/// What a client may want to do with an entry of the catalog, apart from [`StreamAccess`].
#[derive(Clone, Copy)]
pub enum EntryAccess<'a> {
    Create,
    Delete,
    /// Consuming from a subscription on this stream.
    Consume(&'a Stream),
}

/// Records that have been queued.
pub struct AppendedEntries {
    /// How long the client's quota asks the adapter to stop reading.
    pub throttle: Duration,
    /// Resolves after the commit. Dropping it does not cancel the append.
    pub committed: BoxFuture<'static, Vec<Result<EntryId>>>,
}

/// A request to advance the log start offset.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Trim {
    #[prost(int64, tag = "1")]
    pub before: i64,
    /// Unless the log becomes empty, its new start is rounded down to a multiple of this.
    #[prost(int64, tag = "2")]
    pub granularity: i64,
    /// The most offsets to remove. 0 is unlimited.
    #[prost(int64, tag = "3")]
    pub limit: i64,
    /// The number of entries that must stay from `before` on, for a trim by length. The leader
    /// trims less if some of those have been deleted.
    #[prost(int64, tag = "4")]
    pub kept: i64,
    /// Identifies the attempts of a trim whose count is needed. [`Streams::trim`] sets it.
    #[prost(fixed64, optional, tag = "5")]
    pub call_id: Option<u64>,
}

/// The entries that [`Streams::delete_entries`] has removed from a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeletedEntries {
    /// The number of deleted entries from the requested offset on.
    pub count: i64,
    /// The highest entry that was ever deleted.
    pub last: Option<EntryId>,
}

impl Trim {
    /// Returns the new start of a log with these offsets.
    pub fn start_of(&self, log: Range<i64>) -> i64 {
        let before = match self.limit {
            0 => self.before,
            limit => self.before.min(log.start.saturating_add(limit)),
        };
        let rounded = before - before % self.granularity.max(1);
        log.start
            .max(if before < log.end { rounded } else { log.end })
    }
}

pub trait Streams: Send + Sync + 'static {
    /// Finds the topic of the catalog's entry `name`, or else the topic `name`. A topic with
    /// several partitions must be addressed as `NAME#PARTITION`.
    fn open_stream<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        access: StreamAccess,
    ) -> BoxFuture<'a, Result<Option<Stream>>>;

    /// Returns the entries of `client.namespace` that have this attribute, whatever the user may
    /// see.
    fn entries_with(&self, client: &Client, attribute: &str) -> Vec<Arc<Queue>>;

    /// Deletes the stream's entry, and its subscriptions that have named leases.
    fn delete_stream<'a>(
        &'a self,
        client: &'a Client,
        entry: &'a Queue,
    ) -> BoxFuture<'a, Result<()>>;

    /// Adds [encoded](crate::record::encode) messages to one batch, which other connections share
    /// unless it `is_atomic`. Calls that are awaited one after the other keep their order.
    fn append_entries<'a>(
        &'a self,
        client: &'a Client,
        stream: &'a Stream,
        records: &'a [Bytes],
        is_atomic: bool,
    ) -> BoxFuture<'a, AppendedEntries>;

    /// Returns the offsets from the first record at or after `ids.start` to the first at or after
    /// `ids.end`. The end of the log stands for a record that does not exist.
    fn locate<'a>(
        &'a self,
        stream: &'a Stream,
        ids: Range<EntryId>,
    ) -> BoxFuture<'a, Result<Range<i64>>>;

    /// Trims a stream, and returns the number of entries that were removed. The number is `None` if
    /// it may have been lost with the reply to an attempt. A trim that `is_counted` replicates the number
    /// to prevent that, while other concurrent trims share one change.
    fn trim<'a>(
        &'a self,
        stream: &'a Stream,
        trim: Trim,
        is_counted: bool,
    ) -> BoxFuture<'a, Result<Option<i64>>>;

    /// Hides entries from scans and named leases, and returns how many existed. The log start
    /// follows the deleted entries at the stream's beginning. The number can be unknown, like that
    /// of [`Streams::trim`].
    fn delete_entries<'a>(
        &'a self,
        stream: &'a Stream,
        ids: Vec<EntryId>,
    ) -> BoxFuture<'a, Result<Option<i64>>>;

    fn deleted_from<'a>(
        &'a self,
        stream: &'a Stream,
        offset: i64,
    ) -> BoxFuture<'a, Result<DeletedEntries>>;

    /// Resolves when `name` no longer stands for `stream`, or when `subscription` does not exist.
    /// Without a stream, it resolves when the name has one.
    fn await_replacement<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        stream: Option<&'a Stream>,
        subscription: Option<&'a str>,
    ) -> BoxFuture<'a, ()>;

    /// Fails with `Forbidden` if an operation on the entry `name` would. It changes nothing, and grants
    /// nothing.
    fn check_entry_access(&self, client: &Client, name: &str, access: EntryAccess) -> Result<()>;

    /// Makes a call about a subscription's pending entries, and resolves after the commit. Fails
    /// with `NotFound` unless the subscription is on the stream's topic and has the attribute
    /// [`NAMED_LEASES`](crate::NAMED_LEASES). The client needs Read on its group.
    fn call_named<'a>(
        &'a self,
        client: &'a Client,
        stream: &'a Stream,
        subscription: &'a str,
        call: NamedCall,
    ) -> BoxFuture<'a, Result<NamedReply>>;
}

//! Named leases, which are the pending entries of Redis consumer groups.
//!
//! A named lease has no deadline. It belongs to a holder's name until it is acknowledged or
//! transferred, and outlives connections, leaders and its own record.
//!
//! Times are in milliseconds since the Unix epoch, by the leader's clock. Brokers exchange these
//! types, and store [`Cursor`].

use crate::{EntryId, Value};
use bytes::Bytes;
use prost::{Message, Oneof};

/// The attribute of a subscription that has named leases: see [`Cursor::to_attribute`].
pub const NAMED_LEASES: &str = "named-leases";
pub const HOLDER_NAME_BYTES_MAX: usize = 255;

/// The position at which the deliveries of new records continue.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Cursor {
    #[prost(int64, tag = "1")]
    pub offset: i64,
    #[prost(message, required, tag = "2")]
    pub last_delivered: EntryId,
    /// A counter that advances with `offset`. Clients may set it.
    #[prost(int64, optional, tag = "3")]
    pub entries_read: Option<i64>,
}

impl Cursor {
    /// Returns the attribute that makes a subscription start at this cursor. As a part of the
    /// declaration, it takes effect before every delivery.
    pub fn to_attribute(self) -> (String, Value) {
        (
            NAMED_LEASES.to_owned(),
            Value::Binary(self.encode_to_vec().into()),
        )
    }

    pub fn of_attributes(attributes: &[(String, Value)]) -> Option<Cursor> {
        match attributes.iter().find(|(name, _)| name == NAMED_LEASES)? {
            (_, Value::Binary(bytes)) => Cursor::decode(&bytes[..]).ok(),
            _ => None,
        }
    }
}

#[derive(Clone, PartialEq, Oneof)]
pub enum NamedCall {
    /// Leases records from the cursor on.
    #[prost(message, tag = "1")]
    Deliver(NamedDelivery),
    /// Delivers the leases of the range's holder again.
    #[prost(message, tag = "2")]
    Redeliver(LeaseRange),
    #[prost(message, tag = "3")]
    Transfer(Transfer),
    /// Ends the leases with these ids. The reply counts the leases that have ended.
    #[prost(message, tag = "4")]
    Acknowledge(EntryIds),
    #[prost(message, tag = "5")]
    List(LeaseRange),
    /// Describes the subscription. The reply has the holders, the number of leases, and the first
    /// and the last lease.
    #[prost(message, tag = "6")]
    Describe(()),
    /// Adds a holder. The reply's count is 1 if the holder is new.
    #[prost(bytes = "bytes", tag = "7")]
    AddHolder(Bytes),
    /// Removes a holder. The reply counts the leases that have ended with the holder.
    #[prost(bytes = "bytes", tag = "8")]
    RemoveHolder(Bytes),
    /// Moves the cursor, and keeps the leases.
    #[prost(message, tag = "9")]
    Move(Cursor),
}

#[derive(Clone, PartialEq, Message)]
pub struct NamedDelivery {
    #[prost(bytes = "bytes", tag = "1")]
    pub holder: Bytes,
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// Whether the records are finished instead of leased.
    #[prost(bool, tag = "3")]
    pub is_settled: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct EntryIds {
    #[prost(message, repeated, tag = "1")]
    pub ids: Vec<EntryId>,
}

/// Selects the first `count` leases that meet all conditions.
#[derive(Clone, PartialEq, Message)]
pub struct LeaseRange {
    #[prost(message, required, tag = "1")]
    pub first: EntryId,
    #[prost(message, required, tag = "2")]
    pub last: EntryId,
    #[prost(uint64, tag = "3")]
    pub count: u64,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub holder: Option<Bytes>,
    #[prost(int64, tag = "5")]
    pub idle_min_ms: i64,
}

/// Gives idle leases to `holder`, and ends those whose records are gone.
#[derive(Clone, PartialEq, Message)]
pub struct Transfer {
    #[prost(bytes = "bytes", tag = "1")]
    pub holder: Bytes,
    #[prost(int64, tag = "2")]
    pub idle_min_ms: i64,
    #[prost(message, repeated, tag = "3")]
    pub ids: Vec<EntryId>,
    /// If this is set, the transfer examines up to ten times `count` leases from this id on,
    /// instead of `ids`.
    #[prost(message, optional, tag = "4")]
    pub from: Option<EntryId>,
    #[prost(uint64, tag = "5")]
    pub count: u64,
    /// Whether the transfer returns no records, and counts no delivery.
    #[prost(bool, tag = "6")]
    pub omits_records: bool,
    /// Whether the transfer also leases records that have no lease.
    #[prost(bool, tag = "7")]
    pub is_forced: bool,
    /// The time to record for the delivery, which is otherwise `idle_ms` ago.
    #[prost(int64, optional, tag = "8")]
    pub delivered_ms: Option<i64>,
    #[prost(int64, tag = "9")]
    pub idle_ms: i64,
    #[prost(int64, optional, tag = "10")]
    pub deliveries: Option<i64>,
}

#[derive(Clone, PartialEq, Message)]
pub struct PendingEntry {
    #[prost(message, required, tag = "1")]
    pub id: EntryId,
    #[prost(bytes = "bytes", tag = "2")]
    pub holder: Bytes,
    #[prost(int64, tag = "3")]
    pub deliveries: i64,
    /// The time of the last delivery.
    #[prost(int64, tag = "4")]
    pub delivered_ms: i64,
    /// The encoded record of a delivery, unless it is gone.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub fields: Option<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub struct NamedHolder {
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(int64, tag = "2")]
    pub leases: i64,
    /// The times at which the holder last asked for records, and last got a lease.
    #[prost(int64, tag = "3")]
    pub seen_ms: i64,
    #[prost(int64, optional, tag = "4")]
    pub active_ms: Option<i64>,
}

#[derive(Clone, PartialEq, Message)]
pub struct NamedReply {
    /// The pending entries of the reply, which are at most 10,000 and take about 4 MiB.
    #[prost(message, repeated, tag = "1")]
    pub leases: Vec<PendingEntry>,
    #[prost(int64, tag = "2")]
    pub count: i64,
    /// The id at which an unfinished list or transfer continues.
    #[prost(message, optional, tag = "3")]
    pub next: Option<EntryId>,
    /// The leases that a transfer has ended.
    #[prost(message, repeated, tag = "4")]
    pub gone: Vec<EntryId>,
    /// The holders, sorted by name.
    #[prost(message, repeated, tag = "5")]
    pub holders: Vec<NamedHolder>,
    #[prost(message, required, tag = "6")]
    pub cursor: Cursor,
    #[prost(int64, tag = "7")]
    pub now_ms: i64,
}

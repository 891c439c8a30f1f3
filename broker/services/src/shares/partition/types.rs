//! The parameter and result types of share partition operations.

use std::sync::Arc;
use tidelog_storage::log::{ArchiveReason, ShareTotals, Slice};

/// The limits of a member's fetch.
#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    pub records: usize,
    /// Never exceed `records`, even if that splits a batch.
    pub is_strict: bool,
    pub bytes: usize,
    /// The response is still empty: one batch is read even if it is larger, and records that must
    /// be alone in a response may be acquired.
    pub at_least_one: bool,
}

/// The records that a member has acquired.
#[derive(Debug, Default)]
pub struct Acquired {
    /// Whole batches. They may contain other records: only those in `ranges` are acquired.
    pub records: Vec<Slice>,
    /// In order, without overlaps.
    pub ranges: Vec<AcquiredRange>,
    /// These records have failed repeatedly, so the response must contain no others.
    pub is_isolated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcquiredRange {
    pub first: i64,
    pub last: i64,
    /// The delivery count, including this delivery.
    pub deliveries: u16,
}

/// How a member acknowledges acquired records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// There is no record at this offset: it is a transaction marker or was compacted away.
    Gap,
    Accept,
    Release,
    Reject,
    /// Extends the acquisition lock.
    Renew,
}

/// Acknowledges `[first, last]`, with either one type for all offsets or one per offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledgement {
    pub first: i64,
    pub last: i64,
    pub types: Vec<AcknowledgeType>,
}

/// A snapshot of a share partition for status reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharePartitionStatus {
    pub start: i64,
    pub leader_epoch: i32,
    /// Deliverable records that are neither acknowledged nor archived.
    pub lag: i64,
    pub in_flight: usize,
    pub released: usize,
    /// Records whose dead letters are pending.
    pub dead: usize,
    /// The timestamp of the oldest unfinished record.
    pub oldest_ms: Option<i64>,
    /// When the earliest acquisition lock expires.
    pub lock_end_ms: Option<i64>,
    /// The first offset that has never been acquired. No later offset has been either.
    pub next: i64,
    pub totals: ShareTotals,
    /// The first ranges of acquired or released records, in offset order.
    pub ranges: Vec<OffsetRange>,
}

/// Consecutive offsets in the same state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetRange {
    pub first: i64,
    pub last: i64,
    pub deliveries: u16,
    /// The member that has acquired them, or `None` if they were released.
    pub member: Option<Arc<str>>,
    /// When their lock or redelivery backoff expires, in milliseconds since the Unix epoch.
    pub until_ms: Option<i64>,
}

/// A rejected or exhausted record whose dead letter is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadRecord {
    pub offset: i64,
    pub deliveries: u16,
    pub reason: ArchiveReason,
}

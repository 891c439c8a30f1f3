//! What a queue is asked for, and what it answers.

use std::sync::Arc;
use tidelog_storage::log::{GivenUp, Slice, Tally};

/// What a member wants at most.
#[derive(Debug, Clone, Copy)]
pub struct Appetite {
    pub records: usize,
    /// Never more records than that, even where a batch has more.
    pub strictly: bool,
    pub bytes: usize,
    /// The response is still empty: one batch is read even if it is larger, and records that must
    /// be alone in a response may be acquired.
    pub at_least_one: bool,
}

/// What a member gets.
#[derive(Debug, Default)]
pub struct Acquired {
    /// Whole batches. They may have other records, too: only those in `ranges` are the member's.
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
    /// This one included.
    pub deliveries: u16,
}

/// What a member says of records that it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// There is no such record: a marker, or compacted away.
    Gap,
    Accept,
    Release,
    Reject,
    /// It needs more time.
    Renew,
}

/// Of `[first, last]`: one type for all, or one for each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledgement {
    pub first: i64,
    pub last: i64,
    pub types: Vec<AcknowledgeType>,
}

/// For who asks how a queue is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueueStatus {
    pub start: i64,
    pub leader_epoch: i32,
    /// Deliverable records that are neither acknowledged nor archived.
    pub lag: i64,
    pub in_flight: usize,
    pub tried: usize,
    /// Given up, and their dead letters are still to be written.
    pub dead: usize,
    /// When the oldest record was written that nobody is done with.
    pub oldest_ms: Option<i64>,
    /// When the first lock ends.
    pub lock_end_ms: Option<i64>,
    /// The first that nobody has had; nor has anybody had those behind it.
    pub next: i64,
    pub tally: Tally,
    /// The first of those that are in flight or were tried, in order.
    pub runs: Vec<QueueRun>,
}

/// Neighbours in the same state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueRun {
    pub first: i64,
    pub last: i64,
    pub deliveries: u16,
    /// Who has them; `None`: they were given back.
    pub member: Option<Arc<str>>,
    /// When their lock ends, or before which they are not handed out again, in milliseconds since
    /// 1970.
    pub until_ms: Option<i64>,
}

/// A record that was given up, and whose dead letter is to be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dead {
    pub offset: i64,
    pub deliveries: u16,
    pub reason: GivenUp,
}

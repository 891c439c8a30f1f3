//! The reasons for which a queue discards a confirmed message, and their counts.

use std::ops::AddAssign;

/// The reason why a message has left a queue without being acknowledged or dead-lettered. The
/// numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiscardReason {
    /// A consumer rejected the message, and the queue has no dead-letter target.
    Rejected = 0,
    DeliveryLimit = 1,
    Expired = 2,
    LengthLimit = 3,
    Purged = 4,
    /// A client cancelled the message before it was due.
    Cancelled = 5,
    /// A seek moved the queue past the message.
    Skipped = 6,
    /// The queue already had a message with the same deduplication id.
    Duplicate = 7,
    /// The message was a dead letter, or was due in a delayed exchange, and had no route.
    Unroutable = 8,
    /// The message was a dead letter whose route leads back to a queue that has dead-lettered it
    /// before.
    Cycle = 9,
    /// The message was due in a delayed exchange, and its queue was at the length limit.
    TargetFull = 10,
    /// The topic's retention or compaction deleted the message's record.
    Retention = 11,
    QueueDeleted = 12,
}

impl DiscardReason {
    /// All reasons, in the order of their numbers.
    pub const ALL: [DiscardReason; 13] = [
        DiscardReason::Rejected,
        DiscardReason::DeliveryLimit,
        DiscardReason::Expired,
        DiscardReason::LengthLimit,
        DiscardReason::Purged,
        DiscardReason::Cancelled,
        DiscardReason::Skipped,
        DiscardReason::Duplicate,
        DiscardReason::Unroutable,
        DiscardReason::Cycle,
        DiscardReason::TargetFull,
        DiscardReason::Retention,
        DiscardReason::QueueDeleted,
    ];

    /// Returns the name in metrics and in the output of commands.
    pub fn name(self) -> &'static str {
        match self {
            DiscardReason::Rejected => "rejected",
            DiscardReason::DeliveryLimit => "delivery_limit",
            DiscardReason::Expired => "expired",
            DiscardReason::LengthLimit => "length_limit",
            DiscardReason::Purged => "purged",
            DiscardReason::Cancelled => "cancelled",
            DiscardReason::Skipped => "skipped",
            DiscardReason::Duplicate => "duplicate",
            DiscardReason::Unroutable => "unroutable",
            DiscardReason::Cycle => "cycle",
            DiscardReason::TargetFull => "target_full",
            DiscardReason::Retention => "retention",
            DiscardReason::QueueDeleted => "queue_deleted",
        }
    }
}

/// A number of discarded messages for each reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Discards([u64; DiscardReason::ALL.len()]);

impl Discards {
    /// Takes counts in the order of [`DiscardReason::ALL`]. Missing ones are 0.
    pub fn from_counts(counts: &[u64]) -> Discards {
        Discards(std::array::from_fn(|at| {
            counts.get(at).copied().unwrap_or(0)
        }))
    }

    pub fn counts(&self) -> &[u64] {
        &self.0
    }

    pub fn of(&self, reason: DiscardReason) -> u64 {
        self.0[reason as usize]
    }

    pub fn add(&mut self, reason: DiscardReason, count: u64) {
        self.0[reason as usize] += count;
    }

    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns the reasons that have occurred, with their counts.
    pub fn iter(&self) -> impl Iterator<Item = (DiscardReason, u64)> + use<> {
        let all = DiscardReason::ALL.into_iter().zip(self.0);
        all.filter(|(_, count)| *count > 0)
    }
}

impl AddAssign for Discards {
    fn add_assign(&mut self, more: Discards) {
        more.iter()
            .for_each(|(reason, count)| self.add(reason, count));
    }
}

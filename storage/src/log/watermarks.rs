//! The offsets up to which a partition may be read.

use super::PartitionLog;
use crate::defect::Defect;
use crate::ids::Offset;
use std::sync::atomic::Ordering;

/// A consistent snapshot of the high watermark and the last stable offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermarks {
    /// For `read_uncommitted`: the end of the log.
    pub high_watermark: Offset,
    /// For `read_committed`: the first offset of the earliest open transaction, or else the high
    /// watermark.
    pub last_stable_offset: Offset,
}

impl PartitionLog {
    /// The current watermarks.
    pub fn watermarks(&self) -> Watermarks {
        self.watermarks_with_hook(|| ())
    }

    /// The offset below which a `read_committed` consumer may read.
    pub fn last_stable_offset(&self) -> Offset {
        self.watermarks().last_stable_offset
    }

    /// Calls `between` after each load of the end offset, the worst moment for the log to change.
    pub(super) fn watermarks_with_hook(&self, mut between: impl FnMut()) -> Watermarks {
        // A transaction is marked open before its first batch advances the end, and closed after
        // its marker does. If the end is the same before and after, the two values are consistent.
        // Otherwise an end from inside a transaction could be paired with the state after it ended.
        let (end, first_open) = loop {
            let end = self.end.load(Ordering::Acquire);
            between();
            let first_open = self.first_open.load(Ordering::Acquire);
            if self.end.load(Ordering::Acquire) == end {
                break (end, first_open);
            }
        };
        let first_open = if Defect::LastStableOffset.is_on() {
            first_open.saturating_add(1)
        } else {
            first_open
        };
        // The log start offset may have advanced past the start of an open transaction.
        let stable = first_open.max(self.start.load(Ordering::Acquire)).min(end);
        Watermarks {
            high_watermark: end,
            last_stable_offset: stable,
        }
    }
}

//! Counts a group's committed entries towards the broker's bound, until they are applied.

use super::{Entries, GroupLog};
use crate::group::log_bytes::WAITING_BYTES_MAX;
use crate::raft::types::entry_bytes;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;

/// The entries that count, in runs: the index after each, and its bytes.
pub(super) type Committed = VecDeque<(u64, usize)>;

impl GroupLog {
    /// Whether the broker has no memory for further records, because too many wait for its disk.
    pub fn is_full(&self) -> bool {
        self.total_bytes.waiting(&self.journal) >= WAITING_BYTES_MAX
    }

    /// Like [`GroupLog::is_full`], for a leader. While its disk works, its producers wait instead.
    pub fn rejects_proposals(&self) -> bool {
        self.total_bytes.has_disk_fault.load(Ordering::Relaxed) && self.is_full()
    }

    /// Records that the entries before `end` are committed.
    pub fn set_committed(&self, end: u64) {
        let mut entries = self.entries.lock();
        let counted = entries.committed.back().map(|(end, _)| *end);
        let first = counted.unwrap_or(entries.applied + 1);
        if first < end {
            let bytes = entries.range(first..end).map(entry_bytes).sum();
            entries.committed.push_back((end, bytes));
            self.total_bytes.add_committed(bytes);
        }
    }

    /// Stops counting the entries of a replica that has stopped, so that it holds up no other.
    pub fn abandon_committed(&self) {
        self.release_committed(&mut self.entries.lock(), u64::MAX);
    }

    pub(super) fn release_committed(&self, entries: &mut Entries, applied: u64) {
        while let Some((_, bytes)) = entries
            .committed
            .pop_front_if(|(end, _)| *end - 1 <= applied)
        {
            self.total_bytes.sub_committed(bytes);
        }
    }
}

//! When a replica that is catching up has every entry that it may have helped to commit.

use crate::group::survey::Bounds;
use crate::raft::RaftView;

/// The lowest index that a confirmed leader has reported as the end of its log.
///
/// Each such index is an upper bound of the entries that were committed before the loss. A leader's
/// last entries may be truncated later, and an idle partition then never reaches the reported
/// index, so a lower one from its successor replaces it.
#[derive(Debug, Clone, Copy, Default, Hash)]
pub struct Barrier(Option<u64>);

impl Barrier {
    pub fn record(&mut self, index: u64) {
        self.0 = Some(self.0.map_or(index, |earlier| earlier.min(index)));
    }

    pub fn is_known(self) -> bool {
        self.0.is_some()
    }

    /// Whether a replica that has applied the entries before `applied_end` no longer needs its
    /// `bounds`.
    ///
    /// A snapshot is applied before it is durable, and only then enters the Raft log. Until that
    /// happens, the replica would vote with its earlier log, so Raft must have the entries too.
    pub fn is_passed(self, bounds: Bounds, raft: &dyn RaftView, applied_end: u64) -> bool {
        let end = applied_end.min(raft.committed()).min(raft.end());
        raft.term() >= bounds.term && self.0.is_some_and(|index| end > index)
    }
}

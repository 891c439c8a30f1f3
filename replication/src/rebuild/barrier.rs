//! When a replica that is catching up has every entry that it may have helped to commit.

use crate::group::survey::Bounds;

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

    /// Whether a replica in `term` that has applied the entries before `applied_end` no longer needs
    /// its `bounds`.
    pub fn is_passed(self, bounds: Bounds, term: u64, applied_end: u64) -> bool {
        term >= bounds.term && self.0.is_some_and(|index| applied_end > index)
    }
}

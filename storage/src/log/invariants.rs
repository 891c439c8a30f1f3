//! Asserts the invariants of `docs/internals/invariants.md` that concern one log.

use super::checkpoint::LogState;
use super::{PartitionLog, Writer};
use crate::ids::Offset;

impl PartitionLog {
    /// Runs `apply`, which applies committed entries, and asserts invariant 4.
    ///
    /// # Panics
    /// Panics if an offset that clients see has decreased.
    pub fn advancing<T>(&self, apply: impl FnOnce() -> T) -> T {
        let offsets = || -> [Offset; 3] {
            let watermarks = self.watermarks();
            let (stable, end) = (watermarks.last_stable_offset, watermarks.high_watermark);
            [self.log_start_offset(), stable, end]
        };
        let before = offsets();
        let result = apply();
        let after = offsets();
        assert!(
            before.iter().zip(&after).all(|(old, new)| old <= new),
            "the log start, last stable offset and high watermark never decrease: {before:?}, then {after:?}"
        );
        result
    }
}

/// Asserts that a checkpoint with this `state` describes one point of the log, so that a restart
/// continues as the other replicas do (invariants 1, 6 and 7).
pub(super) fn assert_checkpoint(state: &LogState, writer: &Writer) {
    let end = state.end_offset;
    assert!(
        state.start_offset <= end && state.segment_base <= end,
        "a checkpoint's log and its active segment begin before their end"
    );
    debug_assert!(
        state
            .epochs
            .is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset <= b.start_offset),
        "leader epochs increase with the offsets"
    );
    debug_assert!(
        state.producers.iter().all(|producer| {
            let last = producer.batches.iter().map(|batch| batch.last_offset);
            last.chain(producer.txn_first_offset).all(|at| at < end)
        }),
        "the state of producers refers only to applied batches"
    );
    debug_assert!(
        writer.shares.accounts_for_all_records(),
        "each delivered record is counted in exactly one state"
    );
}

//! Tracks which bytes of a segment's file are durable.
//!
//! Speculatively written batches are already synced for the journal. A checkpoint that finds only
//! such batches skips its sync, which would otherwise dominate its time with thousands of
//! partitions.

use std::ops::Range;

#[derive(Debug, Default)]
pub struct SyncState {
    /// All bytes before this position are durable.
    until: u64,
    /// The latest contiguous range that was synced for the journal.
    speculative: Range<u64>,
    /// End of the last batch that was written at apply time. It may lie within `speculative`, in
    /// space reserved for it.
    appended: u64,
}

impl SyncState {
    /// Records that batches were written up to `end` and are about to be published.
    pub fn record_append(&mut self, end: u64) {
        self.appended = end;
    }

    /// Records that the speculative writes within `part` are durable.
    pub fn record_speculative_sync(&mut self, part: Range<u64>) {
        if self.is_contiguous_at(part.start) {
            self.speculative.end = part.end;
        } else {
            self.speculative = part;
        }
    }

    /// Whether the range last synced for the journal ends at `position`.
    pub fn is_contiguous_at(&self, position: u64) -> bool {
        position == self.speculative.end
    }

    /// Records that all published data up to `end` is durable.
    pub fn record_full_sync(&mut self, end: u64) {
        self.until = end;
    }

    /// The range to sync in order to make the data up to `end` durable. It may be empty.
    pub fn unsynced_range(&self, end: u64) -> Range<u64> {
        let contiguous = self.appended <= self.until && self.speculative.contains(&self.until);
        let from = if contiguous {
            self.speculative.end
        } else {
            self.until
        };
        from.min(end)..end
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Each batch is one byte. `is_speculative` selects the batches that are written
        /// speculatively.
        #[test]
        fn a_checkpoint_skips_only_durable_bytes(
            is_speculative in prop::collection::vec(prop::bool::weighted(0.8), 200),
            steps in prop::collection::vec((0..4, 1..4_usize), 0..60),
        ) {
            let mut synced = SyncState::default();
            let mut durable = [false; 200];
            let (mut published, mut referred, mut seen) = (0, 0, 0);
            for (step, count) in steps {
                match step {
                    0 => {
                        // A range does not always start where the previous one ended.
                        let from = referred + count / 3;
                        referred += count;
                        (from..referred).for_each(|at| durable[at] |= is_speculative[at]);
                        synced.record_speculative_sync(from as u64..referred as u64);
                    }
                    1 => for _ in 0..count {
                        published += 1;
                        if !is_speculative[published - 1] {
                            synced.record_append(published as u64);
                        }
                    },
                    // Other threads proceed between a checkpoint's read of the end and its sync.
                    2 => seen = published,
                    _ => {
                        synced.unsynced_range(seen as u64).for_each(|at| durable[at as usize] = true);
                        synced.record_full_sync(seen as u64);
                        prop_assert!(!durable[..seen].contains(&false));
                    }
                }
            }
        }
    }
}

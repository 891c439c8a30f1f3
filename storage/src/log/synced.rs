//! Which bytes of a segment's file are durable.
//!
//! Batches that were written ahead are synced for the journal's sake. A checkpoint that finds only
//! such batches need not ask the disk again, which with thousands of partitions is most of its time.

use std::ops::Range;

#[derive(Debug, Default)]
pub struct Synced {
    /// All before this is durable.
    until: u64,
    /// The last parts that were synced for the journal, as far as they follow each other.
    ahead: Range<u64>,
    /// Where the last batch ends that was written as it was applied. It may lie within `ahead`, in
    /// room that was left for it.
    appended: u64,
}

impl Synced {
    /// Batches were written up to `end`, and are about to be published.
    pub fn note_appended(&mut self, end: u64) {
        self.appended = end;
    }

    /// What was written ahead within `part` is durable.
    pub fn note_ahead(&mut self, part: Range<u64>) {
        if self.goes_on_at(part.start) {
            self.ahead.end = part.end;
        } else {
            self.ahead = part;
        }
    }

    /// Whether what was last synced for the journal ends at `position`.
    pub fn goes_on_at(&self, position: u64) -> bool {
        position == self.ahead.end
    }

    /// All that is published up to `end` is durable.
    pub fn note_all(&mut self, end: u64) {
        self.until = end;
    }

    /// What has to be synced for that; it may be empty.
    pub fn missing(&self, end: u64) -> Range<u64> {
        let goes_on = self.appended <= self.until && self.ahead.contains(&self.until);
        let from = if goes_on { self.ahead.end } else { self.until };
        from.min(end)..end
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Batches are one byte each; `is_ahead` says which of them are written ahead.
        #[test]
        fn a_checkpoint_leaves_out_only_what_is_durable(
            is_ahead in prop::collection::vec(prop::bool::weighted(0.8), 200),
            steps in prop::collection::vec((0..4, 1..4_usize), 0..60),
        ) {
            let mut synced = Synced::default();
            let mut durable = [false; 200];
            let (mut published, mut referred, mut seen) = (0, 0, 0);
            for (step, count) in steps {
                match step {
                    0 => {
                        // Not every part begins where the last one has ended.
                        let from = referred + count / 3;
                        referred += count;
                        (from..referred).for_each(|at| durable[at] |= is_ahead[at]);
                        synced.note_ahead(from as u64..referred as u64);
                    }
                    1 => for _ in 0..count {
                        published += 1;
                        if !is_ahead[published - 1] {
                            synced.note_appended(published as u64);
                        }
                    },
                    // Others go on between a checkpoint's look at the end and its sync.
                    2 => seen = published,
                    _ => {
                        synced.missing(seen as u64).for_each(|at| durable[at as usize] = true);
                        synced.note_all(seen as u64);
                        prop_assert!(!durable[..seen].contains(&false));
                    }
                }
            }
        }
    }
}

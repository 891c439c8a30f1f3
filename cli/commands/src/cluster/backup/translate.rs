//! Translates offsets for a restored log.
//!
//! A restored log starts at 0 and has no gaps. If the original log did too, all offsets are
//! unchanged. Otherwise (records were deleted or compacted, or transaction markers used offsets) a
//! committed offset is translated so that it points to the same next record.

use anyhow::{Context, Result};
use std::collections::{BTreeMap, HashMap};

/// For each restored partition, maps the old offsets that groups and queues refer to onto new
/// offsets.
#[derive(Default)]
pub struct NewOffsets(HashMap<(String, i32), BTreeMap<i64, i64>>);

impl NewOffsets {
    pub fn insert(&mut self, topic: &str, partition: i32, translation: Translation) {
        self.0
            .insert((topic.to_owned(), partition), translation.finish());
    }

    pub fn get(&self, topic: &str, partition: i32, old: i64) -> Result<i64> {
        let of_partition = self.0.get(&(topic.to_owned(), partition));
        let new = of_partition.and_then(|offsets| offsets.get(&old)).copied();
        new.with_context(|| format!("{topic}-{partition} is not in the backup"))
    }
}

/// Translates the offsets of one partition while its records are restored.
pub struct Translation {
    /// Offsets not translated yet, in descending order.
    pending: Vec<i64>,
    translated: BTreeMap<i64, i64>,
    records: i64,
}

impl Translation {
    /// `requested` holds the offsets to translate, in any order.
    pub fn new(requested: impl IntoIterator<Item = i64>) -> Translation {
        let mut pending: Vec<i64> = requested.into_iter().collect();
        pending.sort_unstable_by(|a, b| b.cmp(a));
        pending.dedup();
        Translation {
            pending,
            translated: BTreeMap::new(),
            records: 0,
        }
    }

    /// Notes that the next restored record originally had `offset`.
    pub fn record(&mut self, offset: i64) {
        while let Some(requested) = self.pending.pop_if(|requested| *requested <= offset) {
            self.translated.insert(requested, self.records);
        }
        self.records += 1;
    }

    /// Returns the map from old to new offsets. Offsets past the last record map to the new log end
    /// offset.
    fn finish(mut self) -> BTreeMap<i64, i64> {
        for requested in self.pending {
            self.translated.insert(requested, self.records);
        }
        self.translated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(records: &[i64], requested: &[i64]) -> Vec<i64> {
        let mut translation = Translation::new(requested.iter().copied());
        for offset in records {
            translation.record(*offset);
        }
        let found = translation.finish();
        requested.iter().map(|offset| found[offset]).collect()
    }

    #[test]
    fn offsets_of_a_log_without_gaps_are_unchanged() {
        assert_eq!(translated(&[0, 1, 2, 3], &[0, 2, 4]), [0, 2, 4]);
        assert_eq!(translated(&[], &[0]), [0]);
    }

    #[test]
    fn other_offsets_name_the_same_next_record() {
        let records = [100, 101, 105, 106];
        let requested = [106, 3, 100, 102, 105, 107, 110];
        assert_eq!(translated(&records, &requested), [3, 0, 0, 2, 2, 4, 4]);
    }
}

//! The redrive checkpoint: the set of a partition's dead letters that have been redriven. It is
//! stored as a consumer group's committed offset, below which all are redriven, with the remaining
//! ranges in the commit's metadata.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use std::collections::BTreeMap;
use std::ops::Range;
use tidelog_client::CommittedOffset;

/// The default of `offset.metadata.max.bytes`.
const METADATA_MAX: usize = 4096;
/// The prefix of bitmap metadata.
const BITMAP: char = '*';

/// A set of redriven offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// Maps each range's start to its exclusive end. Ranges neither overlap nor touch.
    ranges: BTreeMap<i64, i64>,
}

impl Checkpoint {
    pub fn contains(&self, offset: i64) -> bool {
        let before = self.ranges.range(..=offset).next_back();
        before.is_some_and(|(_, &end)| offset < end)
    }

    pub fn insert(&mut self, range: Range<i64>) {
        let Range { mut start, mut end } = range;
        if start >= end {
            return;
        }
        // Merge every overlapping or adjacent range, from right to left.
        while let Some((&first, &last)) = self.ranges.range(..=end).next_back()
            && last >= start
        {
            self.ranges.remove(&first);
            start = start.min(first);
            end = end.max(last);
        }
        self.ranges.insert(start, end);
    }

    /// The first offset that is not in the set.
    pub fn next(&self) -> i64 {
        self.ranges.get(&0).copied().unwrap_or(0)
    }

    /// Encodes the set as a commit, or returns `None` if it is too scattered to fit.
    ///
    /// The metadata is a list of pairs `N+M`, each meaning N pending offsets followed by M redriven
    /// ones, or a bitmap if the pairs are too long.
    pub fn to_commit(&self) -> Option<CommittedOffset> {
        let next = self.next();
        let beyond = || self.ranges.range(next + 1..);
        let mut at = next;
        let pairs = beyond().map(|(&start, &end)| {
            let pair = format!("{}+{}", start - at, end - start);
            at = end;
            pair
        });
        let pairs = pairs.collect::<Vec<_>>().join(" ");
        let bits = beyond().next_back().map_or(0, |(_, &end)| end - next);
        let bytes = usize::try_from(bits).map_or(usize::MAX, |bits| bits.div_ceil(8));
        let metadata = if pairs.len() <= METADATA_MAX {
            pairs
        } else if bytes < METADATA_MAX * 3 / 4 {
            let mut map = vec![0u8; bytes];
            for bit in beyond().flat_map(|(&start, &end)| start - next..end - next) {
                map[bit as usize / 8] |= 1 << (bit % 8);
            }
            format!("{BITMAP}{}", BASE64.encode(map))
        } else {
            return None;
        };
        Some(CommittedOffset {
            offset: next,
            metadata: Some(metadata).filter(|text| !text.is_empty()),
        })
    }

    /// Decodes a commit. Metadata in any other format is ignored.
    pub fn read(committed: &CommittedOffset) -> Checkpoint {
        let mut checkpoint = Checkpoint::default();
        checkpoint.insert(0..committed.offset);
        let metadata = committed.metadata.as_deref().unwrap_or_default();
        let beyond = match metadata.strip_prefix(BITMAP) {
            Some(map) => from_bitmap(map, committed.offset),
            None => from_pairs(metadata, committed.offset),
        };
        for range in beyond.unwrap_or_default() {
            checkpoint.insert(range);
        }
        checkpoint
    }
}

fn from_pairs(text: &str, mut at: i64) -> Option<Vec<Range<i64>>> {
    let ranges = text.split_whitespace().map(|pair| {
        let (left, checkpoint) = pair.split_once('+')?;
        let start = at.checked_add(left.parse::<u32>().ok()?.into())?;
        at = start.checked_add(checkpoint.parse::<u32>().ok()?.into())?;
        Some(start..at)
    });
    ranges.collect()
}

fn from_bitmap(text: &str, at: i64) -> Option<Vec<Range<i64>>> {
    let map = BASE64.decode(text).ok()?;
    let bits = (0..map.len() * 8).filter(|bit| map[bit / 8] & 1 << (bit % 8) != 0);
    let offsets = bits.map(|bit| at.checked_add(bit as i64));
    offsets
        .map(|offset| offset.map(|offset| offset..offset + 1))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn commit(offset: i64, metadata: &str) -> CommittedOffset {
        CommittedOffset {
            offset,
            metadata: Some(metadata.to_owned()),
        }
    }

    #[test]
    fn scattered_ranges_are_stored_in_the_metadata() {
        let mut checkpoint = Checkpoint::default();
        for range in [0..10, 12..15, 20..21] {
            checkpoint.insert(range);
        }
        assert_eq!(checkpoint.to_commit(), Some(commit(10, "2+3 5+1")));
        checkpoint.insert(10..12);
        assert_eq!(checkpoint.to_commit(), Some(commit(15, "5+1")));
    }

    #[test]
    fn alternating_offsets_fit_up_to_a_limit() {
        let mut checkpoint = Checkpoint::default();
        for offset in (1..20_000).step_by(2) {
            checkpoint.insert(offset..offset + 1);
        }
        let committed = checkpoint.to_commit().unwrap();
        assert!(committed.metadata.as_ref().unwrap().len() <= METADATA_MAX);
        assert_eq!(Checkpoint::read(&committed), checkpoint);
        for offset in (20_001..30_000).step_by(2) {
            checkpoint.insert(offset..offset + 1);
        }
        assert_eq!(checkpoint.to_commit(), None);
    }

    #[test]
    fn foreign_metadata_is_ignored() {
        let mut first = Checkpoint::default();
        first.insert(0..7);
        for odd in ["by hand", "3+", "*?", "1+x", "99999999999+1"] {
            assert_eq!(Checkpoint::read(&commit(7, odd)), first, "{odd}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn matches_a_set_model_and_round_trips(
            ranges in proptest::collection::vec((0i64..200, 0i64..20), 0..30)
        ) {
            let (mut checkpoint, mut model) = (Checkpoint::default(), BTreeSet::new());
            for (start, length) in ranges {
                checkpoint.insert(start..start + length);
                model.extend(start..start + length);
            }
            for offset in 0..230 {
                prop_assert_eq!(checkpoint.contains(offset), model.contains(&offset));
            }
            prop_assert_eq!(checkpoint.next(), (0..).find(|offset| !model.contains(offset)).unwrap());
            prop_assert_eq!(Checkpoint::read(&checkpoint.to_commit().unwrap()), checkpoint);
        }
    }
}

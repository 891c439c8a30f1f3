//! The records that clients have deleted singly, as Redis's `XDEL` does.
//!
//! Such a record stays in its segment until the log start passes it, and only the readers that ask
//! for this set skip it. The set is replicated and stored with the progress of the share groups.

use super::RemovalCall;
use super::spans::Spans;
use crate::ids::Offset;
use std::ops::Range;

/// Adds records to the set. Applying it again changes nothing, so it needs no version.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Deletion {
    /// The log start offset. The set forgets the offsets below it, which have left the log.
    #[prost(int64, tag = "1")]
    pub log_start: Offset,
    #[prost(message, repeated, tag = "2")]
    pub ranges: Vec<DeletedRange>,
    /// The deleted record with the highest offset.
    #[prost(message, optional, tag = "3")]
    pub last: Option<LastDeleted>,
    /// Replaces the set of a mirror with that of its source, and has no effect on another log.
    #[prost(bool, tag = "4")]
    pub is_copy: bool,
    #[prost(message, optional, tag = "5")]
    pub call: Option<RemovalCall>,
}

/// The offsets from `start` to before `end`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct DeletedRange {
    #[prost(int64, tag = "1")]
    pub start: Offset,
    #[prost(int64, tag = "2")]
    pub end: Offset,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LastDeleted {
    #[prost(int64, tag = "1")]
    pub offset: Offset,
    #[prost(int64, tag = "2")]
    pub timestamp_ms: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeletedRecords {
    spans: Spans<()>,
    count: i64,
    last: Option<LastDeleted>,
}

impl DeletedRecords {
    /// Applies a deletion, and returns the number of records that were not in the set before.
    pub(super) fn apply(&mut self, deletion: &Deletion) -> u64 {
        if deletion.is_copy {
            *self = DeletedRecords::default();
        }
        self.count -= self.count_within(Offset::MIN..deletion.log_start);
        self.spans.remove_below(deletion.log_start);
        let before = self.count;
        for range in &deletion.ranges {
            let range = range.start.max(deletion.log_start).max(0)..range.end;
            if !range.is_empty() {
                self.count += range.end - range.start - self.count_within(range.clone());
                self.spans.set(range.start, range.end - 1, Some(()));
            }
        }
        let candidates = self.last.into_iter().chain(deletion.last);
        self.last = candidates.max_by_key(|last| last.offset);
        (self.count - before) as u64
    }

    /// Returns the deletion that turns an empty set into this one, unless this one is empty too.
    pub fn to_deletion(&self) -> Option<Deletion> {
        let ranges = self.spans.iter().map(|(start, last, ())| DeletedRange {
            start,
            end: last + 1,
        });
        (*self != DeletedRecords::default()).then(|| Deletion {
            log_start: 0,
            ranges: ranges.collect(),
            last: self.last,
            is_copy: false,
            call: None,
        })
    }

    /// Returns the number of ranges of consecutive offsets, which determines the size of the set.
    pub fn range_count(&self) -> usize {
        self.spans.len()
    }

    /// Returns the number of ranges that the next deletion drops if the log starts at `offset`.
    pub fn ranges_below(&self, offset: Offset) -> usize {
        self.spans.iter().take_while(|span| span.1 < offset).count()
    }

    /// Returns the highest record that was ever deleted, even if it has left the log.
    pub fn last(&self) -> Option<LastDeleted> {
        self.last
    }

    /// Returns the range that contains `offset`, or else the first one after it.
    pub fn range_from(&self, offset: Offset) -> Option<Range<Offset>> {
        let (first, last, ()) = self.spans.from(offset).next()?;
        Some(first..last + 1)
    }

    pub fn contains(&self, offset: Offset) -> bool {
        self.first_kept(offset) != offset
    }

    /// Returns the first offset from `offset` on that is not deleted.
    pub fn first_kept(&self, offset: Offset) -> Offset {
        let range = self.range_from(offset);
        range
            .filter(|range| range.start <= offset)
            .map_or(offset, |range| range.end)
    }

    pub fn count_within(&self, offsets: Range<Offset>) -> i64 {
        let spans = self
            .spans
            .within(offsets.start, offsets.end.saturating_sub(1));
        spans.map(|(first, last, ())| last - first + 1).sum()
    }

    /// Returns the number of deleted offsets from `offset` on. Only the ranges before it are
    /// visited.
    pub fn count_from(&self, offset: Offset) -> i64 {
        self.count - self.count_within(Offset::MIN..offset)
    }

    /// Returns the highest offset from which `kept` offsets before `end` are not deleted. It is
    /// negative if there are fewer.
    pub fn start_keeping(&self, kept: i64, end: Offset) -> Offset {
        let mut start = end - kept;
        for (first, last, ()) in self.spans.iter().rev().filter(|span| span.0 < end) {
            if last < start {
                break;
            }
            start -= last.min(end - 1) - first + 1;
        }
        start
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ShareChange, Shares};
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn the_set_agrees_with_a_model_after_every_change_and_restart(
            changes in proptest::collection::vec((0..3i64, 0..30i64, 1..4i64), 1..25),
            (kept, end) in (1..12i64, 0..34i64),
        ) {
            let (mut shares, mut model, mut log_start) = (Shares::default(), BTreeSet::new(), 0);
            for (advance, start, length) in changes {
                log_start += advance / 2;
                model.retain(|offset| *offset >= log_start);
                let offsets = start.max(log_start)..start + length;
                let added = offsets.filter(|offset| model.insert(*offset)).count();
                let change = ShareChange::DeleteRecords(Deletion {
                    log_start,
                    ranges: vec![DeletedRange { start, end: start + length }],
                    last: Some(LastDeleted { offset: start + length - 1, timestamp_ms: 7 }),
                    is_copy: false,
                    call: None,
                });
                let change = ShareChange::from_bytes(&change.to_bytes()).unwrap();
                prop_assert_eq!(shares.apply(1, &change), Some(added as u64));
                prop_assert_eq!(shares.apply(2, &change), Some(0));
                prop_assert_eq!(&Shares::from_records(&shares.to_records()).unwrap(), &shares);
                prop_assert_eq!(shares.groups().count(), 0);

                let deleted = shares.deleted();
                for offset in 0..35 {
                    let first_kept = (offset..).find(|at| !model.contains(at));
                    prop_assert_eq!(Some(deleted.first_kept(offset)), first_kept);
                    prop_assert_eq!(deleted.count_from(offset), model.range(offset..).count() as i64);
                }
                let mut backwards = (-20..end).rev().filter(|at| !model.contains(at));
                prop_assert_eq!(Some(deleted.start_keeping(kept, end)), backwards.nth(kept as usize - 1));
            }
        }
    }
}

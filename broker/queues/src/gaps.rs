//! Finds the offsets of a stream that are no entries: transaction markers, and aborted and erased records.
//!
//! A client may trim by length after each entry, so the leader reads the entries that a trim keeps only
//! once, and afterwards only the part of the log in which further transactions have ended.

use crate::source::{Source, Unreadable};
use std::collections::VecDeque;
use std::ops::Range;
use tidelog_broker_metadata::blocking::blocking;

/// The gaps of a part of one log.
#[derive(Default)]
pub struct Gaps {
    known: Range<i64>,
    /// In the order of the log.
    ranges: VecDeque<Range<i64>>,
}

/// Reads the log, and returns the gaps within `offsets`.
pub fn find(source: &mut dyn Source, offsets: Range<i64>) -> Result<Vec<Range<i64>>, Unreadable> {
    let (mut gaps, mut from, mut expected) = (Vec::new(), offsets.start, offsets.start);
    while from < offsets.end {
        let (records, next) = source.read(from)?;
        for record in records
            .iter()
            .take_while(|record| record.offset < offsets.end)
        {
            gaps.extend((expected < record.offset).then_some(expected..record.offset));
            expected = record.offset + 1;
        }
        from = next;
    }
    gaps.extend((expected < offsets.end).then_some(expected..offsets.end));
    Ok(gaps)
}

impl Gaps {
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the offset from which the log has `kept` entries before `end`, or else its start.
    /// `start_without_gaps` returns the same for a number of entries, as if gaps were entries too.
    /// `counted` returns how many offsets of a gap it has taken for entries; an erased one is deleted too.
    pub fn start_keeping(
        &mut self,
        source: &mut (dyn Source + Send),
        (kept, end): (i64, i64),
        start_without_gaps: impl Fn(i64) -> i64,
        counted: impl Fn(Range<i64>) -> i64,
    ) -> Result<i64, Unreadable> {
        let (log_start, mut skipped) = (source.bounds().0, 0);
        if self.known.end <= log_start {
            self.known = end..end;
        }
        self.ranges
            .drain(..self.ranges.partition_point(|gap| gap.end <= log_start));
        loop {
            let start = start_without_gaps(kept + skipped);
            if start <= log_start {
                return Ok(log_start);
            }
            self.cover(source, start..end)?;
            // A gap around `start` counts whole, because an entry before it is needed.
            let within = self
                .ranges
                .iter()
                .filter(|gap| gap.end > start && gap.start < end);
            let found = within.map(|gap| counted(gap.start..gap.end.min(end))).sum();
            if found == skipped {
                return Ok(start);
            }
            skipped = found;
        }
    }

    fn cover(
        &mut self,
        source: &mut (dyn Source + Send),
        offsets: Range<i64>,
    ) -> Result<(), Unreadable> {
        /// What has been read stays known if the log becomes unreadable after a step.
        const STEP: i64 = 4096;
        // `markers_end` can miss only the markers from before the log was opened.
        let unknown = self.known.end..offsets.end.min(source.markers_end());
        if !unknown.is_empty() {
            self.ranges.extend(blocking(|| find(source, unknown))?);
        }
        self.known.end = self.known.end.max(offsets.end);
        while offsets.start < self.known.start {
            let from = (self.known.start - STEP).max(source.bounds().0.min(offsets.start));
            let gaps = blocking(|| find(source, from..self.known.start))?;
            gaps.into_iter()
                .rev()
                .for_each(|gap| self.ranges.push_front(gap));
            self.known.start = from;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::Record;
    use proptest::collection::vec;
    use proptest::prelude::*;

    #[derive(Default)]
    struct Log {
        offsets: Range<i64>,
        markers_end: i64,
        records: Vec<Record>,
    }

    impl Source for Log {
        fn bounds(&self) -> (i64, i64) {
            (self.offsets.start, self.offsets.end)
        }

        fn markers_end(&self) -> i64 {
            self.markers_end
        }

        fn read(&mut self, from: i64) -> Result<(&[Record], i64), Unreadable> {
            assert!(self.offsets.contains(&from));
            let next = self.offsets.end.min(from + 3);
            let index = |offset| {
                self.records
                    .partition_point(|record| record.offset < offset)
            };
            Ok((&self.records[index(from)..index(next)], next))
        }
    }

    proptest! {
        #[test]
        fn a_trim_keeps_the_newest_entries(
            steps in vec((vec(any::<bool>(), 0..12), 1..9_i64, 0..3_i64), 1..12),
        ) {
            let (mut log, mut gaps) = (Log::default(), Gaps::default());
            for (appended, kept, ignored) in steps {
                for is_entry in appended {
                    let (offset, fields) = (log.offsets.end, Default::default());
                    log.offsets.end += 1;
                    match is_entry {
                        true => log.records.push(Record { offset, timestamp_ms: 0, fields }),
                        false => log.markers_end = offset + 1,
                    }
                }
                let end = log.offsets.end - ignored;
                let mut entries = log.records.iter().rev().map(|r| r.offset).filter(|at| *at < end);
                let expected = entries.nth(kept as usize - 1).unwrap_or(0).max(log.offsets.start);
                let start = gaps.start_keeping(&mut log, (kept, end), |count| end - count, |gap| gap.end - gap.start);
                prop_assert_eq!(start.ok(), Some(expected));
                log.offsets.start = expected;
            }
        }
    }
}

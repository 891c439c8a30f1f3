//! Reads one partition from end to end, in either direction.
//!
//! Brokers only read forward, so reading backward uses windows that each end where the previous one
//! began. The window size adapts to the records read so far.

use super::Found;
use std::ops::Range;
use tidelog_client::{ConsumerRecord, Excerpt};

/// The direction of reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// Newest first.
    Back,
    /// Oldest first.
    On,
}

/// The limits of one read.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    /// Exceeded only by a single larger batch.
    pub bytes: usize,
    pub offsets: i64,
}

/// The approximate overhead of a record beyond its key and value.
const RECORD_BYTES: usize = 16;

#[derive(Debug)]
pub struct Cursor {
    way: Way,
    step: Step,
    left: Range<i64>,
    /// The number of offsets in the next backward window.
    window: i64,
    /// An offset at which an earlier read stopped for size, so records are known to precede it.
    floor: Option<i64>,
}

impl Cursor {
    /// Reads `offsets` of a partition.
    pub fn new(way: Way, step: Step, offsets: Range<i64>) -> Cursor {
        Cursor {
            way,
            step,
            left: offsets,
            // Start with the last batch, which shows how large records are.
            window: 1,
            floor: None,
        }
    }

    pub fn is_done(&self) -> bool {
        self.left.is_empty()
    }

    /// The offsets that have not been read yet.
    pub fn left(&self) -> Range<i64> {
        self.left.clone()
    }

    /// The offset to read from next.
    pub fn from(&self) -> i64 {
        match self.way {
            Way::On => self.left.start,
            Way::Back => {
                let end = self.left.end;
                let begin = self.left.start.max(end - self.window);
                // There may be a gap between those records and the end; bisect to find where it
                // starts.
                let floor = self.floor.filter(|floor| begin < *floor);
                floor.map_or(begin, |floor| floor + (end - floor) / 2)
            }
        }
    }

    /// Consumes the result of a read and returns its records in reading order. The result may be
    /// empty even though more remain.
    pub fn take(&mut self, excerpt: Excerpt) -> Vec<Found> {
        let from = self.from();
        // Records past the end offset may belong to an open transaction.
        self.left.end = self.left.end.min(excerpt.end_offset.max(self.left.start));
        let reached = match excerpt.batches.is_empty() {
            true => i64::MAX,
            false => excerpt.next_offset,
        };
        match self.way {
            Way::On => {
                let read = self.left.start..reached.min(self.left.end);
                self.left.start = read.end.max(self.left.start);
                found(excerpt, &read)
            }
            Way::Back if reached < self.left.end => {
                self.floor = Some(reached);
                if self.window <= self.step.offsets {
                    self.window = (reached - from).clamp(1, (self.window / 2).max(1));
                }
                Vec::new()
            }
            Way::Back => {
                let begin = from.min(excerpt.first_offset).max(self.left.start);
                let read = begin.min(self.left.end)..self.left.end;
                self.left.end = read.start;
                let mut found = found(excerpt, &read);
                self.learn(&read, &found);
                found.reverse();
                found
            }
        }
    }

    /// Sizes the next window from the records of the last one.
    fn learn(&mut self, read: &Range<i64>, found: &[Found]) {
        if found.is_empty() {
            if self.floor.is_some_and(|floor| floor >= self.left.end) {
                (self.floor, self.window) = (None, 1);
            } else {
                // Compaction leaves gaps of any length.
                self.window = self.window.saturating_mul(8).min(i64::MAX / 4);
            }
            return;
        }
        self.floor = None;
        let bytes: usize = found.iter().map(|found| size(&found.record)).sum();
        let per_offset = (bytes as i64 / (read.end - read.start)).max(1);
        // Use half of what would fit, because record sizes vary.
        let fitting = self.step.bytes as i64 / 2 / per_offset;
        self.window = fitting.clamp(1, self.step.offsets);
    }
}

/// The approximate size of a record in bytes.
pub fn size(record: &ConsumerRecord) -> usize {
    let bytes = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, |bytes| bytes.len());
    let headers = record.headers.iter();
    let headers: usize = headers.map(|h| h.key.len() + bytes(&h.value)).sum();
    RECORD_BYTES + bytes(&record.key) + bytes(&record.value) + headers
}

fn found(excerpt: Excerpt, read: &Range<i64>) -> Vec<Found> {
    let batches = excerpt.batches.into_iter();
    let found = batches.flat_map(|batch| {
        let (compression, has_append_time) = (batch.compression, batch.has_append_time);
        batch.records.into_iter().map(move |record| Found {
            record,
            compression,
            has_append_time,
        })
    });
    found
        .filter(|found| read.contains(&found.record.offset))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::records::model::Model;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 300,
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        /// Each record is read once and in order, for any batch sizes and gaps.
        #[test]
        fn both_ways_find_each_record_once(
            batches in proptest::collection::vec((0i64..2_000, 1usize..20, 0usize..300), 0..30),
            cut in (0i64..3_000, 0i64..3_000),
            bytes in 1usize..5_000,
            offsets in 1i64..100,
            open in 0i64..500,
        ) {
            let mut model = Model::default();
            for (gap, count, size) in batches {
                model.skip(gap);
                model.write(&vec![vec![b'x'; size]; count]);
            }
            model.stable = model.end() - open.min(model.end());
            let asked = cut.0.min(cut.1)..cut.0.max(cut.1).min(model.end());
            let expected: Vec<i64> = model
                .offsets()
                .filter(|offset| asked.contains(offset) && *offset < model.stable)
                .collect();
            let step = Step { bytes, offsets };
            for way in [Way::On, Way::Back] {
                let mut cursor = Cursor::new(way, step, asked.clone());
                let mut read = Vec::new();
                let mut reads = 0;
                while !cursor.is_done() {
                    let found = cursor.take(model.read(cursor.from(), bytes));
                    read.extend(found.iter().map(|found| found.record.offset));
                    reads += 1;
                    prop_assert!(reads < 3_000, "the cursor does not terminate: {cursor:?}");
                }
                if way == Way::Back {
                    read.reverse();
                }
                prop_assert_eq!(&read, &expected, "{:?}", way);
            }
        }
    }

    #[test]
    fn the_way_back_takes_few_steps() {
        let mut model = Model::default();
        for _ in 0..10_000 {
            model.write(&[vec![b'x'; 100]]);
        }
        let step = Step {
            bytes: 64 << 10,
            offsets: 50,
        };
        let mut cursor = Cursor::new(Way::Back, step, 0..10_000);
        let read = [(), ()].map(|()| cursor.take(model.read(cursor.from(), step.bytes)).len());
        assert_eq!(read, [1, 50]);
        // A huge gap is crossed in few reads.
        model.skip(1 << 40);
        model.write(&[vec![b'x'; 100]]);
        let mut cursor = Cursor::new(Way::Back, step, 0..model.end());
        let mut reads = 0;
        while cursor.left().end > 10_000 {
            cursor.take(model.read(cursor.from(), step.bytes));
            reads += 1;
        }
        assert!(reads < 60, "{reads}");
    }
}

//! Reads one partition from end to end, in either direction.
//!
//! Brokers only read forward, so reading backward uses windows that each end where the previous one
//! began. The window size adapts to the records read so far.

use std::ops::Range;
use tidelog_client::{Compression, ConsumerRecord, RecordPage};

/// A record with metadata from its batch.
#[derive(Debug, Clone)]
pub struct RecordEntry {
    pub record: ConsumerRecord,
    /// `None` if unknown.
    pub compression: Option<Compression>,
    /// Whether its timestamp is the log append time.
    pub has_append_time: bool,
}

/// The direction of reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Newest first.
    Backward,
    /// Oldest first.
    Forward,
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
    direction: Direction,
    step: Step,
    remaining: Range<i64>,
    /// The number of offsets in the next backward window.
    window: i64,
    /// An offset at which an earlier read stopped for size, so records are known to precede it.
    floor: Option<i64>,
}

impl Cursor {
    /// Reads `offsets` of a partition.
    pub fn new(direction: Direction, step: Step, offsets: Range<i64>) -> Cursor {
        Cursor {
            direction,
            step,
            remaining: offsets,
            // Start with the last batch, which shows how large records are.
            window: 1,
            floor: None,
        }
    }

    pub fn is_done(&self) -> bool {
        self.remaining.is_empty()
    }

    /// The offsets that have not been read yet.
    pub fn remaining(&self) -> Range<i64> {
        self.remaining.clone()
    }

    /// The offset to read from next.
    pub fn next_offset(&self) -> i64 {
        match self.direction {
            Direction::Forward => self.remaining.start,
            Direction::Backward => {
                let end = self.remaining.end;
                let begin = self.remaining.start.max(end - self.window);
                // There may be a gap between those records and the end; bisect to find where it
                // starts.
                let floor = self.floor.filter(|floor| begin < *floor);
                floor.map_or(begin, |floor| floor + (end - floor) / 2)
            }
        }
    }

    /// Consumes the result of a read and returns its records in reading order. The result may be
    /// empty even though more remain.
    pub fn take(&mut self, page: RecordPage) -> Vec<RecordEntry> {
        let from = self.next_offset();
        // Records past the end offset may belong to an open transaction.
        self.remaining.end = self
            .remaining
            .end
            .min(page.end_offset.max(self.remaining.start));
        let reached = match page.batches.is_empty() {
            true => i64::MAX,
            false => page.next_offset,
        };
        match self.direction {
            Direction::Forward => {
                let read = self.remaining.start..reached.min(self.remaining.end);
                self.remaining.start = read.end.max(self.remaining.start);
                found(page, &read)
            }
            Direction::Backward if reached < self.remaining.end => {
                self.floor = Some(reached);
                if self.window <= self.step.offsets {
                    self.window = (reached - from).clamp(1, (self.window / 2).max(1));
                }
                Vec::new()
            }
            Direction::Backward => {
                let begin = from.min(page.first_offset).max(self.remaining.start);
                let read = begin.min(self.remaining.end)..self.remaining.end;
                self.remaining.end = read.start;
                let mut found = found(page, &read);
                self.adapt_window(&read, &found);
                found.reverse();
                found
            }
        }
    }

    /// Sizes the next window from the records of the last one.
    fn adapt_window(&mut self, read: &Range<i64>, found: &[RecordEntry]) {
        if found.is_empty() {
            if self.floor.is_some_and(|floor| floor >= self.remaining.end) {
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

fn found(page: RecordPage, read: &Range<i64>) -> Vec<RecordEntry> {
    let batches = page.batches.into_iter();
    let found = batches.flat_map(|batch| {
        let (compression, has_append_time) = (batch.compression, batch.has_append_time);
        batch.records.into_iter().map(move |record| RecordEntry {
            record,
            compression,
            has_append_time,
        })
    });
    found
        .filter(|found| read.contains(&found.record.offset))
        .collect()
}

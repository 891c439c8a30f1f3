//! Reads the batches that a share partition can acquire from the log.

use super::state::FoundRange;
use crate::shares::dead_letters::is_for_other_group;
use tidelog_broker_cluster::partitions::reader::{LogReader, ReadFailure, ReadRange, Records};
use tidelog_storage::batch::{BatchHeader, for_each_record};
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{AbortedTransaction, LogRead, Slice};

/// The result of a read.
#[derive(Debug, Default)]
pub struct Batches {
    /// In offset order.
    pub found: Vec<FoundRange>,
    /// For each entry of `found` that has a batch: the slice index, and the start and end within
    /// the slice.
    bytes: Vec<Option<(usize, usize, usize)>>,
    slices: Vec<Slice>,
    size: usize,
    /// The first offset after those that were read.
    next: i64,
}

/// The group to read for, and the limits of the read.
#[derive(Debug, Clone, Copy)]
pub struct ReadOptions<'a> {
    pub group: &'a str,
    /// Whether to exclude open and aborted transactions.
    pub read_committed: bool,
    pub max_bytes: usize,
    /// Read one batch even if it exceeds the byte limit.
    pub at_least_one: bool,
}

impl Batches {
    /// Reads the offset ranges in `selection`, up to the byte limit.
    ///
    /// # Errors
    /// Fails only if nothing was read before the error.
    pub fn read(
        reader: LogReader<'_>,
        selection: &[(i64, i64)],
        options: ReadOptions<'_>,
    ) -> Result<Batches, ReadFailure> {
        let mut batches = Batches::default();
        let ends = reader.log.watermarks();
        let upper = match options.read_committed {
            true => ends.last_stable_offset,
            false => ends.high_watermark,
        };
        for (first, last) in selection {
            let (from, until) = ((*first).max(batches.next), upper.min(last + 1));
            if from >= until {
                continue;
            }
            let range = ReadRange {
                from,
                upper: until,
                bytes_max: options.max_bytes.saturating_sub(batches.size),
                at_least_one: options.at_least_one && batches.size == 0,
                committed: options.read_committed,
            };
            let (read, aborted) = match reader.read(range) {
                Ok(Records {
                    batches, aborted, ..
                }) => (batches, aborted),
                Err(_) if batches.size > 0 => break,
                Err(error) => return Err(error),
            };
            let is_full = read.next_offset < until;
            batches.add(from, read, &aborted, options.group);
            if is_full {
                break;
            }
        }
        Ok(batches)
    }

    /// Adds the result of a read that started at `from`.
    fn add(&mut self, from: i64, read: LogRead, aborted: &[AbortedTransaction], group: &str) {
        let mut next = from;
        for slice in read.slices {
            let mut at = 0;
            while let Ok(header) = BatchHeader::parse(&slice[at..]) {
                let end = at + header.size_in_bytes();
                self.add_gap(next, header.base_offset);
                next = header.last_offset() + 1;
                let is_aborted = header.is_transactional()
                    && aborted.iter().any(|aborted| {
                        let offsets = aborted.first_offset..=aborted.last_offset;
                        aborted.producer_id == header.producer_id
                            && offsets.contains(&header.base_offset)
                    });
                let is_deliverable = header.record_count > 0
                    && !header.is_control()
                    && !is_aborted
                    && !is_for_other_group(&header, &slice[at..end], group);
                self.found.push(FoundRange {
                    first: header.base_offset,
                    last: header.last_offset(),
                    batch: is_deliverable.then_some(header),
                });
                self.bytes.push(Some((self.slices.len(), at, end)));
                at = end;
            }
            self.size += slice.len();
            self.slices.push(slice);
        }
        self.add_gap(next, read.next_offset);
        self.next = read.next_offset;
    }

    /// Adds a gap for `[from, until)`, whose records were compacted away.
    fn add_gap(&mut self, from: i64, until: i64) {
        if from < until {
            self.found.push(FoundRange {
                first: from,
                last: until - 1,
                batch: None,
            });
            self.bytes.push(None);
        }
    }

    /// The bytes of the batches at these indexes of `found`. Adjacent batches share a slice.
    pub fn take(&self, selection: &[usize]) -> Vec<Slice> {
        let mut slices = Vec::new();
        let mut taken: Option<(usize, usize, usize)> = None;
        let mut finish = |taken: Option<(usize, usize, usize)>| {
            slices.extend(taken.map(|(slice, from, to)| self.slices[slice].part(from, to)));
        };
        for index in selection {
            let Some((slice, from, to)) = self.bytes[*index] else {
                continue;
            };
            match &mut taken {
                Some((before, _, end)) if *before == slice && *end == from => *end = to,
                _ => finish(taken.replace((slice, from, to))),
            }
        }
        finish(taken);
        slices
    }
}

/// Returns those of the sorted `offsets` that have a record in the log.
///
/// # Errors
/// Fails if the log cannot be read.
pub fn existing_offsets(reader: LogReader<'_>, offsets: &[i64]) -> Result<Vec<i64>, ReadFailure> {
    let mut existing = Vec::new();
    let mut left = offsets;
    while let Some(first) = left.first() {
        let read = match reader.read(ReadRange::one_batch(*first)) {
            Ok(records) => records.batches,
            Err(ReadFailure::Storage(StorageError::OffsetOutOfRange { .. })) => {
                left = &left[1..];
                continue;
            }
            Err(error) => return Err(error),
        };
        let batch = read.slices.first();
        let header = batch.and_then(|batch| BatchHeader::parse(batch).ok());
        let (Some(batch), Some(header)) = (batch, header) else {
            left = &left[1..];
            continue;
        };
        let within = left.partition_point(|offset| *offset <= header.last_offset());
        let (in_batch, rest) = left.split_at(within.max(1));
        left = rest;
        if header.is_control() {
            continue;
        }
        if header.record_count == header.last_offset_delta + 1 {
            existing.extend_from_slice(in_batch);
            continue;
        }
        // Compaction has removed some of the batch's records.
        let _ = for_each_record(batch, |record| {
            existing.extend(
                in_batch
                    .binary_search(&record.offset)
                    .ok()
                    .map(|_| record.offset),
            );
            true
        });
    }
    Ok(existing)
}

#[cfg(test)]
mod tests;

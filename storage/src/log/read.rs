//! Reads and verifies committed batches.

use super::PartitionLog;
use super::copy_buffer::CopyBuffer;
use super::segment::Segment;
use super::slice::{ReadForm, Slice};
use super::window::View;
use crate::error::StorageError;
use crate::ids::Offset;
use std::ops::Range;
use std::sync::Arc;

/// The complete batches returned by one read.
#[derive(Debug, Clone)]
pub struct LogRead<S = Slice> {
    /// The batches, in order.
    pub slices: Vec<S>,
    /// Sum of the slices' lengths.
    pub bytes: usize,
    /// The slices hold every batch from `from` up to this offset.
    pub next_offset: Offset,
    /// Whether compaction may have removed batches, so that missing offsets no longer exist.
    pub sparse: bool,
    /// Whether readable data continues in a later segment than the one that holds `from`.
    pub is_behind: bool,
}

impl<S> Default for LogRead<S> {
    fn default() -> LogRead<S> {
        LogRead {
            slices: Vec::new(),
            bytes: 0,
            next_offset: 0,
            sparse: false,
            is_behind: false,
        }
    }
}

impl LogRead {
    /// The same batches in another form.
    pub fn into_form<S: ReadForm>(self) -> LogRead<S> {
        LogRead {
            slices: self.slices.into_iter().map(S::from).collect(),
            bytes: self.bytes,
            next_offset: self.next_offset,
            sparse: self.sparse,
            is_behind: self.is_behind,
        }
    }
}

/// Consecutive batches within one mapping.
struct Part {
    view: View,
    positions: Range<u64>,
    /// The verified bytes if the read keeps them, perhaps followed by a corrupt batch.
    copy: Vec<u8>,
}

impl<S: ReadForm> LogRead<S> {
    fn add(
        &mut self,
        Part {
            view,
            positions,
            mut copy,
        }: Part,
    ) {
        let bytes = (positions.end - positions.start) as usize;
        if bytes > 0 {
            copy.truncate(bytes);
            copy.shrink_to_fit();
            self.bytes += bytes;
            self.slices
                .push(S::of(view.part(positions.start, positions.end), copy));
        }
    }
}

impl PartitionLog {
    /// Reads complete batches, starting with the one that holds `from`, while they lie below
    /// `upper` and fit in `max_bytes`. With `min_one_batch`, returns at least one batch regardless
    /// of its size. As in Kafka, the first batch may start before `from`.
    ///
    /// # Errors
    /// Returns [`StorageError::OffsetOutOfRange`] unless `start ≤ from ≤ end`, and
    /// [`StorageError::Remote`] if `from` is below the local start offset.
    pub fn read(
        &self,
        from: Offset,
        upper: Offset,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Result<LogRead, StorageError> {
        self.read_as(from, upper, max_bytes, min_one_batch)
    }

    /// Like [`PartitionLog::read`], in any form.
    ///
    /// # Errors
    /// See [`PartitionLog::read`].
    pub fn read_as<S: ReadForm>(
        &self,
        from: Offset,
        upper: Offset,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Result<LogRead<S>, StorageError> {
        // In this order, because an erasure ends only after its segments have been replaced.
        let Some(erasure) = self.erasure_of_read(from) else {
            return self.read_stored(from, upper, max_bytes, min_one_batch);
        };
        let read = self.read_stored(from, upper, max_bytes, min_one_batch)?;
        Ok(erasure.hide(read)?.into_form())
    }

    fn read_stored<S: ReadForm>(
        &self,
        from: Offset,
        upper: Offset,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Result<LogRead<S>, StorageError> {
        self.check_open()?;
        let (start, end) = (self.log_start_offset(), self.log_end_offset());
        if from < start || from > end {
            return Err(StorageError::OffsetOutOfRange {
                offset: from,
                start,
                end,
            });
        }
        let mut read = LogRead {
            next_offset: from,
            ..LogRead::default()
        };
        let upper = upper.min(end);
        if from >= upper {
            return Ok(read);
        }
        let segments = self.segments_from(from);
        self.check_local(from)?;
        read.is_behind = segments.get(1).is_some_and(|next| next.base_offset < upper);
        // Finding the position may read from the disk.
        if max_bytes == 0 && !min_one_batch {
            return Ok(read);
        }
        for segment in segments {
            let left = max_bytes.saturating_sub(read.bytes);
            let allow_oversized = min_one_batch && read.bytes == 0;
            let mut part = None;
            let limits = Limits {
                upper,
                max_bytes: left,
                allow_oversized,
            };
            let first = read.next_offset;
            let continues = self.read_segment(&segment, limits, &mut read, &mut part);
            if matches!(continues, Err(StorageError::Corrupt { .. })) && first < read.next_offset {
                let until = self.trusted_until(&segment, first..read.next_offset)?;
                if until < read.next_offset {
                    self.report(until);
                    return match until > from {
                        true => self.read_stored(from, until, max_bytes, min_one_batch),
                        false => continues.map(|_| read),
                    };
                }
            }
            part.into_iter().for_each(|part| read.add(part));
            match self.reporting(read.next_offset, continues) {
                Ok(true) => {}
                Ok(false) => break,
                // Serve the data before the corrupt batch. The next read reports the error.
                Err(_) if read.bytes > 0 => break,
                Err(error) => return Err(error),
            }
        }
        self.cache_policy.record_read(read.bytes as u64);
        Ok(read)
    }

    /// The segment that holds `offset` and those after it.
    pub(super) fn segments_from(&self, offset: Offset) -> Vec<Arc<Segment>> {
        let segments = self.segments.read();
        let after = segments.partition_point(|s| s.base_offset <= offset);
        let first = after.saturating_sub(1);
        // A fetch seldom spans more than two segments.
        segments[first..].iter().take(4).cloned().collect()
    }

    /// Whether `from` lies before the active segment.
    pub fn is_behind(&self, from: Offset) -> bool {
        let segments = self.segments.read();
        self.is_remote(from) || segments.last().is_some_and(|last| from < last.base_offset)
    }

    /// Approximate number of bytes between `from` and the end of the log: a reader's lag.
    pub fn bytes_behind(&self, from: Offset) -> u64 {
        let segments = self.segments.read();
        let after = segments.partition_point(|s| s.base_offset <= from);
        let Some(first) = after.checked_sub(1) else {
            return segments.iter().map(|s| s.bytes()).sum();
        };
        let later: u64 = segments[first + 1..].iter().map(|s| s.bytes()).sum();
        let segment = &segments[first];
        later
            + segment
                .bytes()
                .saturating_sub(segment.position_before(from))
    }
}

struct Limits {
    upper: Offset,
    max_bytes: usize,
    /// Whether the first batch may exceed `max_bytes`.
    allow_oversized: bool,
}

impl PartitionLog {
    /// Adds a segment's batches to `read`, and leaves the last of them in `part`. Returns true if the read
    /// may continue in the next segment.
    fn read_segment<S: ReadForm>(
        &self,
        segment: &Segment,
        Limits {
            upper,
            max_bytes,
            allow_oversized,
        }: Limits,
        read: &mut LogRead<S>,
        part: &mut Option<Part>,
    ) -> Result<bool, StorageError> {
        let end = segment.bytes();
        if end == 0 {
            return Ok(true);
        }
        read.sparse |= segment.is_sparse();
        let first = segment.position_of(read.next_offset)?.unwrap_or(end);
        let mut buffer = CopyBuffer::new(segment, first.saturating_add(max_bytes as u64))?;
        let (mut position, mut epochs) = (first, self.epoch_check());
        while position < end {
            if read.next_offset >= segment.end_offset() {
                return Err(segment.corrupt_batch(position, "the offsets end before the file"));
            }
            if read.next_offset >= upper {
                return Ok(false);
            }
            let header = buffer.header_at(position)?;
            let holds_first = position == first
                && header.base_offset <= read.next_offset
                && read.next_offset <= header.last_offset();
            if !holds_first && !segment.follows(&header, read.next_offset) {
                return Err(segment.corrupt_batch(position, "unexpected offset"));
            }
            if header.base_offset >= upper {
                buffer.verify(&header, position, None)?;
                // Offsets that compaction removed below `upper` count as read.
                read.next_offset = upper;
                return Ok(false);
            }
            let batch_end = position + header.size_in_bytes() as u64;
            let fits = (batch_end - first) as usize <= max_bytes;
            if !(fits || allow_oversized && position == first) {
                return Ok(false);
            }
            if let Some(full) = part.take_if(|part| batch_end > part.view.end()) {
                read.add(full);
            }
            let part = match part {
                Some(part) => part,
                None => part.insert(Part {
                    view: segment.view(position, batch_end)?,
                    positions: position..position,
                    copy: Vec::new(),
                }),
            };
            buffer.verify(&header, position, S::KEEPS_BYTES.then_some(&mut part.copy))?;
            if epochs.is_wrong(&header) {
                return Err(segment.corrupt_batch(position, "unexpected leader epoch"));
            }
            (position, part.positions.end) = (batch_end, batch_end);
            read.next_offset = header.last_offset() + 1;
        }
        match read.next_offset < segment.end_offset().min(upper) {
            true => Err(segment.corrupt_batch(end, "the file ends before this batch")),
            false => Ok(true),
        }
    }
}

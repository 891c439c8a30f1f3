//! Reads committed batches without copying them.

use super::PartitionLog;
use super::copy_buffer::CopyBuffer;
use super::segment::Segment;
use super::slice::Slice;
use super::window::View;
use crate::error::StorageError;
use crate::ids::Offset;
use std::sync::Arc;

/// The complete batches returned by one read.
#[derive(Debug, Clone, Default)]
pub struct LogRead {
    /// Slices of the mapped segments, in order.
    pub slices: Vec<Slice>,
    /// Sum of the slices' lengths.
    pub bytes: usize,
    /// The slices hold every batch from `from` up to this offset.
    pub next_offset: Offset,
    /// Whether compaction may have removed batches, so that missing offsets no longer exist.
    pub sparse: bool,
    /// Whether readable data continues in a later segment than the one that holds `from`.
    pub is_behind: bool,
}

impl LogRead {
    fn add(&mut self, view: &View, from: u64, to: u64) {
        let slice = view.slice_in_file(from, to);
        self.bytes += slice.len();
        self.slices.push(slice);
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
            match read_segment(&segment, upper, left, allow_oversized, &mut read) {
                Ok(true) => {}
                Ok(false) => break,
                // Serve the data before the corrupt batch. The next read reports the error.
                Err(_) if read.bytes > 0 => break,
                Err(error) => return Err(error),
            }
        }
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

/// Adds a segment's batches to `read`. Returns true if the read may continue in the next segment.
fn read_segment(
    segment: &Segment,
    upper: Offset,
    max_bytes: usize,
    mut allow_oversized: bool,
    read: &mut LogRead,
) -> Result<bool, StorageError> {
    if segment.bytes() == 0 {
        return Ok(true);
    }
    read.sparse |= segment.is_sparse();
    let Some(position) = segment.position_of(read.next_offset)? else {
        return Ok(true);
    };
    let end = segment.bytes();
    let mut to = position;
    let mut more = true;
    // The mapping of the last batch, and the position of the first batch read from that mapping.
    let mut part: Option<(View, u64)> = None;
    let mut buffer = CopyBuffer::new(segment, position.saturating_add(max_bytes as u64))?;
    while to < end {
        let header = match buffer.header_at(to) {
            Ok(header) => header,
            Err(_) if to > position => {
                more = false;
                break;
            }
            Err(error) => return Err(error),
        };
        let batch_end = to + header.size_in_bytes() as u64;
        let within = (batch_end - position) as usize <= max_bytes;
        if header.base_offset >= upper && segment.follows(&header, read.next_offset) {
            // Offsets that compaction removed below `upper` count as read.
            read.next_offset = read.next_offset.max(upper);
        }
        if header.base_offset >= upper || !(within || allow_oversized) {
            more = false;
            break;
        }
        let holds_first = to == position
            && header.base_offset <= read.next_offset
            && read.next_offset <= header.last_offset();
        let in_place = holds_first || segment.follows(&header, read.next_offset);
        // Never serve a corrupt batch, but do serve the batches before it.
        match buffer.is_intact(&header, to) {
            Ok(true) if in_place => {}
            _ if to > position => {
                more = false;
                break;
            }
            Ok(_) => return Err(segment.corrupt_batch(to, "invalid checksum or offset")),
            Err(error) => return Err(error),
        }
        if let Some((last, from)) = part.take_if(|(last, _)| batch_end > last.end()) {
            read.add(&last, from, to);
        }
        if part.is_none() {
            part = Some((segment.view(to, batch_end)?, to));
        }
        allow_oversized = false;
        to = batch_end;
        read.next_offset = header.last_offset() + 1;
    }
    if let Some((view, from)) = part {
        read.add(&view, from, to);
    }
    Ok(more)
}

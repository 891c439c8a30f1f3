//! Repairs corrupt ranges of a segment with bytes copied from another replica.
//!
//! Until either replica compacts them, the same records are byte-identical on both. A range between
//! two indexed batches can then be overwritten in place, because the index gives its length and
//! offsets. Otherwise the segment is rewritten ([`PartitionLog::splice`]).

use super::PartitionLog;
use crate::batch::{BatchHeader, batch_crc};
use crate::error::StorageError;
use crate::ids::Offset;

/// The bytes of a segment from one indexed batch up to the next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ByteRange {
    pub(super) segment_base: Offset,
    pub(super) position: u64,
    /// Length of the range.
    pub bytes: usize,
    /// An offset within the first batch.
    pub from: Offset,
    /// Offsets from this one on lie beyond the range.
    pub until: Offset,
    /// Whether compaction may have removed batches from the range.
    pub sparse: bool,
}

impl PartitionLog {
    /// The range that holds `offset`.
    pub fn byte_range_of(&self, offset: Offset) -> Option<ByteRange> {
        let segments = self.segments.read();
        let at = segments
            .partition_point(|s| s.base_offset <= offset)
            .checked_sub(1)?;
        let segment = &segments[at];
        let end = segment.bytes();
        let until = segments
            .get(at + 1)
            .map_or(self.log_end_offset(), |next| next.base_offset);
        let relative = u32::try_from(offset - segment.base_offset).ok()?;
        let (first, next) = segment.closest_entries(relative);
        let absolute = |relative: u32| segment.base_offset + i64::from(relative);
        let position = first.map_or(0, |e| u64::from(e.position));
        Some(ByteRange {
            segment_base: segment.base_offset,
            position,
            bytes: (next.map_or(end, |e| u64::from(e.position)) - position) as usize,
            from: first.map_or(segment.base_offset, |e| absolute(e.relative)),
            until: next.map_or(until, |e| absolute(e.relative)),
            sparse: segment.is_sparse(),
        })
    }

    /// Overwrites `range` with `batches`, the same range as another replica holds it.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the batches do not match the range, or an I/O error.
    pub fn repair(&self, range: &ByteRange, batches: &[u8]) -> Result<(), StorageError> {
        let corrupt = |reason: String| StorageError::corrupt(&self.dir, reason);
        if batches.len() != range.bytes {
            return Err(corrupt(format!(
                "received {} bytes to repair a range of {} bytes",
                batches.len(),
                range.bytes
            )));
        }
        let mut rest = batches;
        let mut next = None;
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest)?;
            let size = header.size_in_bytes();
            let follows = next.map_or(
                header.base_offset <= range.from && range.from <= header.last_offset(),
                |next| header.base_offset == next,
            );
            if size > rest.len() || !follows || batch_crc(&rest[..size]) != header.crc {
                return Err(corrupt(format!(
                    "the replacement batch for offset {} is corrupt",
                    header.base_offset
                )));
            }
            next = Some(header.last_offset() + 1);
            rest = &rest[size..];
        }
        if next.is_none_or(|next| next > range.until) {
            return Err(corrupt(
                "the replacement batches extend beyond the range".to_owned(),
            ));
        }
        let segment = {
            let segments = self.segments.read();
            segments
                .iter()
                .find(|s| s.base_offset == range.segment_base)
                .cloned()
        };
        match segment {
            Some(segment) => segment.overwrite(range.position, batches),
            // The segment was deleted in the meantime and needs no repair.
            None => Ok(()),
        }
    }
}

//! Finds batches in a segment by its sparse index and a sequential scan from there. An incorrect
//! index is rebuilt.

use super::index::{Lookup, OffsetEntry};
use super::segment::Segment;
use super::window::View;
use crate::batch::{BatchHeader, HEADER_BYTES, batch_crc};
use crate::error::StorageError;
use crate::ids::Offset;

impl Segment {
    /// Iterates from the last indexed batch to the end of the segment or the first corrupt batch.
    /// Yields each batch's position, its header and whether it is indexed.
    pub fn tail(&self) -> impl Iterator<Item = Result<(u64, BatchHeader, bool), StorageError>> {
        let last = self.index.read().last_entry();
        let mut position = last.map_or(0, |entry| u64::from(entry.position));
        let mut indexed = last.map(|entry| self.base_offset + i64::from(entry.relative));
        let mut next = self.base_offset;
        let mut failed = false;
        std::iter::from_fn(move || {
            if failed || position >= self.bytes() {
                return None;
            }
            let header = match self.verified_header_at(position) {
                Ok(header) => header,
                Err(error) => {
                    failed = true;
                    return Some(Err(error));
                }
            };
            let was_indexed = indexed.is_some();
            let in_place = match indexed.take() {
                Some(last) => header.last_offset() == last,
                None => self.follows(&header, next),
            };
            if !in_place {
                failed = true;
                return Some(Err(self.corrupt_batch(position, "unexpected offset")));
            }
            let batch = (position, header, was_indexed);
            next = header.last_offset() + 1;
            position += header.size_in_bytes() as u64;
            Some(Ok(batch))
        })
    }

    /// The header of the batch at `position`, and a view that covers at least the header.
    pub fn header_at(&self, position: u64) -> Result<(BatchHeader, View), StorageError> {
        let end = self.bytes();
        let header_end = position + HEADER_BYTES as u64;
        if header_end > end {
            return Err(StorageError::corrupt(self.path(), "position past the end"));
        }
        let view = self.view(position, header_end)?;
        let header = self.parse_header(position, &view.slice(position, header_end))?;
        Ok((header, view))
    }

    /// Parses the header of the batch at `position` from the start of `bytes`.
    pub fn parse_header(&self, position: u64, bytes: &[u8]) -> Result<BatchHeader, StorageError> {
        let header = BatchHeader::parse(bytes)
            .map_err(|e| StorageError::corrupt(self.path(), format!("at byte {position}: {e}")))?;
        if position + header.size_in_bytes() as u64 > self.bytes() {
            return Err(StorageError::corrupt(
                self.path(),
                format!("the batch at byte {position} is truncated"),
            ));
        }
        Ok(header)
    }

    /// The header of the batch at `position`, after verifying its checksum.
    pub fn verified_header_at(&self, position: u64) -> Result<BatchHeader, StorageError> {
        let (header, _) = self.header_at(position)?;
        let end = position + header.size_in_bytes() as u64;
        let batch = self.view(position, end)?.slice(position, end);
        if batch_crc(&batch) == header.crc {
            Ok(header)
        } else {
            Err(self.corrupt_batch(position, "checksum mismatch"))
        }
    }

    /// Position of the batch that contains `offset` or, after compaction, of the first batch after
    /// it. In an uncompacted segment an offset gap means corruption, because no checksum covers
    /// base offsets. The index has no checksum either, and is rebuilt if it is wrong.
    pub fn position_of(&self, offset: Offset) -> Result<Option<u64>, StorageError> {
        let relative = self.relative(offset);
        let (entry, _) = self
            .loaded_index(Lookup::Offset(relative), None)?
            .entries_around(relative);
        let found = self.position_from(entry, offset);
        let Err(error) = &found else {
            return found;
        };
        if entry.is_some()
            && let Ok(position) = self.position_from(None, offset)
        {
            self.rebuild_index(error)?;
            return Ok(position);
        }
        // The offset may lie beyond the corrupt batch.
        self.position_from(self.closest_entries(relative).0, offset)
    }

    /// The index entries around `relative`, including those that are only on disk.
    pub fn closest_entries(&self, relative: u32) -> (Option<OffsetEntry>, Option<OffsetEntry>) {
        let index = self.index.read();
        let all = index.with_all_offsets();
        all.as_ref().unwrap_or(&index).entries_around(relative)
    }

    /// The position of an indexed batch at or before `offset`, or an estimate while that part of the
    /// index is not loaded. Never reads from the disk.
    pub fn position_before(&self, offset: Offset) -> u64 {
        self.index.read().position_before(self.relative(offset))
    }

    /// The distance of `offset` from the base offset, clamped to the range of an index entry.
    pub fn relative(&self, offset: Offset) -> u32 {
        u32::try_from(offset.saturating_sub(self.base_offset).max(0)).unwrap_or(u32::MAX)
    }

    /// Scans for `offset` from an indexed batch, or from the first batch.
    fn position_from(
        &self,
        entry: Option<OffsetEntry>,
        offset: Offset,
    ) -> Result<Option<u64>, StorageError> {
        let mut position = entry.map_or(0, |e| u64::from(e.position));
        let mut last = entry.map(|e| self.base_offset + i64::from(e.relative));
        let mut next = self.base_offset;
        let end = self.bytes();
        while position < end {
            let (header, _) = self.header_at(position)?;
            let in_place = match last.take() {
                Some(last) => header.last_offset() == last,
                None => self.follows(&header, next),
            };
            if !in_place {
                return Err(self.corrupt_batch(position, "unexpected offset"));
            }
            if header.last_offset() >= offset {
                return Ok(Some(position));
            }
            next = header.last_offset() + 1;
            position += header.size_in_bytes() as u64;
        }
        Ok(None)
    }

    /// Whether the last index entry is wrong although all batches up to its position are intact.
    pub fn has_wrong_index(&self) -> bool {
        let Some(entry) = self.index.read().last_entry() else {
            return false;
        };
        let (mut position, mut next) = (0, self.base_offset);
        while position < u64::from(entry.position) {
            match self.verified_header_at(position) {
                Ok(header) if self.follows(&header, next) => {
                    next = header.last_offset() + 1;
                    position += header.size_in_bytes() as u64;
                }
                _ => return false,
            }
        }
        let target = self.verified_header_at(position);
        let misaligned = position > u64::from(entry.position);
        let last = self.base_offset + i64::from(entry.relative);
        misaligned || target.is_ok_and(|h| self.follows(&h, next) && h.last_offset() != last)
    }
}

//! Finds batches in a segment by its sparse index and a sequential scan from there. An incorrect
//! index is rebuilt.

use super::copy_buffer::CopyBuffer;
use super::index::{Lookup, OffsetEntry};
use super::scan::{Boundary, Found, Scan};
use super::segment::Segment;
use crate::batch::BatchHeader;
use crate::error::StorageError;
use crate::ids::Offset;

/// A reader searches this far for the end of a corrupt range, and otherwise waits for the repair.
const SEARCH_BYTES_MAX: u64 = 4 << 20;

/// The result of a scan that verifies every batch.
struct Scanned {
    position: Option<u64>,
    has_met_corruption: bool,
}

impl Segment {
    /// Scans the batches from the last index entry on. The first of them is indexed if there is one.
    pub fn tail(&self) -> Result<Scan<'_>, StorageError> {
        let Some(entry) = self.index.read().last_entry() else {
            return Scan::new(self, self.start());
        };
        let (position, offset) = (u64::from(entry.position), self.last_offset_of(entry));
        let from = self.indexed_start(entry)?;
        Scan::new(self, from.unwrap_or(Boundary { position, offset }))
    }

    fn last_offset_of(&self, entry: OffsetEntry) -> Offset {
        self.base_offset + i64::from(entry.relative)
    }

    /// The header of the batch at `position`. Its checksum is not verified.
    pub fn header_at(&self, position: u64) -> Result<BatchHeader, StorageError> {
        CopyBuffer::new(self, position)?.header_at(position)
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

    /// Position of the batch that contains `offset` or, after compaction, of the first batch after
    /// it. In an uncompacted segment an offset gap means corruption, because no checksum covers
    /// base offsets. The index has no checksum either, and is rebuilt if it is wrong.
    pub fn position_of(&self, offset: Offset) -> Result<Option<u64>, StorageError> {
        let relative = self.relative(offset);
        let (entry, _) = self
            .loaded_index(Lookup::Offset(relative), None)?
            .entries_around(relative);
        let found = self.position_from(entry, offset);
        let Err(error @ StorageError::Corrupt { .. }) = &found else {
            return found;
        };
        let Some(scanned) = self.scan_for(offset)? else {
            return self.position_from(self.closest_entries(relative).0, offset);
        };
        if let Some(entry) = entry.filter(|_| !scanned.has_met_corruption)
            && self.indexed_start(entry)?.is_none()
        {
            self.rebuild_index(error)?;
        }
        Ok(scanned.position)
    }

    /// Finds `offset` without relying on the nearest index entry. `None` if its batch is corrupt.
    fn scan_for(&self, offset: Offset) -> Result<Option<Scanned>, StorageError> {
        let mut scan = Scan::before(self, offset)?;
        scan.search_bytes_max = SEARCH_BYTES_MAX;
        let mut has_met_corruption = false;
        loop {
            let position = match scan.step(None)? {
                Some(Found::Corrupt(range)) if range.end.offset > offset => return Ok(None),
                Some(Found::Corrupt(_)) => {
                    has_met_corruption = true;
                    continue;
                }
                Some(Found::Batch(_, header)) if header.last_offset() < offset => continue,
                Some(Found::Batch(position, _)) => Some(position),
                None => None,
            };
            return Ok(Some(Scanned {
                position,
                has_met_corruption,
            }));
        }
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
        let mut last = entry.map(|entry| self.last_offset_of(entry));
        let (mut next, mut previous) = (self.base_offset, None);
        let (mut buffer, end) = (CopyBuffer::for_headers(self)?, self.bytes());
        while position < end {
            let header = buffer.header_at(position)?;
            let in_place = match last.take() {
                Some(last) => header.base_offset == last - i64::from(header.last_offset_delta),
                None => self.follows(&header, next),
            };
            if !in_place {
                return Err(self.corrupt_batch(position, "unexpected offset"));
            }
            if header.last_offset() >= offset {
                // Only the checksum shows that the previous batch has not held the offset.
                if let Some((skipped, at)) = previous.filter(|_| header.base_offset > offset) {
                    buffer.verify(&skipped, at, None)?;
                }
                return Ok(Some(position));
            }
            (next, previous) = (header.last_offset() + 1, Some((header, position)));
            position += header.size_in_bytes() as u64;
        }
        Ok(None)
    }

    /// Whether the last index entry is wrong although the batches around it are intact.
    pub fn has_wrong_index(&self) -> Result<bool, StorageError> {
        let Some(entry) = self.index.read().last_entry() else {
            return Ok(false);
        };
        if self.indexed_start(entry)?.is_some() {
            return Ok(false);
        }
        let scanned = self.scan_for(self.last_offset_of(entry))?;
        Ok(scanned.is_some_and(|scanned| !scanned.has_met_corruption))
    }
}

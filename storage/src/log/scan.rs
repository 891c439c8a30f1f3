//! Walks through the intact batches of a segment, and past the corrupt ranges between them.
//!
//! After a corrupt batch, the next one has to be searched for. A valid checksum does not suffice then,
//! because a block that holds another block's contents has valid batches too. They end within that block.

use super::copy_buffer::CopyBuffer;
use super::index::OffsetEntry;
use super::segment::Segment;
use crate::bad_block::{self, BLOCK_BYTES};
use crate::batch::{BatchHeader, HEADER_BYTES};
use crate::error::StorageError;
use crate::ids::Offset;
use std::ops::Range;

const WINDOW_BYTES: u64 = 32 * 1024;
/// Where a batch has its format version, and the only one that segments hold.
const MAGIC: (usize, u8) = (16, 2);

/// A boundary between two batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Boundary {
    pub position: u64,
    /// The offsets from this one on follow.
    pub offset: Offset,
}

impl Boundary {
    fn after(header: &BatchHeader, position: u64) -> Boundary {
        Boundary {
            position: position + header.size_in_bytes() as u64,
            offset: header.last_offset() + 1,
        }
    }
}

pub enum Found {
    /// An intact batch, with its position.
    Batch(u64, BatchHeader),
    /// What lies between two intact batches. It has no bytes if the file was cut short.
    Corrupt(Range<Boundary>),
}

pub struct Scan<'a> {
    segment: &'a Segment,
    buffer: CopyBuffer<'a>,
    pub next: Boundary,
    pub end: Boundary,
    is_closed: bool,
    /// A corrupt range that is longer than this extends to the end.
    pub search_bytes_max: u64,
}

impl Segment {
    pub fn start(&self) -> Boundary {
        let offset = self.base_offset;
        Boundary {
            position: 0,
            offset,
        }
    }

    /// During an append, the offset may be ahead of the position.
    pub fn end(&self) -> Boundary {
        let position = self.bytes();
        let offset = self.end_offset();
        Boundary { position, offset }
    }

    /// The start of the batch that `entry` describes, if the header there agrees.
    pub fn indexed_start(&self, entry: OffsetEntry) -> Result<Option<Boundary>, StorageError> {
        let position = u64::from(entry.position);
        let last = self.base_offset + i64::from(entry.relative);
        let header = unless_corrupt(self.header_at(position))?;
        let header = header.filter(|h| h.base_offset == last - i64::from(h.last_offset_delta));
        Ok(header.map(|header| Boundary {
            position,
            offset: header.base_offset,
        }))
    }
}

impl<'a> Scan<'a> {
    pub fn new(segment: &'a Segment, from: Boundary) -> Result<Scan<'a>, StorageError> {
        Ok(Scan {
            is_closed: segment.is_closed(),
            end: segment.end(),
            buffer: CopyBuffer::new(segment, u64::MAX)?,
            next: from,
            search_bytes_max: u64::MAX,
            segment,
        })
    }

    /// Begins at an indexed batch in an earlier block than that of `offset`, or at the start.
    pub fn before(segment: &'a Segment, offset: Offset) -> Result<Scan<'a>, StorageError> {
        let (mut relative, mut distance) = (Some(segment.relative(offset)), 0_u32);
        let mut nearest = None;
        while let Some(entry) = relative.and_then(|relative| segment.closest_entries(relative).0) {
            let position = u64::from(entry.position);
            if position + BLOCK_BYTES <= *nearest.get_or_insert(position)
                && let Some(from) = segment.indexed_start(entry)?
            {
                return Scan::new(segment, from);
            }
            distance = distance.saturating_mul(2).max(1);
            relative = entry.relative.checked_sub(distance);
        }
        Scan::new(segment, segment.start())
    }

    /// Replaces the contents of `copy` with the batch, if one is found.
    pub fn step(&mut self, mut copy: Option<&mut Vec<u8>>) -> Result<Option<Found>, StorageError> {
        let from = self.next;
        if from.position >= self.end.position {
            self.next = self.end;
            let is_short = self.is_closed && from.offset < self.end.offset;
            return Ok(is_short.then_some(Found::Corrupt(from..self.end)));
        }
        copy.iter_mut().for_each(|copy| copy.clear());
        let mut search_from = from.position + 1;
        if let Some(header) = self.header_after(from)? {
            let after = Boundary::after(&header, from.position);
            if unless_corrupt(self.buffer.verify(&header, from.position, copy))?.is_some() {
                self.next = after;
                return Ok(Some(Found::Batch(from.position, header)));
            }
            // Either of two batches that overlap may have the wrong offset.
            if self.segment.is_sparse() && !self.buffer.precedes(&header, after.position) {
                search_from = after.position + 1;
            }
        }
        self.next = self.search(search_from, from)?.unwrap_or(self.end);
        Ok(Some(Found::Corrupt(from..self.next)))
    }

    /// The header at `boundary`, if it is valid and has the offset that is due.
    fn header_after(&mut self, boundary: Boundary) -> Result<Option<BatchHeader>, StorageError> {
        let header = unless_corrupt(self.buffer.header_at(boundary.position))?;
        Ok(header.filter(|header| self.segment.follows(header, boundary.offset)))
    }

    /// The first batch from the position `from` on that certainly follows the one at `corrupt`.
    fn search(&mut self, from: u64, corrupt: Boundary) -> Result<Option<Boundary>, StorageError> {
        let (file, path) = (self.segment.file()?, self.segment.path());
        let until = self
            .end
            .position
            .min(from.saturating_add(self.search_bytes_max));
        let mut window = Vec::new();
        for start in (from..until).step_by(WINDOW_BYTES as usize) {
            let bytes = (WINDOW_BYTES + HEADER_BYTES as u64 - 1).min(self.end.position - start);
            window.resize(bytes as usize, 0);
            bad_block::read_around(&file, path, &mut window, start)?;
            for (bytes, position) in window.windows(HEADER_BYTES).zip(start..) {
                if bytes[MAGIC.0] == MAGIC.1
                    && let Ok(BatchHeader {
                        base_offset: offset,
                        ..
                    }) = BatchHeader::parse(bytes)
                    && (corrupt.offset..self.end.offset).contains(&offset)
                    && self.is_certain(Boundary { position, offset }, corrupt.position)?
                {
                    return Ok(Some(Boundary { position, offset }));
                }
            }
        }
        Ok(None)
    }

    /// Whether intact batches lead from `start` to the end of the segment, or to a further header in a
    /// block that is known to be this file's.
    fn is_certain(&mut self, start: Boundary, corrupt_position: u64) -> Result<bool, StorageError> {
        let block = start.position - start.position % BLOCK_BYTES;
        // The last intact batch has ended in the same block.
        let is_own_block = corrupt_position > block;
        let mut next = start;
        while next.position < self.end.position {
            let Some(header) = self.header_after(next)? else {
                return Ok(false);
            };
            if next != start && (is_own_block || next.position >= block + BLOCK_BYTES) {
                return Ok(true);
            }
            if unless_corrupt(self.buffer.verify(&header, next.position, None))?.is_none() {
                return Ok(false);
            }
            next = Boundary::after(&header, next.position);
        }
        Ok(next == self.end)
    }
}

/// Turns corruption into `None`.
pub fn unless_corrupt<T>(result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match result {
        Err(StorageError::Corrupt { .. }) => Ok(None),
        other => other.map(Some),
    }
}

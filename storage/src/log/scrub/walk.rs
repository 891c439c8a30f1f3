//! Checks the batches of one segment in order: their checksums, and the header fields that no checksum
//! covers. A length is wrong if the checksum or the next header is, a base offset must follow its
//! predecessor, and a leader epoch must be that of the checkpoint.

use super::indexes::Indexes;
use super::uncached::UncachedFile;
use super::{Damage, ScrubStep};
use crate::bad_block::BLOCK_BYTES;
use crate::batch::{BatchHeader, HEADER_BYTES, UNCHECKED_BYTES};
use crate::error::StorageError;
use crate::ids::Offset;
use crate::log::PartitionLog;
use crate::log::segment::Segment;
use crc_fast::{CrcAlgorithm, Digest};
use std::ops::Range;
use std::sync::{Arc, Weak};

/// A batch of a compacted segment that would fit between its neighbours with another base offset too.
#[derive(Debug)]
pub struct LooseBatch {
    pub(super) segment: Weak<Segment>,
    pub(super) position: u64,
    pub base_offset: Offset,
    pub crc: u32,
    /// The offsets between its neighbours.
    pub room: Range<Offset>,
}

/// A batch whose checksum is being computed.
struct Begun {
    header: BatchHeader,
    position: u64,
    sum: Digest,
}

pub struct Walk {
    segment: Weak<Segment>,
    file: UncachedFile,
    indexes: Indexes,
    /// A batch has a larger timestamp than the time index knows.
    has_newer_batch: bool,
    /// The next byte to read.
    position: u64,
    /// The offset after the last intact batch.
    next: Offset,
    /// Whether no batch has been passed, so that the next one may begin below `next`.
    is_first: bool,
    begun: Option<Begun>,
    /// The offset with which the current block begins, unless a batch crosses into it.
    block_offset: Option<Offset>,
    /// The last intact batch of a compacted segment, with its position and the offset after its
    /// predecessor.
    previous: Option<(BatchHeader, u64, Offset)>,
}

impl Walk {
    /// Begins with the batch that holds `offset`.
    pub fn begin(segment: &Arc<Segment>, offset: Offset) -> Result<Walk, StorageError> {
        if offset < segment.base_offset {
            let reason = "the preceding segment is missing";
            return Err(StorageError::corrupt(segment.path(), reason));
        }
        let file = UncachedFile::open(segment.path())?;
        let position = match offset == segment.base_offset {
            true => 0,
            false => segment.position_of(offset)?.unwrap_or(segment.bytes()),
        };
        Ok(Walk {
            segment: Arc::downgrade(segment),
            file,
            indexes: Indexes::read(segment, position, segment.relative(offset))?,
            has_newer_batch: false,
            position,
            next: offset,
            is_first: offset > segment.base_offset,
            begun: None,
            block_offset: position.is_multiple_of(BLOCK_BYTES).then_some(offset),
            previous: None,
        })
    }

    pub fn is_of(&self, segment: &Arc<Segment>) -> bool {
        std::ptr::eq(self.segment.as_ptr(), Arc::as_ptr(segment))
    }

    /// The records below this offset are verified.
    pub fn offset(&self) -> Offset {
        self.next
    }

    /// The first of the verified batches that are [suspect](crate::log::Suspects) if the next is corrupt.
    pub fn suspect(&self) -> Option<Offset> {
        self.block_offset.filter(|offset| *offset < self.next)
    }

    /// Whether the verified batches have shown that an index is wrong.
    pub fn has_wrong_index(&self) -> bool {
        self.has_newer_batch || self.indexes.are_wrong_so_far()
    }

    /// Verifies about `bytes` of the segment, which holds the offsets below `end`.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] for the batch at [`Walk::offset`], or an I/O error.
    pub fn advance(
        &mut self,
        log: &PartitionLog,
        (segment, end): (&Segment, Offset),
        bytes: u64,
        step: &mut ScrubStep,
    ) -> Result<(), StorageError> {
        let (from, length) = (self.position, segment.bytes());
        let to = length.min(from - from % BLOCK_BYTES + bytes.max(2 * BLOCK_BYTES));
        if from < to {
            let chunk = self.file.read(from, to)?;
            self.pass(log, segment, &chunk, step)?;
            if chunk.is_short || to == length && self.position < to {
                return Err(segment.corrupt_batch(self.position, "unreadable or incomplete"));
            }
        }
        if self.position < length {
            return Ok(());
        }
        if self.next < end && !segment.is_sparse() {
            return Err(segment.corrupt_batch(length, "the segment ends too early"));
        }
        if self.has_newer_batch || self.indexes.are_corrupt(segment)? {
            step.damage = Some(Damage::Index(segment.base_offset));
        }
        self.note_room(end, step);
        self.next = self.next.max(end);
        Ok(())
    }

    /// Passes `bytes`, except for an incomplete header at their end.
    fn pass(
        &mut self,
        log: &PartitionLog,
        segment: &Segment,
        mut bytes: &[u8],
        step: &mut ScrubStep,
    ) -> Result<(), StorageError> {
        let mut epochs = log.epoch_check();
        loop {
            let mut batch = match self.begun.take() {
                Some(batch) => batch,
                None if bytes.len() < HEADER_BYTES => return Ok(()),
                None => {
                    let header = segment.parse_header(self.position, bytes)?;
                    let holds_next =
                        (header.base_offset..=header.last_offset()).contains(&self.next);
                    let follows =
                        segment.follows(&header, self.next) || self.is_first && holds_next;
                    if !follows || epochs.is_wrong(&header) {
                        return Err(segment.corrupt_batch(self.position, "wrong offset or epoch"));
                    }
                    let position = self.position;
                    bytes = &bytes[UNCHECKED_BYTES..];
                    self.position += UNCHECKED_BYTES as u64;
                    Begun {
                        header,
                        position,
                        sum: Digest::new(CrcAlgorithm::Crc32Iscsi),
                    }
                }
            };
            let size = batch.header.size_in_bytes() as u64;
            let missing = (batch.position + size - self.position) as usize;
            let part;
            (part, bytes) = bytes.split_at(missing.min(bytes.len()));
            batch.sum.update(part);
            self.position += part.len() as u64;
            if part.len() < missing {
                self.begun = Some(batch);
                return Ok(());
            }
            if batch.sum.finalize() as u32 != batch.header.crc {
                return Err(segment.corrupt_batch(batch.position, "invalid checksum"));
            }
            let last = batch.header.last_offset();
            (self.indexes).pass(&batch.header, batch.position, segment.relative(last));
            self.has_newer_batch |= segment.is_newer_than_index(&batch.header);
            self.note_room(batch.header.base_offset, step);
            let room_start = self.next.min(batch.header.base_offset);
            self.previous =
                segment
                    .is_sparse()
                    .then_some((batch.header, batch.position, room_start));
            (self.next, self.is_first) = (last + 1, false);
            if batch.position / BLOCK_BYTES < self.position / BLOCK_BYTES {
                let begins_block = self.position.is_multiple_of(BLOCK_BYTES);
                self.block_offset = begins_block.then_some(self.next);
            }
            step.bytes += size;
        }
    }

    /// Reports the previous batch if it does not fill the offsets up to `until`.
    fn note_room(&mut self, until: Offset, step: &mut ScrubStep) {
        if let Some((header, position, from)) = self.previous.take()
            && (from < header.base_offset || header.last_offset() + 1 < until)
        {
            step.loose.push(LooseBatch {
                segment: self.segment.clone(),
                position,
                base_offset: header.base_offset,
                crc: header.crc,
                room: from..until,
            });
        }
    }
}

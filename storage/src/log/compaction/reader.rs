//! Reads the batches of a segment sequentially. Bypasses the memory mappings, so that compaction
//! does not evict the data that consumers read.

use crate::bad_block;
use crate::batch::{BatchHeader, HEADER_BYTES, batch_crc};
use crate::deferred_delete::SharedFile;
use crate::error::StorageError;
use crate::ids::Offset;
use crate::log::PartitionLog;
use crate::log::cold_read::Residency;
use crate::log::segment::Segment;
use crate::volume::{Priority, StepSize};
use std::sync::Arc;

/// The most bytes that are read ahead of the next batch.
const READ_BYTES_MAX: u64 = 1 << 20;

/// Verifies each batch's checksum and that offsets increase.
pub struct BatchReader<'a> {
    segment: &'a Segment,
    log: &'a PartitionLog,
    file: Arc<SharedFile>,
    /// File position of `buffer[at..]`; `end` is the end of the segment.
    position: u64,
    end: u64,
    buffer: Vec<u8>,
    at: usize,
    next_offset: Offset,
}

impl<'a> BatchReader<'a> {
    pub fn new(
        log: &'a PartitionLog,
        segment: &'a Segment,
    ) -> Result<BatchReader<'a>, StorageError> {
        Ok(BatchReader {
            file: segment.file()?,
            position: 0,
            end: segment.bytes(),
            buffer: Vec::new(),
            at: 0,
            next_offset: segment.base_offset,
            segment,
            log,
        })
    }

    /// Returns the header and the bytes of the next batch.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] for a corrupt batch. [`BatchReader::next_offset`] gives
    /// its offset.
    pub fn next_batch(&mut self) -> Result<Option<(BatchHeader, &[u8])>, StorageError> {
        if self.position >= self.end && self.next_offset >= self.segment.end_offset() {
            return Ok(None);
        }
        let header = self.verify_next();
        let header = self.log.reporting(self.next_offset, header)?;
        let (at, size) = (self.at, header.size_in_bytes());
        self.at += size;
        self.position += size as u64;
        self.next_offset = header.last_offset() + 1;
        Ok(Some((header, &self.buffer[at..at + size])))
    }

    /// Continues with the batch that holds `offset`, or with the first one after it. `offset` must lie
    /// in the segment, and must not have been read.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if that batch cannot be found.
    pub fn skip_to(&mut self, offset: Offset) -> Result<(), StorageError> {
        if offset == self.next_offset {
            return Ok(());
        }
        let found = self.segment.position_of(offset).and_then(|position| {
            let position = position.unwrap_or(self.end);
            Ok((position, self.segment.header_at(position)?.base_offset))
        });
        let (position, base) = self.log.reporting(offset, found)?;
        let skipped = position.saturating_sub(self.position) as usize;
        self.at = self.buffer.len().min(self.at + skipped);
        (self.position, self.next_offset) = (position, base);
        Ok(())
    }

    fn verify_next(&mut self) -> Result<BatchHeader, StorageError> {
        self.fill(HEADER_BYTES)?;
        let header = self
            .segment
            .parse_header(self.position, &self.buffer[self.at..])?;
        let size = header.size_in_bytes();
        self.fill(size)?;
        let batch = &self.buffer[self.at..self.at + size];
        match batch_crc(batch) == header.crc && self.segment.follows(&header, self.next_offset) {
            true => Ok(header),
            false => Err(self
                .segment
                .corrupt_batch(self.position, "invalid checksum or offset")),
        }
    }

    /// The first offset that has not been read.
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Buffers at least `bytes` from the current position.
    fn fill(&mut self, bytes: usize) -> Result<(), StorageError> {
        let buffered = self.buffer.len() - self.at;
        if buffered >= bytes {
            return Ok(());
        }
        let left = self.end - self.position;
        if bytes as u64 > left {
            return Err(self.segment.corrupt_batch(self.position, "truncated batch"));
        }
        self.buffer.drain(..self.at);
        self.at = 0;
        let ahead = self.log.volume.step_bytes().min(READ_BYTES_MAX);
        let target_len = (bytes as u64).max(ahead).min(left);
        self.buffer.resize(target_len as usize, 0);
        let range = self.position + buffered as u64..self.position + target_len;
        let (from, size) = (range.start, StepSize::of_one_file(range.end - range.start));
        let (file, buffer) = (&self.file, &mut self.buffer[buffered..]);
        // A bad block reads as zeros, and thus fails only the batches in it.
        let mut read = || bad_block::read_around(file, self.segment.path(), buffer, from);
        match Residency::of(file, range) {
            Residency::Evicted => self.log.volume.step(Priority::Background, size, read)?,
            _ => read()?,
        };
        Ok(())
    }
}

//! Reads batches through a buffer that is small enough to stay in the CPU caches.
//!
//! Copying the bytes costs less than mapping the pages, faulting each one in and unmapping them, and
//! reports a bad block as an error.

use super::segment::Segment;
use crate::bad_block;
use crate::batch::{BatchHeader, HEADER_BYTES, UNCHECKED_BYTES};
use crate::deferred_delete::SharedFile;
use crate::error::StorageError;
use crc_fast::{CrcAlgorithm, Digest};
use std::cell::Cell;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

const COPY_BYTES: usize = 128 * 1024;
/// A search for a batch reads this much at a time, because it skips the records.
const SEEK_BYTES: usize = 8 * 1024;

thread_local! {
    /// Buffer that this thread reuses for its next read.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A buffered range of a segment, refilled on demand.
pub struct CopyBuffer<'a> {
    segment: &'a Segment,
    file: Arc<SharedFile>,
    buffer: Vec<u8>,
    /// File position of the buffer; `length` is the number of valid bytes.
    from: u64,
    length: usize,
    /// Read-ahead limit. Bytes beyond it are read only on demand.
    until: u64,
    /// The size of one read.
    step_bytes: usize,
}

impl<'a> CopyBuffer<'a> {
    pub fn new(segment: &'a Segment, until: u64) -> Result<CopyBuffer<'a>, StorageError> {
        let mut buffer = SPARE.take();
        buffer.resize(COPY_BYTES, 0);
        Ok(CopyBuffer {
            segment,
            file: segment.file()?,
            buffer,
            from: 0,
            length: 0,
            until,
            step_bytes: COPY_BYTES,
        })
    }

    /// A buffer for a reader of headers.
    pub fn for_headers(segment: &'a Segment) -> Result<CopyBuffer<'a>, StorageError> {
        let mut buffer = CopyBuffer::new(segment, u64::MAX)?;
        buffer.step_bytes = SEEK_BYTES;
        Ok(buffer)
    }

    pub fn header_at(&mut self, position: u64) -> Result<BatchHeader, StorageError> {
        let segment = self.segment;
        let end = position + HEADER_BYTES as u64;
        if end > segment.bytes() {
            return Err(segment.corrupt_batch(position, "truncated batch"));
        }
        segment.parse_header(position, self.bytes_at(position, end, HEADER_BYTES)?)
    }

    /// Verifies the batch of `header` at `position`, and appends it to `copy`, even if it is corrupt.
    pub fn verify(
        &mut self,
        header: &BatchHeader,
        position: u64,
        mut copy: Option<&mut Vec<u8>>,
    ) -> Result<(), StorageError> {
        let end = position + header.size_in_bytes() as u64;
        let mut sum = Digest::new(CrcAlgorithm::Crc32Iscsi);
        let (mut next, mut unchecked) = (position, UNCHECKED_BYTES);
        while next < end {
            let bytes = self.bytes_at(next, end, unchecked.max(1))?;
            let part = &bytes[..bytes.len().min((end - next) as usize)];
            sum.update(&part[std::mem::take(&mut unchecked)..]);
            if let Some(copy) = &mut copy {
                copy.extend_from_slice(part);
            }
            next += part.len() as u64;
        }
        if sum.finalize() as u32 != header.crc {
            return Err(self.segment.corrupt_batch(position, "checksum mismatch"));
        }
        match self.segment.is_sparse() && !self.precedes(header, end) {
            true => Err(self.segment.corrupt_batch(position, "unexpected offset")),
            false => Ok(()),
        }
    }

    /// Whether the offsets of `header` fit what follows at `position`. Gaps between batches would
    /// otherwise hide a corrupt base offset.
    pub fn precedes(&mut self, header: &BatchHeader, position: u64) -> bool {
        if position == self.segment.bytes() {
            return !self.segment.is_closed()
                || header.last_offset() + 1 == self.segment.end_offset();
        }
        let next = self.header_at(position).ok();
        next.is_none_or(|next| next.base_offset > header.last_offset())
    }

    /// Returns at least `min_len` buffered bytes starting at `position`. The caller will read up to
    /// `end`, which must lie within the segment.
    fn bytes_at(&mut self, position: u64, end: u64, min_len: usize) -> Result<&[u8], StorageError> {
        let copied = self.from..self.from + self.length as u64;
        if position < copied.start || position + min_len as u64 > copied.end {
            let until = self.until.min(self.segment.bytes()).max(end);
            let ahead = self.step_bytes.min((until - position) as usize);
            let needed = ahead.min((end - position) as usize);
            self.length = 0;
            // A bad block among the bytes that are read ahead must not fail this batch.
            let mut length = self
                .file
                .read_at(&mut self.buffer[..ahead], position)
                .unwrap_or(0);
            if length < needed {
                let (path, rest) = (self.segment.path(), &mut self.buffer[length..needed]);
                bad_block::read_exact_at(&self.file, path, rest, position + length as u64)?;
                length = needed;
            }
            (self.from, self.length) = (position, length);
        }
        Ok(&self.buffer[(position - self.from) as usize..self.length])
    }
}

impl Drop for CopyBuffer<'_> {
    fn drop(&mut self) {
        SPARE.set(std::mem::take(&mut self.buffer));
    }
}

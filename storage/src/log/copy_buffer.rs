//! Reads batches through a buffer that is small enough to stay in the CPU caches.
//!
//! A batch's checksum is verified before the batch is sent from the file. Copying the bytes for
//! that costs less than mapping the pages, faulting each one in and unmapping them.

use super::segment::Segment;
use crate::batch::{BatchHeader, HEADER_BYTES, UNCHECKED_BYTES};
use crate::deferred_delete::SharedFile;
use crate::error::StorageError;
use crc_fast::{CrcAlgorithm, Digest};
use std::cell::Cell;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

const COPY_BYTES: usize = 128 * 1024;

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
        })
    }

    pub fn header_at(&mut self, position: u64) -> Result<BatchHeader, StorageError> {
        let segment = self.segment;
        let end = position + HEADER_BYTES as u64;
        if end > segment.bytes() {
            return Err(segment.corrupt_batch(position, "truncated batch"));
        }
        segment.parse_header(position, self.bytes_at(position, end, HEADER_BYTES)?)
    }

    /// Whether the batch at `position` matches the checksum in `header`.
    pub fn is_intact(&mut self, header: &BatchHeader, position: u64) -> Result<bool, StorageError> {
        let end = position + header.size_in_bytes() as u64;
        let mut sum = Digest::new(CrcAlgorithm::Crc32Iscsi);
        let mut next = position + UNCHECKED_BYTES as u64;
        while next < end {
            let bytes = self.bytes_at(next, end, 1)?;
            let part = &bytes[..bytes.len().min((end - next) as usize)];
            sum.update(part);
            next += part.len() as u64;
        }
        Ok(sum.finalize() as u32 == header.crc)
    }

    /// Returns at least `min_len` buffered bytes starting at `position`. The caller will read up to
    /// `end`, which must lie within the segment.
    fn bytes_at(&mut self, position: u64, end: u64, min_len: usize) -> Result<&[u8], StorageError> {
        let copied = self.from..self.from + self.length as u64;
        if position < copied.start || position + min_len as u64 > copied.end {
            let until = self.until.min(self.segment.bytes()).max(end);
            let length = COPY_BYTES.min((until - position) as usize);
            self.length = 0;
            let read = self
                .file
                .read_exact_at(&mut self.buffer[..length], position);
            read.map_err(|e| StorageError::io(self.segment.path(), e))?;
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

//! Reads a batch's records with streaming decompression.

use super::{BatchError, BatchHeader, HEADER_BYTES};
use crate::{Decoder, Framing};
use std::io;

/// A cursor over the records of one batch.
pub struct RecordStream<'a> {
    decoder: Decoder<'a>,
    /// Within the decoder's current chunk.
    position: usize,
    max_bytes: usize,
}

pub fn malformed() -> BatchError {
    BatchError::Invalid("a record is malformed".to_owned())
}

fn decompression_error(error: &io::Error, max: usize) -> BatchError {
    match error.kind() {
        io::ErrorKind::FileTooLarge => BatchError::DecompressedTooLarge { max },
        _ => BatchError::Invalid(format!("decompression: {error}")),
    }
}

/// Decodes a zig-zag variable-length integer of at most `bits`, as the Java client does.
#[inline(always)]
pub fn read_varint<E>(
    bits: u32,
    mut next_byte: impl FnMut() -> Result<u8, E>,
) -> Result<Option<i64>, E> {
    let mut value = 0_u64;
    let mut shift = 0;
    while shift < bits {
        let byte = next_byte()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            let fits = bits == u64::BITS || value >> bits == 0;
            return Ok(fits.then_some((value >> 1) as i64 ^ -((value & 1) as i64)));
        }
        shift += 7;
    }
    Ok(None)
}

impl<'a> RecordStream<'a> {
    /// Opens the records of `batch`, which may decompress to at most `max_bytes`.
    pub fn new(
        header: &BatchHeader,
        batch: &'a [u8],
        max_bytes: usize,
        framing: Framing,
    ) -> Result<RecordStream<'a>, BatchError> {
        let body = batch
            .get(HEADER_BYTES..header.size_in_bytes())
            .ok_or_else(|| BatchError::Corrupt("the batch is truncated".to_owned()))?;
        let decoder = Decoder::new(header.compression()?, body, max_bytes, framing);
        Ok(RecordStream {
            decoder: decoder.map_err(|error| decompression_error(&error, max_bytes))?,
            position: 0,
            max_bytes,
        })
    }

    /// Bytes that were decompressed so far.
    pub fn decompressed_bytes(&self) -> usize {
        self.decoder.decompressed_bytes()
    }

    /// The unread part of the current chunk.
    #[inline]
    pub fn buffered(&self) -> &[u8] {
        &self.decoder.chunk()[self.position..]
    }

    /// Marks `count` of the buffered bytes as read.
    #[inline]
    pub fn consume(&mut self, count: usize) {
        self.position += count;
    }

    /// Whether bytes remain. If so, at least one is buffered.
    pub fn has_more(&mut self) -> Result<bool, BatchError> {
        if self.buffered().is_empty() {
            self.position = 0;
            let advanced = self.decoder.advance();
            advanced.map_err(|error| decompression_error(&error, self.max_bytes))?;
        }
        Ok(!self.buffered().is_empty())
    }

    pub fn byte(&mut self) -> Result<u8, BatchError> {
        let mut byte = 0;
        self.read(1, |part| byte = part[0])?;
        Ok(byte)
    }

    /// Reads the length with which each record begins.
    pub fn record_length(&mut self) -> Result<usize, BatchError> {
        let length = read_varint(u32::BITS, || self.byte())?;
        length.and_then(|l| l.try_into().ok()).ok_or_else(malformed)
    }

    /// Passes the next `count` bytes to `receive`, in parts that are not empty.
    pub fn read(
        &mut self,
        mut count: usize,
        mut receive: impl FnMut(&[u8]),
    ) -> Result<(), BatchError> {
        while count > 0 {
            if !self.has_more()? {
                let reason = "the batch ends before its last record does";
                return Err(BatchError::Invalid(reason.to_owned()));
            }
            let part = count.min(self.buffered().len());
            receive(&self.buffered()[..part]);
            self.consume(part);
            count -= part;
        }
        Ok(())
    }

    /// The next `count` bytes; they are gathered in `copy` if they span chunks.
    pub fn take<'b>(
        &'b mut self,
        count: usize,
        copy: &'b mut Vec<u8>,
    ) -> Result<&'b [u8], BatchError> {
        if count <= self.buffered().len() {
            self.consume(count);
            return Ok(&self.decoder.chunk()[self.position - count..self.position]);
        }
        copy.clear();
        self.read(count, |part| copy.extend_from_slice(part))?;
        Ok(copy)
    }
}

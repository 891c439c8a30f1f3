//! Verifies at startup that no segment has lost its tail.
//!
//! A truncated segment would otherwise be read as if the lost batches had never existed. A segment
//! whose last batches are present but corrupt is opened. Reads of those batches fail, and they are
//! repaired from another replica ([`super::repair`]).

use super::segment::Segment;
use crate::batch::{BatchHeader, batch_crc};
use crate::error::StorageError;
use crate::ids::Offset;
use std::sync::Arc;

/// Checks that each segment ends where the next one starts, and the last one at `end`.
///
/// # Errors
/// Returns [`StorageError::Corrupt`] if a segment is truncated, or an I/O error.
pub fn check(segments: &[Arc<Segment>], end: Offset) -> Result<(), StorageError> {
    let next = segments.iter().skip(1).map(|s| s.base_offset).chain([end]);
    for (segment, next) in segments.iter().zip(next) {
        check_segment(segment, next)?;
        segment.release();
    }
    Ok(())
}

fn check_segment(segment: &Segment, next: Offset) -> Result<(), StorageError> {
    let mut position = 0;
    let mut ends_at = segment.base_offset;
    for batch in segment.tail() {
        match batch {
            Ok((at, header, _)) => {
                position = at + header.size_in_bytes() as u64;
                ends_at = header.last_offset() + 1;
            }
            Err(error @ StorageError::Corrupt { .. })
                if position == 0 && segment.has_wrong_index() =>
            {
                segment.rebuild_index(&error)?;
                return check_segment(segment, next);
            }
            Err(error @ StorageError::Corrupt { .. }) => {
                // If no batch precedes the corrupt one, it is the last indexed batch or the first
                // of the segment.
                let from = position.max(segment.index.read().last_position());
                if !has_full_length(segment, from, next)? {
                    return Err(error);
                }
                tracing::warn!(
                    "corrupt records will be repaired from another replica when they are read: \
                     {error}"
                );
                return Ok(());
            }
            Err(error) => return Err(error),
        }
    }
    if ends_at != next {
        return Err(StorageError::corrupt(
            segment.path(),
            format!("ends before offset {ends_at} instead of {next}"),
        ));
    }
    Ok(())
}

/// Whether a segment with a corrupt batch at `position` still ends with the batch before offset
/// `next`.
fn has_full_length(segment: &Segment, position: u64, next: Offset) -> Result<bool, StorageError> {
    let end = segment.bytes();
    let view = segment.view(position, end)?;
    let bytes = view.slice(position, end);
    if BatchHeader::parse(&bytes).is_ok_and(|header| header.size_in_bytes() == bytes.len()) {
        return Ok(true);
    }
    // The checksum covers neither the length nor the offset.
    if stored_crc(&bytes).is_some_and(|crc| batch_crc(&bytes) == crc) {
        return Ok(true);
    }
    Ok((1..bytes.len()).any(|at| is_valid_tail(&bytes[at..], segment.base_offset, next)))
}

fn stored_crc(batch: &[u8]) -> Option<u32> {
    let crc = batch.get(17..21)?;
    (batch.len() >= crate::batch::HEADER_BYTES)
        .then(|| u32::from_be_bytes([crc[0], crc[1], crc[2], crc[3]]))
}

/// Whether `bytes` is a sequence of valid batches that ends just before `next`.
fn is_valid_tail(mut bytes: &[u8], mut from: Offset, next: Offset) -> bool {
    while let Ok(header) = BatchHeader::parse(bytes) {
        let size = header.size_in_bytes();
        let fits = size <= bytes.len() && header.base_offset >= from && header.last_offset() < next;
        if !fits || batch_crc(&bytes[..size]) != header.crc {
            return false;
        }
        from = header.last_offset() + 1;
        bytes = &bytes[size..];
        if bytes.is_empty() {
            return from == next;
        }
    }
    false
}

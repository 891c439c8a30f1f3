//! Verifies at startup that no segment has lost its tail.
//!
//! A segment whose last batches are corrupt or missing is opened. Reads of those batches fail until they
//! are repaired from another replica ([`super::repair`]).

use super::scan::Found;
use super::segment::Segment;
use crate::error::StorageError;
use crate::ids::Offset;

pub enum Tail {
    Intact,
    /// The batches from this offset on are not all there.
    Corrupt(Offset),
    /// A repair or a direct write has left bytes after the last batch, which ends at this position.
    Padded(u64),
}

/// Checks that `segment` ends at its end offset.
///
/// # Errors
/// Returns [`StorageError::Corrupt`] if its batches are intact but belong to another checkpoint, or an I/O
/// error.
pub fn check(segment: &Segment) -> Result<Tail, StorageError> {
    segment.correct_last_entry()?;
    let (mut scan, end) = (segment.tail()?, segment.end_offset());
    let mut ends_at = segment.base_offset;
    while let Some(found) = scan.step(None)? {
        match found {
            Found::Batch(_, header) => {
                ends_at = header.last_offset() + 1;
                if segment.is_newer_than_index(&header) {
                    segment.rebuild_time_index()?;
                }
            }
            Found::Corrupt(range) if range.start.offset < end => {
                return Ok(Tail::Corrupt(range.start.offset));
            }
            Found::Corrupt(range) if ends_at == end && segment.is_closed() => {
                return Ok(Tail::Padded(range.start.position));
            }
            Found::Corrupt(range) => {
                return Err(segment.corrupt_batch(range.start.position, "unexpected offset"));
            }
        }
    }
    if ends_at != end {
        let reason = format!("ends before offset {ends_at} instead of {end}");
        return Err(StorageError::corrupt(segment.path(), reason));
    }
    Ok(Tail::Intact)
}

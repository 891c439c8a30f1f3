//! Confirms the largest timestamp of a segment, which a start takes from the time index.
//!
//! That file has no checksum, and a timestamp that is too low would let retention delete the segment on
//! every replica. An entry is right if its batch has that timestamp and no later batch has a larger one.

use super::index::Lookup;
use super::scan::{Found, Scan};
use super::segment::Segment;
use crate::batch::BatchHeader;
use crate::error::StorageError;

impl Segment {
    /// Whether the batch of `header` shows that the segment's largest timestamp is too low.
    pub fn is_newer_than_index(&self, header: &BatchHeader) -> bool {
        header.record_count > 0 && header.max_timestamp > self.max_timestamp()
    }

    pub fn rebuild_time_index(&self) -> Result<(), StorageError> {
        let reason = "the time index lacks the largest timestamp";
        self.rebuild_index(&StorageError::corrupt(self.path(), reason))
    }

    /// Corrects the largest timestamp if it was loaded wrongly. The first call reads the batches from
    /// the newest one on, which is usually the last.
    pub fn confirm_max_timestamp(&self) -> Result<(), StorageError> {
        let Some(entry) = *self.unconfirmed_time.lock() else {
            return Ok(());
        };
        drop(self.loaded_index(Lookup::Offset(entry.relative), None)?);
        let named = self.base_offset + i64::from(entry.relative);
        let (mut is_found, mut is_exceeded) = (entry.timestamp < 0, false);
        let mut scan = Scan::before(self, named)?;
        while let Some(found) = scan.step(None)? {
            match found {
                Found::Batch(_, header) => {
                    is_found |=
                        (header.last_offset(), header.max_timestamp) == (named, entry.timestamp);
                    is_exceeded |= self.is_newer_than_index(&header);
                }
                // As at a start, the segment must not appear older than it is.
                Found::Corrupt(_) => self.raise_max_timestamp(self.written_ms()),
            }
        }
        if is_exceeded || !is_found {
            self.rebuild_time_index()?;
            if self.unindexed_from.lock().is_some() {
                self.raise_max_timestamp(self.written_ms());
            }
        }
        *self.unconfirmed_time.lock() = None;
        Ok(())
    }
}

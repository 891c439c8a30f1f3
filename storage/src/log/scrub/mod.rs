//! Verifies what the disk holds of a log, in small steps that bypass the page cache.
//!
//! `uncached` reads the files, `walk` checks the batches of one segment, and `indexes` compares the
//! index files with them. The caller paces the steps, and has the damage repaired.

mod indexes;
mod uncached;
mod walk;

pub use walk::LooseBatch;

use super::PartitionLog;
use super::segment::Segment;
use crate::error::StorageError;
use crate::ids::Offset;
use std::sync::Arc;
use walk::Walk;

/// What a step has found at an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// The batch with this offset is corrupt or unreadable. The next step verifies it again.
    Batch(Offset),
    /// An index of the segment with this offset is. The next step continues with the batches.
    Index(Offset),
}

/// The result of [`Scrub::step`].
#[derive(Debug, Default)]
pub struct ScrubStep {
    /// The bytes of batches that the step has verified.
    pub bytes: u64,
    pub damage: Option<Damage>,
    /// The first offset in the block of a damaged batch, if that whole block may be another log's.
    pub suspect: Option<Offset>,
    /// The batches whose base offsets only another replica can confirm.
    pub loose: Vec<LooseBatch>,
}

/// The verification of one log, up to the end that it had at the beginning.
pub struct Scrub {
    log: Arc<PartitionLog>,
    offset: Offset,
    until: Offset,
    walk: Option<Walk>,
    /// The segment in which a walk has met a wrong index entry before a corrupt batch. The next walk begins
    /// after that entry.
    wrong_index: Option<Offset>,
}

impl Scrub {
    /// Begins with the batch that holds `from`, or with the first local one.
    pub fn new(log: Arc<PartitionLog>, from: Offset) -> Scrub {
        Scrub {
            until: log.log_end_offset(),
            log,
            offset: from,
            walk: None,
            wrong_index: None,
        }
    }

    /// The records below this offset are verified.
    pub fn offset(&self) -> Offset {
        self.offset
    }

    pub fn is_finished(&self) -> bool {
        self.offset.max(self.log.local_start_offset()) >= self.until
    }

    /// Whether other work has used the log's volume recently.
    pub fn is_volume_busy(&self) -> bool {
        self.log.volume.is_busy()
    }

    /// Reads and verifies about `bytes`. Blocks on the disk.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted, or an I/O error that is no bad block. The
    /// call can then be repeated.
    pub fn step(&mut self, bytes: u64) -> Result<ScrubStep, StorageError> {
        self.log.check_open()?;
        let mut step = ScrubStep::default();
        let start = self.log.local_start_offset();
        let walk = self.walk.take().filter(|_| self.offset >= start);
        self.offset = self.offset.max(start);
        let Some((segment, end)) = self.segment() else {
            self.offset = self.until;
            return Ok(step);
        };
        let _pending = self.log.track_read();
        let mut walk = match walk.filter(|walk| walk.is_of(&segment)) {
            Some(walk) => Ok(walk),
            None => Walk::begin(&segment, self.offset),
        };
        let walked = match &mut walk {
            Ok(walk) => walk.advance(&self.log, (&segment, end), bytes, &mut step),
            Err(_) => Ok(()),
        };
        self.offset = walk.as_ref().map_or(self.offset, Walk::offset);
        let suspect = walk.as_ref().ok().and_then(Walk::suspect);
        if walked.is_err() && walk.as_ref().is_ok_and(Walk::has_wrong_index) {
            self.wrong_index = Some(segment.base_offset);
        }
        match walk.and_then(|walk| walked.map(|()| walk)) {
            Ok(walk) => {
                if self.offset >= end && self.wrong_index.take() == Some(segment.base_offset) {
                    step.damage = Some(Damage::Index(segment.base_offset));
                }
                self.walk = Some(walk);
            }
            // Compaction or retention may have replaced or removed the files meanwhile.
            Err(_) if !self.log.has_segment(&segment) => {}
            Err(StorageError::Corrupt { .. }) => {
                self.offset = self.offset.min(end - 1).max(start);
                (step.damage, step.suspect) = (Some(Damage::Batch(self.offset)), suspect);
            }
            Err(error) => return Err(error),
        }
        if !self.log.has_segment(&segment) {
            (step.damage, step.suspect) = (None, None);
        }
        Ok(step)
    }

    /// Continues at the next indexed batch, after damage that cannot be repaired. Blocks on the disk.
    pub fn skip_damage(&mut self) {
        self.walk = None;
        self.offset = match self.segment() {
            Some((segment, end)) => {
                let (_, next) = segment.closest_entries(segment.relative(self.offset));
                next.map_or(end, |next| segment.base_offset + i64::from(next.relative))
            }
            None => self.until,
        }
        .max(self.offset + 1);
    }

    /// The segment that holds the next offset, and the offset at which it ends.
    fn segment(&self) -> Option<(Arc<Segment>, Offset)> {
        let log_end = self.log.log_end_offset();
        let mut segments = self.log.segments_from(self.offset).into_iter();
        let segment = segments.next().filter(|_| self.offset < self.until)?;
        let end = segments.next().map_or(log_end, |next| next.base_offset);
        Some((segment, end))
    }
}

impl PartitionLog {
    /// Gives `batch` the base `offset`, unless compaction has replaced its segment. The caller must then
    /// have the indexes rebuilt. Blocks on the disk.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted, or an I/O error.
    pub fn correct_base_offset(
        &self,
        batch: &LooseBatch,
        offset: Offset,
    ) -> Result<(), StorageError> {
        match batch.segment.upgrade() {
            Some(segment) => self.overwrite(&segment, batch.position, &offset.to_be_bytes()),
            None => Ok(()),
        }
    }

    fn has_segment(&self, segment: &Arc<Segment>) -> bool {
        // The files of a segment are replaced before the list changes.
        let _swap = self.swap_lock.lock();
        let segments = self.segments_from(segment.base_offset);
        segments.first().is_some_and(|s| Arc::ptr_eq(s, segment))
    }
}

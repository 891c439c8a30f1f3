//! Where the log starts: retention, and the removal of what lies below.

use super::segment::Segment;
use super::{PartitionLog, Writer, files};
use crate::error::StorageError;
use crate::ids::Offset;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl PartitionLog {
    /// Whether moving the log start to `offset` would wait for the disk, as segments go with it.
    pub fn start_waits_for_disk(&self, offset: Offset) -> bool {
        let end = self.log_end_offset();
        let moves = self.log_start_offset() < offset && offset <= end;
        moves
            && (offset == end || self.count_below(offset) > 0)
            && *self.marked_start.lock() < offset
    }

    /// Does that waiting beforehand, while the log can be written and read. The move has to be
    /// committed: after a crash the log starts there.
    ///
    /// # Errors
    /// [`StorageError::Closed`] when the log is deleted; I/O errors.
    pub fn prepare_start(&self, offset: Offset) -> Result<(), StorageError> {
        let _there = self.presence.hold()?;
        match self.start_waits_for_disk(offset) {
            true => self.mark_start(offset),
            false => Ok(()),
        }
    }

    /// Notes durably that nothing below `offset` is needed, unless that is noted.
    pub(super) fn mark_start(&self, offset: Offset) -> Result<(), StorageError> {
        let mut marked = self.marked_start.lock();
        if *marked < offset {
            files::mark_log_start(&self.dir, offset)?;
            *marked = offset;
        }
        Ok(())
    }

    /// Moves the log start forward; segments wholly below it are removed, at the end of the log
    /// also the one being written. Going back or past the end is ignored: the start never goes
    /// back. What was removed stays removed after a crash, and an older checkpoint can still be
    /// opened.
    pub fn set_log_start_offset(&self, offset: Offset) -> Result<(), StorageError> {
        let _there = self.presence.hold()?;
        let mut writer = self.writer.lock();
        if offset <= self.log_start_offset() || offset > self.log_end_offset() {
            return Ok(());
        }
        let active_bytes = self.segments.read().last().map_or(0, |s| s.bytes());
        if offset == self.log_end_offset() && active_bytes > 0 {
            self.roll(0);
        }
        if !writer.swapping && self.count_below(offset) > 0 {
            // Before anything changes: this may fail.
            self.mark_start(offset)?;
        }
        self.start.store(offset, Ordering::Release);
        writer.epochs.trim_front(offset);
        writer.epochs_dirty.store(true, Ordering::Release);
        if writer.swapping {
            // Compaction is renaming files; it removes what has to go when it is done.
            return Ok(());
        }
        self.remove_below_start(&mut writer)
    }

    /// Segments wholly below `offset`. A segment ends where the next one begins; the last one
    /// stays.
    fn count_below(&self, offset: Offset) -> usize {
        let segments = self.segments.read();
        let pairs = segments.windows(2);
        pairs
            .take_while(|pair| pair[1].base_offset <= offset)
            .count()
    }

    /// Removes segments wholly below the log start; under the writer's lock.
    pub(super) fn remove_below_start(&self, writer: &mut Writer) -> Result<(), StorageError> {
        let start = self.log_start_offset();
        let count = self.count_below(start);
        if count == 0 {
            return Ok(());
        }
        self.mark_start(start)?;
        self.dir_sync.need();
        let removed: Vec<Arc<Segment>> = self.segments.write().drain(..count).collect();
        for segment in removed {
            self.give_up(writer, segment)?;
        }
        Ok(())
    }

    /// Where the log would start if retention were applied now: only whole segments are given up,
    /// as in Kafka also the one being written if nothing else is left. Negative limits mean
    /// none.
    pub fn retention_candidate(
        &self,
        now_ms: i64,
        retention_ms: i64,
        retention_bytes: i64,
    ) -> Option<Offset> {
        let segments = self.segments.read();
        let mut excess = match u64::try_from(retention_bytes) {
            Ok(limit) => segments
                .iter()
                .map(|s| s.bytes())
                .sum::<u64>()
                .saturating_sub(limit),
            Err(_) => 0,
        };
        let mut start = None;
        let ends = segments.iter().skip(1).map(|s| s.base_offset);
        for (segment, end) in segments.iter().zip(ends.chain([self.log_end_offset()])) {
            let age_ms = now_ms.saturating_sub(segment.retention_timestamp());
            let too_old = retention_ms >= 0 && age_ms > retention_ms;
            let too_much = excess >= segment.bytes() && excess > 0;
            if !segment.is_on_disk() || !(too_old || too_much) {
                break;
            }
            excess = excess.saturating_sub(segment.bytes());
            start = Some(end);
        }
        // Consumers of committed records have not seen what comes later.
        start
            .map(|s| s.min(self.last_stable_offset()))
            .filter(|s| *s > self.log_start_offset())
    }
}

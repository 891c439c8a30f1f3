//! The log start offset: retention, and the removal of segments below it.

use super::files::Mark;
use super::segment::Segment;
use super::{OffsetSet, PartitionLog, WriterGuard, files};
use crate::error::StorageError;
use crate::ids::Offset;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A segment is not rewritten to free fewer deleted bytes.
const PREFIX_BYTES_MIN: u64 = 4 << 20;

/// The records below the log start offset that the first segment still has, if they take more than half
/// of the log's space. In a longer log, the segment is soon deleted as a whole.
#[derive(Debug)]
pub struct DeletedPrefix {
    pub offsets: OffsetSet,
    /// The free space that a rewrite without these records needs.
    pub kept_bytes: u64,
}

impl PartitionLog {
    /// Returns the records that [`PartitionLog::remove_finished`] should remove, once their segment is
    /// closed. Never reads from the disk.
    pub fn deleted_prefix(&self) -> Option<DeletedPrefix> {
        let start = self.log_start_offset();
        let segments = self.segments.read().clone();
        let first = segments.first().filter(|it| it.base_offset < start)?;
        let residue = first.residue_bytes.load(Ordering::Relaxed);
        let deleted = first.position_before(start).saturating_sub(residue);
        let total: u64 = segments.iter().map(|segment| segment.bytes()).sum();
        (deleted > (total / 2).max(PREFIX_BYTES_MIN)).then(|| DeletedPrefix {
            offsets: OffsetSet::new(std::iter::once(0..start)),
            kept_bytes: total.saturating_sub(deleted),
        })
    }

    /// Whether advancing the log start offset to `offset` would block on the disk because it
    /// removes segments.
    pub fn start_waits_for_disk(&self, offset: Offset) -> bool {
        let end = self.log_end_offset();
        let moves = self.log_start_offset() < offset && offset <= end;
        moves
            && (offset == end || self.count_below(offset) > 0)
            && *self.marked_start.lock() < offset
    }

    /// Performs that blocking write in advance, without stalling reads or appends. The new offset
    /// must already be committed, because the log starts there after a crash.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted, or an I/O error.
    pub fn prepare_start(&self, offset: Offset) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        match self.start_waits_for_disk(offset) {
            true => self.mark_start(offset),
            false => Ok(()),
        }
    }

    /// Durably records that nothing below `offset` is needed, unless already recorded.
    pub(super) fn mark_start(&self, offset: Offset) -> Result<(), StorageError> {
        let mut marked = self.marked_start.lock();
        if *marked < offset {
            files::mark(&self.dir, Mark::LogStart, offset)?;
            *marked = offset;
        }
        Ok(())
    }

    /// Advances the log start offset and removes the segments entirely below it, including the
    /// active one if `offset` is the log end offset. An offset below the current start or beyond
    /// the end is ignored. Removed data stays removed after a crash, and an older checkpoint can
    /// still be opened.
    pub fn set_log_start_offset(&self, offset: Offset) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        let mut writer = self.writer.lock();
        if offset <= self.log_start_offset() || offset > self.log_end_offset() {
            return Ok(());
        }
        let active_bytes = self.segments.read().last().map_or(0, |s| s.bytes());
        if offset == self.log_end_offset() && active_bytes > 0 {
            writer.on_disk(|| self.roll(0));
        }
        if !writer.swapping && self.count_below(offset) > 0 {
            // This may fail, so do it before changing any state.
            writer.on_disk(|| self.mark_start(offset))?;
        }
        self.start.store(offset, Ordering::Release);
        writer.epochs.trim_front(offset);
        writer.epochs_dirty.store(true, Ordering::Release);
        if writer.swapping {
            // Compaction is renaming files and will remove the segments when it finishes.
            return Ok(());
        }
        self.remove_below_start(&mut writer)
    }

    /// Performs a committed deletion of the records below `offset`, as far as this replica has them. It
    /// needs no free space.
    ///
    /// # Errors
    /// See [`PartitionLog::set_log_start_offset`].
    pub fn delete_below(&self, offset: Offset) -> Result<(), StorageError> {
        match offset.min(self.log_end_offset()) {
            offset if offset > self.log_start_offset() => self.set_log_start_offset(offset),
            _ => Ok(()),
        }
    }

    /// Counts the segments entirely below `offset`. A segment ends where the next one starts, so
    /// the last one is never counted.
    fn count_below(&self, offset: Offset) -> usize {
        let segments = self.segments.read();
        let pairs = segments.windows(2);
        pairs
            .take_while(|pair| pair[1].base_offset <= offset)
            .count()
    }

    /// Removes the segments entirely below the log start offset. Requires the writer lock.
    pub(super) fn remove_below_start(
        &self,
        writer: &mut WriterGuard<'_>,
    ) -> Result<(), StorageError> {
        let start = self.log_start_offset();
        if self.count_below(start) == 0 {
            return Ok(());
        }
        writer.on_disk(|| self.mark_start(start))?;
        self.remove_below(writer, start)
    }

    /// Removes the segments entirely below `offset`, which is marked durably.
    pub(super) fn remove_below(
        &self,
        writer: &mut WriterGuard<'_>,
        offset: Offset,
    ) -> Result<(), StorageError> {
        assert!(
            offset <= self.local_start_offset(),
            "a segment is removed only after reads have stopped using it"
        );
        let count = self.count_below(offset);
        self.dir_sync.mark_dirty();
        let removed: Vec<Arc<Segment>> = self.segments.write().drain(..count).collect();
        for segment in removed {
            self.retire_segment(writer, segment)?;
        }
        Ok(())
    }

    /// The log start offset that applying retention now would give. Whole remote ranges and segments
    /// are deleted; as in Kafka, that includes the active segment if it is the only one left. The start
    /// moves into a segment only if the cleaner would then free a [`DeletedPrefix`](super::DeletedPrefix).
    /// A negative limit means unlimited.
    pub fn retention_candidate(
        &self,
        now_ms: i64,
        retention_ms: i64,
        retention_bytes: i64,
    ) -> Option<Offset> {
        let units = self.retention_units();
        let total: u64 = units.iter().map(|unit| unit.bytes).sum();
        let mut excess = u64::try_from(retention_bytes).map_or(0, |max| total.saturating_sub(max));
        let mut start = None;
        for unit in units {
            let is_too_old = |timestamp| {
                let timestamp = self.ages.lock().bound(timestamp, unit.end, now_ms);
                retention_ms >= 0 && now_ms.saturating_sub(timestamp) > retention_ms
            };
            let too_old = || is_too_old(unit.timestamp) && unit.confirmed().is_some_and(is_too_old);
            let over_size = excess >= unit.bytes && excess > 0;
            if unit.bytes == 0 || !(over_size || too_old()) {
                let is_outgrown = excess > retention_bytes.unsigned_abs().max(PREFIX_BYTES_MIN);
                if is_outgrown && self.remote_summary().count == 0 {
                    start = unit.offset_at(excess).or(start);
                }
                break;
            }
            excess = excess.saturating_sub(unit.bytes);
            start = Some(unit.end);
        }
        // `read_committed` consumers have not seen the records beyond the last stable offset.
        start
            .map(|s| s.min(self.last_stable_offset()))
            .filter(|s| *s > self.log_start_offset())
    }

    /// The remote ranges, and then the segments that they do not cover, so that no byte counts
    /// twice.
    fn retention_units(&self) -> Vec<RetentionUnit> {
        // Segments first: those that are dropped meanwhile are among the ranges.
        let (segments, log_end) = {
            let segments = self.segments.read();
            (segments.clone(), self.log_end_offset())
        };
        let ranges = self.remote_ranges(self.log_start_offset(), Offset::MAX);
        let uploaded = ranges.last().map(|range| range.end);
        let remote = ranges.iter().map(|range| RetentionUnit {
            end: range.end,
            bytes: range.bytes,
            timestamp: range.retention_timestamp,
            segment: None,
        });
        let ends = segments.iter().skip(1).map(|s| s.base_offset);
        let local = segments.iter().zip(ends.chain([log_end]));
        let local = local.filter(|(_, end)| uploaded.is_none_or(|uploaded| *end > uploaded));
        let local = local.map(|(segment, end)| {
            // Another replica with other segment boundaries may have uploaded a part.
            let inside = uploaded.filter(|uploaded| *uploaded > segment.base_offset);
            let position = inside.and_then(|offset| segment.position_of(offset).ok()?);
            RetentionUnit {
                end,
                bytes: segment.bytes() - position.unwrap_or(0),
                timestamp: segment.retention_timestamp(),
                segment: Some(segment.clone()),
            }
        });
        remote.chain(local).collect()
    }
}

/// Records that retention deletes together.
struct RetentionUnit {
    end: Offset,
    bytes: u64,
    timestamp: i64,
    segment: Option<Arc<Segment>>,
}

impl RetentionUnit {
    /// The base offset of the segment's batch that has the byte at `position`.
    fn offset_at(&self, position: u64) -> Option<Offset> {
        let segment = self.segment.as_ref()?;
        let (mut before, mut after) = (segment.base_offset, self.end);
        while after - before > 1 {
            let middle = before.midpoint(after);
            match segment.position_of(middle).ok()? {
                Some(found) if found <= position => before = middle,
                _ => after = middle,
            }
        }
        let batch = segment.position_of(before).ok()??;
        Some(segment.header_at(batch).ok()?.base_offset)
    }

    /// The timestamp as the batches have it. `None` if they cannot be read now.
    fn confirmed(&self) -> Option<i64> {
        let Some(segment) = &self.segment else {
            return Some(self.timestamp);
        };
        match segment.confirm_max_timestamp() {
            Ok(()) => Some(segment.retention_timestamp()),
            // The file is missing, and must not stop retention for ever.
            Err(StorageError::Corrupt { .. }) => Some(self.timestamp.max(segment.written_ms())),
            Err(error) => {
                tracing::warn!("retention cannot confirm the age of a segment: {error}");
                None
            }
        }
    }
}

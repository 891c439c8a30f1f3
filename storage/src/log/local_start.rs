//! The local start offset, below which this replica has left its records to remote storage.
//!
//! Each replica has its own. It only ever passes offsets that a committed
//! [`RemoteChange::Added`](super::RemoteChange) covers. A replica that is behind may not have applied
//! that change yet, but a leader that is ready has.

use super::checkpoint::LogState;
use super::files::{self, Mark};
use super::segment::Segment;
use super::{PartitionLog, Writer, WriterGuard};
use crate::error::StorageError;
use crate::ids::Offset;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A segment, as the decisions about uploads and local retention see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalSegment {
    pub end: Offset,
    pub bytes: u64,
    /// The largest timestamp, but no later than the last write.
    pub timestamp: i64,
    /// The time from which `retention.ms` counts, which may lie in the future.
    pub retention_timestamp: i64,
    /// The time of the last write.
    pub written_ms: i64,
    pub is_closed: bool,
}

impl PartitionLog {
    /// The first offset that can be read from this replica's disk.
    pub fn local_start_offset(&self) -> Offset {
        let dropped_below = self.local_start.load(Ordering::Acquire);
        dropped_below.max(self.log_start_offset())
    }

    /// Whether the record at `offset` is in the log, but only in remote storage.
    pub fn is_remote(&self, offset: Offset) -> bool {
        self.log_start_offset() <= offset && offset < self.local_start.load(Ordering::Acquire)
    }

    /// Fails if `offset` is below the local start. Call it after taking the segments to read, which
    /// then include those of `offset`.
    pub(super) fn check_local(&self, offset: Offset) -> Result<(), StorageError> {
        match offset < self.local_start.load(Ordering::Acquire) {
            true => Err(StorageError::Remote { offset }),
            false => Ok(()),
        }
    }

    /// The segments that have records, in order.
    pub fn local_segments(&self) -> Vec<LocalSegment> {
        let (segments, now_ms) = (self.segments.read(), super::segment::now_ms());
        let describe = |(i, segment): (usize, &Arc<Segment>)| {
            let next = segments.get(i + 1);
            let end = next.map_or(self.log_end_offset(), |next| next.base_offset);
            let timestamp = segment.retention_timestamp().min(segment.written_ms());
            LocalSegment {
                end,
                bytes: segment.bytes(),
                timestamp: self.ages.lock().bound(timestamp, end, now_ms),
                retention_timestamp: segment.retention_timestamp(),
                written_ms: segment.written_ms(),
                is_closed: next.is_some(),
            }
        };
        let all = segments.iter().enumerate().map(describe);
        all.filter(|segment| segment.bytes > 0).collect()
    }

    /// Whether compaction may have changed records at or after `from`. They differ between
    /// replicas, and must not be uploaded.
    pub fn has_compacted_records(&self, from: Offset) -> bool {
        let state = *self.compaction.lock();
        state.changed_below().max(state.gone_below) > from
    }

    /// The highest offset that may be passed to [`PartitionLog::drop_local`] once a checkpoint
    /// started after this call is durable. Until then, a crash could restore a list of ranges, or a
    /// log end, below that offset.
    pub fn droppable_offset(&self) -> Offset {
        let writer = self.writer.lock();
        if !self.may_drop(&writer) {
            return 0;
        }
        let uploaded = self.remote.read().list.end;
        let active = self.segments.read().last().map_or(0, |s| s.base_offset);
        uploaded.min(active)
    }

    fn may_drop(&self, writer: &Writer) -> bool {
        let is_disabled = self.remote.read().list.is_disabled;
        writer.before_catch_up.is_none() && !writer.swapping && !is_disabled
    }

    /// The local start offset, if it cannot advance any more because tiering is being turned off.
    pub fn final_local_start(&self) -> Option<Offset> {
        let _marked = self.marked_local.lock();
        let writer = self.writer.lock();
        let is_final = self.remote.read().list.is_disabled && writer.before_catch_up.is_none();
        is_final.then(|| self.local_start_offset())
    }

    /// Removes the segments entirely below `offset` whose records are listed as uploaded. See
    /// [`PartitionLog::droppable_offset`] for the precondition. Blocks on the disk.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted, or an I/O error.
    pub fn drop_local(&self, offset: Offset) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        let _swap = self.swap_lock.lock();
        let _marked = self.marked_local.lock();
        self.drop_segments_below(offset.min(self.droppable_offset()))
    }

    /// The offset below which any replica may drop its segments, because committed changes list their
    /// records. It stays 0 once tiering is being turned off.
    pub fn uploaded_offset(&self) -> Offset {
        let list = &self.remote.read().list;
        if list.is_disabled { 0 } else { list.end }
    }

    /// Like [`PartitionLog::drop_local`], for a replica that lags behind and has learned from another one
    /// that the records below `offset` are uploaded. Blocks on the disk.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted, or an I/O error.
    pub fn drop_uploaded(&self, offset: Offset) -> Result<(), StorageError> {
        if offset <= self.local_start_offset() {
            return Ok(());
        }
        let _guard = self.dir_guard.hold()?;
        let _swap = self.swap_lock.lock();
        let _marked = self.marked_local.lock();
        {
            let mut writer = self.writer.lock();
            if writer.swapping || self.remote.read().list.is_disabled {
                return Ok(());
            }
            let has_records = self.segments.read().last().is_some_and(|s| s.is_on_disk());
            if has_records && offset >= self.log_end_offset() {
                writer.on_disk(|| self.roll(0));
            }
        }
        self.drop_segments_below(offset)
    }

    /// Requires `swap_lock` and `marked_local`.
    fn drop_segments_below(&self, offset: Offset) -> Result<(), StorageError> {
        let new_start = {
            let segments = self.segments.read();
            let bases = segments.iter().skip(1).map(|s| s.base_offset);
            bases.take_while(|base| *base <= offset).last()
        };
        let Some(new_start) = new_start else {
            return Ok(());
        };
        // The directory is synced without the writer lock, so that appends continue.
        files::mark(&self.dir, Mark::LocalStart, new_start)?;
        let mut writer = self.writer.lock();
        self.local_start.fetch_max(new_start, Ordering::AcqRel);
        self.remove_below(&mut writer, new_start)
    }

    /// Drops all local data during a catch-up, and continues at `offset`, which is beyond the log
    /// end. The log start offset stays.
    pub(super) fn restart_local_at(
        &self,
        writer: &mut WriterGuard<'_>,
        offset: Offset,
    ) -> Result<(), StorageError> {
        writer.on_disk(|| files::mark(&self.dir, Mark::LocalStart, offset))?;
        if let Some(before) = &mut writer.before_catch_up {
            before.clear_local_segments();
        }
        self.local_start.store(offset, Ordering::Release);
        self.discard_all(writer, offset)
    }
}

/// Advances `state` to the persisted local start offset.
pub(super) fn apply_marked_local_start(
    dir: &Path,
    state: &mut LogState,
) -> Result<(), StorageError> {
    let Some(marked) = files::marked(dir, Mark::LocalStart)? else {
        return Ok(());
    };
    if marked >= state.end_offset {
        super::remove_segments(dir, |_| true)?;
        state.clear_local_segments();
    }
    if marked > state.end_offset {
        // A catch-up that was to start at the mark was interrupted. New appends lie below the mark
        // and must not be treated as dropped at the next startup.
        files::lower_mark(dir, Mark::LocalStart, state.end_offset)?;
    }
    state.local_start = state.local_start.max(marked.min(state.end_offset));
    Ok(())
}

//! Releases the files and mappings of a log. They are opened again on demand.

use super::PartitionLog;
use super::segment::Segment;
use crate::error::StorageError;
use std::sync::Arc;

/// A closed segment keeps its file open until it is synced. A log that rolls more segments than this
/// between two checkpoints should sync them earlier.
const UNSYNCED_SEGMENTS_MAX: usize = 3;

impl PartitionLog {
    /// Closes the files of all synced segments.
    pub fn close_files(&self) {
        self.segments.read().iter().for_each(|s| s.close_file());
    }

    /// Syncs pending data and closes all files. Returns false if no file was open.
    ///
    /// # Errors
    /// The call may be retried after [`StorageError::DiskFull`]. After any other error the file
    /// must not be relied on.
    pub fn sync_and_close_files(&self) -> Result<bool, StorageError> {
        self.sync_and_close(0)
    }

    /// Like [`PartitionLog::sync_and_close_files`], but leaves the active segment alone.
    ///
    /// # Errors
    /// Same as [`PartitionLog::sync_and_close_files`].
    pub fn sync_and_close_old_files(&self) -> Result<bool, StorageError> {
        self.sync_and_close(1)
    }

    /// Whether several closed segments keep their files open because they are not synced.
    pub fn has_many_unsynced_segments(&self) -> bool {
        let oldest = self.closed_segment_before(UNSYNCED_SEGMENTS_MAX);
        oldest.is_some_and(|segment| segment.needs_sync() && segment.has_open_file())
    }

    /// The closed segment that `count` other closed ones follow.
    pub(super) fn closed_segment_before(&self, count: usize) -> Option<Arc<Segment>> {
        self.segments.read().iter().nth_back(count + 1).cloned()
    }

    /// Syncs and closes all segments but the last `kept`.
    fn sync_and_close(&self, kept: usize) -> Result<bool, StorageError> {
        let open: Vec<Arc<Segment>> = {
            let segments = self.segments.read();
            let older = &segments[..segments.len().saturating_sub(kept)];
            let open = older.iter().filter(|segment| segment.has_open_file());
            open.cloned().collect()
        };
        // The directory must not be deleted during a sync, which writes the indexes.
        let Ok(_guard) = self.dir_guard.hold() else {
            return Ok(false);
        };
        let caching = self.caching_for_full_sync();
        for segment in &open {
            match self.volume.count_sync(|| segment.sync(caching)) {
                // There is no descriptor or no space for the indexes.
                Err(StorageError::DiskFull { .. }) => segment.sync_batches_and_release(caching)?,
                synced => synced.map(|()| segment.release())?,
            }
        }
        Ok(!open.is_empty())
    }

    /// Unmaps windows that were not used recently, so that an idle partition costs no address space
    /// and no resident pages. Also ages the record of consumer reads.
    pub fn release_idle(&self) {
        self.read_activity.tick();
        self.recent.release_idle();
        self.segments.read().iter().for_each(|s| s.release_idle());
    }
}

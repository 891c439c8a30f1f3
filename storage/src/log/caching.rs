//! Decides whether written batches stay in the page cache.
//!
//! Filling the cache with pages that are never read costs more processor time than the write itself. A
//! follower without consumers therefore keeps nothing. On a fast volume, no replica keeps speculative writes
//! unless its segments are being read: consumers at the end of the log get [`super::recent`] batches, and a
//! reader that misses them loses little. On a slow volume, that reader would take the producers' bandwidth.

use super::PartitionLog;
use super::segment::Segment;
use super::write::Caching;
use crate::error::StorageError;
use crate::ids::Offset;
use crate::volume::Transfer;
use std::io::IoSlice;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

/// Each byte that is read from a segment keeps this many later ones in the cache. A reader that keeps pace
/// thus finds everything there, whereas a single miss changes little.
const KEPT_PER_READ_BYTE: u64 = 2;
const KEPT_BYTES_MAX: u64 = 256 << 20;

/// The state of the decision for one log.
#[derive(Default)]
pub struct CachePolicy {
    /// The next speculative bytes that stay in the cache.
    kept_bytes: AtomicU64,
    allows_direct_writes: AtomicBool,
}

impl CachePolicy {
    /// Records that `bytes` were read from a segment.
    pub fn record_read(&self, bytes: u64) {
        let raised = |kept| {
            (kept < KEPT_BYTES_MAX).then(|| KEPT_BYTES_MAX.min(kept + bytes * KEPT_PER_READ_BYTE))
        };
        let _ = (self.kept_bytes).try_update(Ordering::Relaxed, Ordering::Relaxed, raised);
    }

    /// Returns whether readers are expected for a write of `bytes`.
    fn record_write(&self, bytes: u64) -> bool {
        let lowered = |kept: u64| (kept > 0).then(|| kept.saturating_sub(bytes));
        let before = (self.kept_bytes).try_update(Ordering::Relaxed, Ordering::Relaxed, lowered);
        before.is_ok()
    }
}

impl PartitionLog {
    /// Lets speculative writes that need no caching [bypass the cache](super::direct).
    pub fn allow_direct_writes(&self) {
        (self.cache_policy.allows_direct_writes).store(true, Ordering::Relaxed);
    }

    /// A direct write blocks its thread until the volume has taken it.
    pub(super) fn may_write_directly(&self) -> bool {
        self.cache_policy
            .allows_direct_writes
            .load(Ordering::Relaxed)
            && !self.volume.is_slow()
    }

    /// Like [`Segment::write_directly`]. The volume measures the write, and so learns if it is slow.
    pub(super) fn write_directly(
        &self,
        segment: &Segment,
        slices: &[IoSlice<'_>],
        at: u64,
    ) -> Result<Option<u64>, StorageError> {
        let began = Instant::now();
        let end = segment.write_directly(slices, at)?;
        if let Some(end) = end {
            self.volume.record_commit(Transfer {
                bytes: end - at,
                began,
                ended: Instant::now(),
                round_trips: Some(1),
            });
        }
        Ok(end)
    }

    /// The policy for batches that are written when they are applied.
    pub(super) fn caching(&self) -> Caching {
        // Every replica reads its own log to compact it.
        match self.has_readers() || self.is_compacted() {
            true => Caching::Keep,
            false => Caching::Drop,
        }
    }

    /// The policy for a sync of all published data.
    pub(super) fn caching_for_full_sync(&self) -> Caching {
        self.recording(self.caching(), self.log_end_offset())
    }

    /// The policy for a speculative write of `bytes` that ends before the offset `end`.
    pub(super) fn caching_for_speculative(&self, bytes: u64, end: Offset) -> Caching {
        let is_read = self.cache_policy.record_write(bytes);
        let caching = match is_read || self.is_compacted() || self.volume.is_slow() {
            true => self.caching(),
            false => Caching::Drop,
        };
        self.recording(caching, end)
    }

    /// Records that `caching` applies to batches before the offset `end`, and returns it.
    pub(super) fn recording(&self, caching: Caching, end: Offset) -> Caching {
        if caching == Caching::Drop {
            self.dropped_below.fetch_max(end, Ordering::Relaxed);
        }
        caching
    }

    /// Whether the batch at `offset` was written while no reader needed the cache, so reading it may
    /// hit the disk.
    pub fn may_have_left_cache(&self, offset: Offset) -> bool {
        offset < self.dropped_below.load(Ordering::Relaxed)
    }

    /// Counts one periodic check, and returns whether [`PartitionLog::end_direct_writes`] is due.
    pub fn check_direct_writes(&self) -> bool {
        let segments = self.segments.read();
        segments.last().is_some_and(|last| last.direct.check_idle())
    }

    /// Cuts the padding of direct writes off the active segment. Blocks on the disk.
    ///
    /// # Errors
    /// Returns an I/O error, after which the padding remains and does no harm.
    pub fn end_direct_writes(&self) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        let active = self.segments.read().last().cloned();
        active.map_or(Ok(()), |active| active.end_direct_writes())
    }
}

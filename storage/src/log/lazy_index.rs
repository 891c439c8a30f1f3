//! Loads a segment's index when a lookup needs it, rebuilds it if it is corrupt, and frees it when
//! it is idle. Appends and async workers take the index's lock, so neither a load nor the bulk of a
//! rebuild holds it.

use super::index::{Lookup, OffsetEntry, SegmentIndex, TimeEntry};
use super::scan::{Boundary, Found, Scan};
use super::segment::Segment;
use crate::error::StorageError;
use crate::ids::Offset;
use crate::volume::Volume;
use parking_lot::{Mutex, RwLockReadGuard};
use std::sync::atomic::{AtomicU32, Ordering};

/// Entry interval of a rebuilt index: the default of `index.interval.bytes`.
const REBUILD_INTERVAL_BYTES: u32 = 4096;

/// An index is freed after this many idle checks without a lookup, which take a minute or more. It
/// outlives the descriptor, because readers of many segments would otherwise load it for each fetch.
pub(super) const IDLE_CHECKS_MAX: u32 = 12;

#[derive(Default)]
pub struct IndexUse {
    /// Held while the index is loaded, rebuilt or freed. Lock it first.
    loading: Mutex<()>,
    /// Whether the paths of the index files may belong to another segment. Held while a rebuilt
    /// index is written. Lock it before the index.
    is_detached: Mutex<bool>,
    idle_checks: AtomicU32,
}

impl Segment {
    /// Whether finding `offset` needs no index file.
    pub fn has_index_for(&self, offset: Offset) -> bool {
        self.index
            .read()
            .is_loaded(Lookup::Offset(self.relative(offset)))
    }

    /// The index, with the entries for `lookup`. May block on the disk. Each single read counts as
    /// pending on `volume`, so that a long rebuild is not taken for a read that hangs.
    pub fn loaded_index(
        &self,
        lookup: Lookup,
        volume: Option<&'static Volume>,
    ) -> Result<RwLockReadGuard<'_, SegmentIndex>, StorageError> {
        self.index_use.idle_checks.store(0, Ordering::Relaxed);
        let index = self.index.read();
        if index.is_loaded(lookup) {
            return Ok(index);
        }
        drop(index);
        let _loading = self.index_use.loading.lock();
        if !self.index.read().is_loaded(lookup) {
            let loaded = {
                let _pending = volume.map(|volume| volume.reads.begin());
                SegmentIndex::load_sample(&self.index, lookup)
            };
            match loaded {
                Err(error @ StorageError::Corrupt { .. }) => self.rebuild(&error, volume)?,
                other => other?,
            }
        }
        Ok(self.index.read())
    }

    /// Frees most of the index if no lookup has used it during the last calls. Never waits.
    pub fn release_idle_index(&self) {
        if self.index_use.idle_checks.fetch_add(1, Ordering::Relaxed) >= IDLE_CHECKS_MAX
            && let Some(_loading) = self.index_use.loading.try_lock()
            && let Some(mut index) = self.index.try_write()
            && !self.needs_sync()
        {
            index.unload();
            self.index_use.idle_checks.store(0, Ordering::Relaxed);
        }
    }

    /// Prevents rebuilds, because the files are about to be removed or replaced. A remaining reader
    /// that cannot load the index scans the segment instead.
    pub fn detach_index(&self) {
        *self.index_use.is_detached.lock() = true;
    }

    /// Rebuilds the index if its last entry is wrong.
    pub fn correct_last_entry(&self) -> Result<(), StorageError> {
        match self.has_wrong_index()? {
            true => self.rebuild_index(&StorageError::corrupt(self.path(), "wrong index entry")),
            false => Ok(()),
        }
    }

    /// Rebuilds an incorrect index from the intact batches.
    ///
    /// # Errors
    /// Fails if the segment cannot be read.
    pub fn rebuild_index(&self, error: &StorageError) -> Result<(), StorageError> {
        let _loading = self.index_use.loading.lock();
        self.rebuild(error, None)
    }

    fn rebuild(
        &self,
        error: &StorageError,
        volume: Option<&'static Volume>,
    ) -> Result<(), StorageError> {
        if *self.index_use.is_detached.lock() {
            return Ok(());
        }
        tracing::warn!("rebuilding the index: {error}");
        let mut rebuilt = self.index.read().emptied();
        let (next, corrupt) = self.index_from(self.start(), &mut rebuilt, volume)?;
        let is_detached = self.index_use.is_detached.lock();
        if *is_detached {
            return Ok(());
        }
        let mut index = self.index.write();
        let corrupt = corrupt.or(self.index_from(next, &mut rebuilt, volume)?.1);
        *self.unindexed_from.lock() = corrupt;
        match corrupt.is_none() && index.is_sealed() {
            true => self.set_max_timestamp(rebuilt.last_timestamp()),
            false => self.raise_max_timestamp(rebuilt.last_timestamp()),
        }
        // The scan misses the corrupt batches, and one that is just being published.
        if corrupt.is_some() || !index.is_sealed() {
            rebuilt.keep_latest_of(&index);
        }
        if index.is_sealed() {
            rebuilt.seal();
        }
        *index = rebuilt;
        drop(index);
        if let Err(error) = SegmentIndex::persist(&self.index) {
            tracing::warn!("cannot write the rebuilt index; a later sync will retry: {error}");
        }
        self.mark_written();
        Ok(())
    }

    /// Adds the batches after `from` to `index`. Returns their end, and the first corrupt offset.
    fn index_from(
        &self,
        from: Boundary,
        index: &mut SegmentIndex,
        volume: Option<&'static Volume>,
    ) -> Result<(Boundary, Option<Offset>), StorageError> {
        let (mut scan, mut corrupt) = (Scan::new(self, from)?, None);
        loop {
            let _pending = volume.map(|volume| volume.reads.begin());
            let next = scan.next;
            let (position, header) = match scan.step(None)? {
                Some(Found::Batch(position, header)) => (position, header),
                Some(Found::Corrupt(range)) => {
                    corrupt.get_or_insert(range.start.offset);
                    continue;
                }
                None => return Ok((next, corrupt)),
            };
            let offset = OffsetEntry {
                relative: self.relative(header.last_offset()),
                position: position as u32,
            };
            let is_newer = header.record_count > 0 && header.max_timestamp > index.last_timestamp();
            let time = is_newer.then_some(TimeEntry {
                timestamp: header.max_timestamp,
                relative: offset.relative,
            });
            let bytes = header.size_in_bytes() as u64;
            index.add(offset, time, bytes, REBUILD_INTERVAL_BYTES);
        }
    }
}

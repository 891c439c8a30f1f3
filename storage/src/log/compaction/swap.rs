//! Swaps a rewritten segment in for the segments it replaces. A crash at any point leaves either
//! the old segments or enough to complete the swap at the next startup:
//!
//! 1. The complete and durable `N.cleaned`, `N.spliced` or `N.repaired` is renamed to `N.swap`. This is the
//!    commit point.
//! 2. The files of the old segments are removed, except `N.log`. `N.txnswap`, if present, is
//!    renamed to `N.txnindex`.
//! 3. `N.swap` is renamed over `N.log`.
//! 4. The indexes of the new segment are written. If they are missing, they are rebuilt at startup.
//!
//! Readers of an old segment keep its file alive through their open handle.

use super::ClosedSegment;
use super::crash_point;
use super::rewrite::{CLEANED, REPAIRED, SPLICED, TXN_SWAP};
use crate::error::StorageError;
use crate::ids::Offset;
use crate::log::files::{named_by_offset, sync_dir};
use crate::log::index::SegmentIndex;
use crate::log::inspect::{SegmentPart, SegmentReader};
use crate::log::segment::{Segment, file_name, remove_files};
use crate::log::{PartitionLog, list_segments};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Suffix of a segment that replaces those it overlaps.
const SWAP: &str = "swap";
const INDEXES: [&str; 3] = ["index", "timeindex", "txnindex"];
/// Indexes that can be rebuilt from the segment alone.
const REBUILDABLE: [&str; 2] = ["index", "timeindex"];

impl PartitionLog {
    /// Replaces `old` with `new`, which is durable at the path `written`. Returns false if `old`
    /// are no longer closed segments of the log. The tombstones and markers that the swap drops lie
    /// below `gone_below`, and all batches that it changes below `changed_below`.
    ///
    /// # Errors
    /// Returns an I/O error. After an error past the commit point, nothing is compacted or removed
    /// until [`PartitionLog::resume_swap`] or the next startup completes the swap.
    pub(super) fn swap(
        &self,
        new: Segment,
        written: &Path,
        old: &[ClosedSegment],
        (gone_below, changed_below): (Offset, Offset),
    ) -> Result<bool, StorageError> {
        let Some((_, end)) = old.last() else {
            return Ok(false);
        };
        // From here on, gaps below this offset are legitimate, whether or not the swap completes.
        self.update_compaction_state(|state| {
            if new.is_sparse() {
                state.add_gaps(*end, changed_below);
            }
            state.gone_below = state.gone_below.max(gone_below);
        })?;
        let _swap = self.swap_lock.lock();
        {
            let mut writer = self.writer.lock();
            // During a catch-up, checkpoints record the earlier state. Its active segment must not
            // change unless it is empty.
            let catching_up = writer
                .before_catch_up
                .as_ref()
                .is_some_and(|b| b.segment_bytes > 0);
            let replaceable = old.iter().all(|(segment, _)| self.may_be_replaced(segment));
            if writer.swapping || catching_up || !replaceable || self.index_of(old).is_none() {
                return Ok(false);
            }
            self.check_open()?;
            for (segment, _) in old {
                writer.on_disk(|| segment.pin())?;
            }
            writer.swapping = true;
        }
        let new = Arc::new(new);
        let renamed = self.commit_swap(&new, written, old);
        self.end_swap(new, old, renamed)
    }

    /// Completes a swap that a failed write has interrupted, if there is one. Blocks on the disk.
    ///
    /// # Errors
    /// Returns an I/O error. After [`StorageError::DiskFull`], the call may be repeated.
    pub fn resume_swap(&self) -> Result<(), StorageError> {
        if self.writer.read().interrupted_swap.is_none() {
            return Ok(());
        }
        let _guard = self.dir_guard.hold()?;
        let _swap = self.swap_lock.lock();
        let Some((new, old)) = self.writer.lock().interrupted_swap.take() else {
            return Ok(());
        };
        if self.index_of(&old).is_none() {
            // A catch-up has discarded all segments meanwhile.
            self.writer.lock().swapping = false;
            return Ok(());
        }
        let bases = old.iter().skip(1).map(|(s, _)| s.base_offset);
        let renamed = finish(&self.dir, new.base_offset, bases).map_err(SwapError::AfterCommit);
        self.end_swap(new, &old, renamed).map(drop)
    }

    /// Makes the segments in memory match the files. Requires `swap_lock`.
    fn end_swap(
        &self,
        new: Arc<Segment>,
        old: &[ClosedSegment],
        renamed: Result<(), SwapError>,
    ) -> Result<bool, StorageError> {
        let mut writer = self.writer.lock();
        if renamed.is_ok()
            && let Some(index) = self.index_of(old)
        {
            for (segment, _) in old {
                let reach = segment.aborts_reach.load(Ordering::Acquire);
                new.aborts_reach.fetch_max(reach, Ordering::AcqRel);
            }
            let mut segments = self.segments.write();
            segments.splice(index..index + old.len(), [new.clone()]);
        }
        drop(writer);
        if renamed.is_ok()
            && let Err(error) = SegmentIndex::write_atomically(&new.index)
        {
            tracing::warn!(
                "cannot write the indexes of a compacted segment; they will be rebuilt at the \
                 next startup: {error}"
            );
        }
        writer = self.writer.lock();
        match renamed {
            Ok(()) => {
                writer.swapping = false;
                self.dir_sync.mark_dirty();
                self.remove_below_start(&mut writer)?;
                Ok(true)
            }
            Err(SwapError::BeforeCommit(error)) => {
                writer.swapping = false;
                Err(error)
            }
            Err(SwapError::AfterCommit(error)) => {
                let is_retriable = matches!(error, StorageError::DiskFull { .. });
                writer.interrupted_swap = is_retriable.then(|| (new, old.to_vec()));
                Err(error)
            }
        }
    }

    /// The position of `old` in the segment list, if they are still adjacent closed segments.
    fn index_of(&self, old: &[ClosedSegment]) -> Option<usize> {
        let segments = self.segments.read();
        let (first, end) = (&old.first()?.0, old.last()?.1);
        let index = segments.iter().position(|s| Arc::ptr_eq(s, first))?;
        let current = segments.get(index..index + old.len())?;
        let same = current.iter().zip(old).all(|(s, (o, _))| Arc::ptr_eq(s, o));
        let next = segments.get(index + old.len())?;
        (same && next.base_offset == end).then_some(index)
    }

    fn commit_swap(
        &self,
        new: &Segment,
        written: &Path,
        old: &[ClosedSegment],
    ) -> Result<(), SwapError> {
        let swap = new.path().with_extension(SWAP);
        // Make the new file's name durable before committing to it.
        sync_dir(&self.dir).map_err(SwapError::BeforeCommit)?;
        crash_point::passed();
        std::fs::rename(written, &swap)
            .map_err(|e| SwapError::BeforeCommit(StorageError::io(written, e)))?;
        let bases = old.iter().skip(1).map(|(s, _)| s.base_offset);
        finish(&self.dir, new.base_offset, bases).map_err(SwapError::AfterCommit)
    }
}

enum SwapError {
    /// The swap failed before the commit point and changed nothing.
    BeforeCommit(StorageError),
    /// The swap failed after the commit point, so disk and memory disagree.
    AfterCommit(StorageError),
}

/// Performs the steps after the commit point. Idempotent.
fn finish(
    dir: &Path,
    base: Offset,
    replaced: impl Iterator<Item = Offset>,
) -> Result<(), StorageError> {
    sync_dir(dir)?;
    crash_point::passed();
    let log = dir.join(file_name(base, "log"));
    let swap = log.with_extension(SWAP);
    let io = |e: io::Error| StorageError::write(&log, e);
    remove_files(&log, &REBUILDABLE).map_err(io)?;
    let aborted = log.with_extension(TXN_SWAP);
    match std::fs::rename(&aborted, log.with_extension("txnindex")) {
        // Already renamed before a crash, or there are no aborted transactions.
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        done => done.map_err(io)?,
    }
    crash_point::passed();
    for base in replaced {
        let path = dir.join(file_name(base, "log"));
        remove_files(&path, &["log"]).map_err(io)?;
        crash_point::passed();
        remove_files(&path, &INDEXES).map_err(io)?;
        crash_point::passed();
    }
    sync_dir(dir)?;
    std::fs::rename(&swap, &log).map_err(io)?;
    crash_point::passed();
    sync_dir(dir)
}

/// Completes or discards a swap that a crash interrupted. Call it before opening any segment.
///
/// # Errors
/// Returns an I/O error.
pub fn recover(dir: &Path) -> Result<(), StorageError> {
    remove_all(dir, &[CLEANED, REPAIRED, SPLICED])?;
    for (base, path) in named_by_offset(dir, SWAP)? {
        let end = end_of(&path)?.unwrap_or(base);
        let replaced = list_segments(dir)?
            .into_iter()
            .filter(|b| base < *b && *b < end);
        finish(dir, base, replaced)?;
    }
    Ok(())
}

/// Removes compaction's temporary files, for use when their segments are removed.
///
/// # Errors
/// Returns an I/O error.
pub fn remove_temp_files(dir: &Path) -> Result<(), StorageError> {
    remove_all(dir, &[CLEANED, REPAIRED, SPLICED, SWAP, TXN_SWAP])
}

/// Whether a repair or a refresh is writing a segment from the batches of another replica.
///
/// # Errors
/// Returns an I/O error.
pub fn has_foreign_rewrite(dir: &Path) -> Result<bool, StorageError> {
    Ok(!named_by_offset(dir, REPAIRED)?.is_empty() || !named_by_offset(dir, SPLICED)?.is_empty())
}

fn remove_all(dir: &Path, suffixes: &[&str]) -> Result<(), StorageError> {
    for suffix in suffixes {
        for (_, path) in named_by_offset(dir, suffix)? {
            std::fs::remove_file(&path).map_err(|e| StorageError::io(&path, e))?;
        }
    }
    Ok(())
}

/// The offset after the last intact batch of a file. If later ones are corrupt, the old segments that hold
/// their offsets stay.
fn end_of(path: &Path) -> Result<Option<Offset>, StorageError> {
    let (mut reader, mut end) = (SegmentReader::open(path)?, None);
    while let Some(part) = reader.next_part()? {
        if let SegmentPart::Batch(batch) = part {
            end = Some(batch.header.last_offset() + 1);
        }
    }
    Ok(end)
}

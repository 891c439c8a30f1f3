//! Protects the segments that the journal references, and releases them after a checkpoint.
//!
//! A start reads the batches of [speculative writes](super::speculative) from their segments. Such a
//! segment is therefore not deleted, replaced or truncated until a later checkpoint is durable.

use super::segment::Segment;
use super::{PartitionLog, WriterGuard};
use crate::error::StorageError;
use crate::ids::Offset;
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl PartitionLog {
    /// Records that a durable checkpoint covers the entries up to `applied`, so the journal no
    /// longer references them.
    pub fn mark_checkpointed(&self, applied: u64) {
        self.settled.fetch_max(applied + 1, Ordering::AcqRel);
    }

    /// Whether the journal no longer references `segment`.
    pub(super) fn is_unreferenced(&self, segment: &Segment) -> bool {
        segment.referenced_until() <= self.settled.load(Ordering::Acquire)
    }

    /// Whether the file of a closed segment may be replaced: neither the journal nor a checkpoint
    /// references a position in it.
    pub(super) fn may_be_replaced(&self, segment: &Segment) -> bool {
        self.is_unreferenced(segment) && !segment.is_tail_frozen()
    }

    /// The base offset of the first segment whose file must not be replaced yet.
    pub fn replaceable_before(&self) -> Offset {
        let segments = self.segments.read();
        let first = segments.iter().find(|s| !self.may_be_replaced(s));
        first.map_or(Offset::MAX, |segment| segment.base_offset)
    }

    /// Makes the closed segments replaceable. `checkpoint` must take a checkpoint of this log that has
    /// the batches of all unapplied entries instead of references, and wait until it is durable. Those
    /// entries may never be applied, for example if a snapshot is about to replace them.
    ///
    /// # Errors
    /// Returns the error of `checkpoint`, or an I/O error.
    pub fn release_closed_segments(
        &self,
        mut checkpoint: impl FnMut() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let referenced = self.closed_segments_that(|segment| !self.is_unreferenced(segment));
        // A write may have begun before its segment was closed.
        drop(self.speculating.lock());
        checkpoint()?;
        for segment in &referenced {
            self.writer.lock().speculative.forget(segment);
            segment.forget_references();
        }
        self.remove_unreferenced()?;
        let truncated = {
            let writer = self.writer.lock();
            // During a catch-up, checkpoints record the lengths from before it.
            if writer.before_catch_up.is_some() {
                return Ok(());
            }
            self.closed_segments_that(|s| {
                s.is_tail_frozen() && self.is_unreferenced(s) && s.written_end() <= s.bytes()
            })
        };
        if !truncated.is_empty() {
            // The first checkpoint may record their lengths, which would not fit a replacement.
            checkpoint()?;
            truncated.iter().for_each(|segment| segment.unfreeze_tail());
        }
        Ok(())
    }

    fn closed_segments_that(&self, holds: impl Fn(&Segment) -> bool) -> Vec<Arc<Segment>> {
        let segments = self.segments.read();
        let closed = segments.iter().rev().skip(1);
        closed.filter(|segment| holds(segment)).cloned().collect()
    }

    /// Whether the journal may reference any segment of this log.
    pub fn is_referenced(&self) -> bool {
        let writer = self.writer.lock();
        let segments = self.segments.read();
        let mut all = segments.iter().chain(&writer.speculative.retired);
        all.any(|segment| !self.is_unreferenced(segment))
    }

    /// Whether a checkpoint covering the entries up to `applied` would allow retired segments to be
    /// removed.
    pub fn has_removable_segments(&self, applied: u64) -> bool {
        let writer = self.writer.read();
        let mut retired = writer.speculative.retired.iter();
        retired.any(|segment| segment.referenced_until() <= applied.saturating_add(1))
    }

    /// Removes retired segments that the journal no longer references, and truncates closed
    /// segments to their published length.
    ///
    /// # Errors
    /// Returns an I/O error. The next call retries.
    pub fn remove_unreferenced(&self) -> Result<(), StorageError> {
        let is_due = |s: &Segment| s.written_end() > s.bytes() && self.is_unreferenced(s);
        let (to_truncate, retired) = {
            let mut writer = self.writer.lock();
            let retired = &mut writer.speculative.retired;
            let retired = retired.extract_if(.., |segment| self.is_unreferenced(segment));
            (self.closed_segments_that(is_due), Vec::from_iter(retired))
        };
        if to_truncate.is_empty() && retired.is_empty() {
            return Ok(());
        }
        let _guard = self.dir_guard.hold()?;
        for segment in retired {
            self.retire_segment(&mut self.writer.lock(), segment)?;
        }
        for segment in to_truncate {
            segment.truncate_to_published()?;
            segment.close_file();
        }
        Ok(())
    }

    /// Removes the files of a segment that has left the log, immediately or once the journal no
    /// longer references it.
    pub(super) fn retire_segment(
        &self,
        writer: &mut WriterGuard<'_>,
        segment: Arc<Segment>,
    ) -> Result<(), StorageError> {
        let removed = self
            .is_unreferenced(&segment)
            .then(|| writer.on_disk(|| remove(segment.clone())));
        match removed {
            // `remove_unreferenced` repeats a removal that the disk has rejected.
            None | Some(Err(StorageError::DiskFull { .. })) => {
                writer.speculative.retired.push(segment)
            }
            Some(removed) => removed?,
        }
        Ok(())
    }
}

/// Removes a segment's files. Their blocks are freed when the last handle is closed, which can take
/// a second on file systems mounted with `discard`. A large segment is therefore closed on a
/// separate thread.
fn remove(segment: Arc<Segment>) -> Result<(), StorageError> {
    const LARGE_BYTES: u64 = 16 << 20;
    let is_large = segment.bytes() >= LARGE_BYTES;
    let indexes = ["index", "timeindex", "txnindex"].iter();
    let indexes = indexes.filter(|_| is_large);
    let indexes = indexes.map(|suffix| File::open(segment.path().with_extension(suffix)));
    let indexes: Vec<File> = indexes.filter_map(Result::ok).collect();
    let removed = segment.remove();
    removed.map_err(|e| StorageError::write(segment.path(), e))?;
    if is_large {
        let thread = std::thread::Builder::new().name("segment-end".to_owned());
        // If the thread cannot be spawned, the files are closed here.
        let _ = thread.spawn(move || drop((segment, indexes)));
    }
    Ok(())
}

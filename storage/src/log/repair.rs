//! Replaces the corrupt batches of a segment with those of other replicas.
//!
//! A [`Repair`] names the offsets that it lacks, and takes them in any number of steps from any sources.
//! Until either replica compacts them, the same records are byte-identical on both, and are overwritten in
//! place. Otherwise the segment is [rewritten](super::compaction::SegmentRewrite).

use super::PartitionLog;
use super::compaction::SegmentRewrite;
use super::index::Lookup;
use super::scan::{Boundary, Found, Scan, unless_corrupt};
use super::segment::Segment;
use crate::bad_block;
use crate::batch::{BatchHeader, batch_crc};
use crate::error::StorageError;
use crate::ids::Offset;
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

/// All batches that a source holds from the first missing offset up to `until`.
#[derive(Debug, Clone, Default)]
pub struct RemoteBatches {
    pub bytes: Vec<u8>,
    pub until: Offset,
    /// Whether compaction may have changed them.
    pub is_sparse: bool,
    /// The source log's [`PartitionLog::gone_below`].
    pub gone_below: Offset,
}

/// A repair in progress. Dropping it keeps the batches that were overwritten.
pub struct Repair(Method);

type CorruptRange = (Arc<Segment>, Range<Boundary>);

enum Method {
    InPlace(Arc<Segment>, Range<Boundary>),
    Rewrite(Box<SegmentRewrite>),
}

impl Repair {
    /// The offsets that are needed next. Those below the log start offset need no batches.
    pub fn missing(&self) -> Range<Offset> {
        match &self.0 {
            Method::InPlace(_, range) => range.start.offset..range.end.offset,
            Method::Rewrite(rewrite) => rewrite.missing.clone(),
        }
    }
}

impl PartitionLog {
    /// Begins to repair the corrupt batches that hold `offset`, or else those shortly before it. Returns
    /// `None` if there are none. Blocks on the disk.
    ///
    /// # Errors
    /// Returns an I/O error.
    pub fn begin_repair(&self, offset: Offset) -> Result<Option<Repair>, StorageError> {
        let found = self.corrupt_range(offset)?;
        Ok(found.map(|(segment, range)| Repair(Method::InPlace(segment, range))))
    }

    pub(super) fn corrupt_range(
        &self,
        offset: Offset,
    ) -> Result<Option<CorruptRange>, StorageError> {
        let Some((segment, end)) = self.segment_of(offset)? else {
            return Ok(None);
        };
        let mut scan = Scan::before(&segment, offset)?;
        scan.end = end;
        let mut corrupt = None;
        while scan.next.offset <= offset
            && let Some(found) = scan.step(None)?
        {
            if let Found::Corrupt(range) = found {
                corrupt = Some(range);
            }
        }
        Ok(corrupt.map(|range| (segment.clone(), range)))
    }

    /// Up to `max_bytes` of the corrupt range that begins at `offset`, for [`merge_copies`](super::merge_copies).
    /// Empty if none does, or if compaction may have changed the batches. Blocks on the disk.
    ///
    /// # Errors
    /// Returns an I/O error.
    pub fn corrupt_bytes(&self, offset: Offset, max_bytes: usize) -> Result<Vec<u8>, StorageError> {
        let mut bytes = Vec::new();
        if let Some((segment, Range { start, end })) = self.corrupt_range(offset)?
            && start.offset == offset
            && !segment.is_sparse()
        {
            bytes.resize(max_bytes.min((end.position - start.position) as usize), 0);
            bad_block::read_around(
                &**segment.file()?,
                segment.path(),
                &mut bytes,
                start.position,
            )?;
        }
        Ok(bytes)
    }

    /// Adds `batches`, and returns the repair unless it is complete. `checkpoint` must take a checkpoint
    /// of this log, and wait until it is durable. Blocks on the disk.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the batches cannot be used, or an I/O error.
    pub fn continue_repair(
        &self,
        repair: Repair,
        mut batches: RemoteBatches,
        checkpoint: impl FnMut() -> Result<(), StorageError>,
    ) -> Result<Option<Repair>, StorageError> {
        let headers = self.verify_remote(&mut batches.bytes)?;
        let missing = repair.missing();
        let is_replacing = matches!(&repair.0, Method::Rewrite(r) if r.replaces_all(&missing));
        let rewrite = match repair.0 {
            method if !is_replacing && self.may_miss_tombstones(&missing, &batches) => {
                drop(method);
                self.release_for_rewrite(missing.start, checkpoint)?;
                SegmentRewrite::of_all_below(self, missing.end, batches.gone_below)?
            }
            Method::InPlace(segment, mut range) => {
                if fits(&segment, &range, &headers, &batches) {
                    match self.overwrite(&segment, range.start.position, &batches.bytes) {
                        // The disk may reject these blocks, and accept those of a new file.
                        Err(error @ StorageError::Io { .. }) => {
                            tracing::warn!("cannot repair the segment in place: {error}");
                        }
                        written => {
                            written?;
                            range.start.position += batches.bytes.len() as u64;
                            range.start.offset = batches.until;
                            let is_left = range.start != range.end;
                            return Ok(is_left.then_some(Repair(Method::InPlace(segment, range))));
                        }
                    }
                }
                self.release_for_rewrite(missing.start, checkpoint)?;
                SegmentRewrite::of(self, segment)?
            }
            Method::Rewrite(rewrite) => rewrite.add(self, &headers, &batches)?,
        };
        Ok(rewrite.map(|rewrite| Repair(Method::Rewrite(Box::new(rewrite)))))
    }

    /// Writes the intact batch that holds `offset` again if its leader epoch is wrong, or if `is_forced`
    /// because only the page cache may have it. Returns whether it has. Blocks on the disk.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the batch is not intact, or an I/O error.
    pub fn restore_batch(&self, offset: Offset, is_forced: bool) -> Result<bool, StorageError> {
        let Some((segment, _)) = self.segment_of(offset)? else {
            return Ok(false);
        };
        let (mut scan, mut batch) = (Scan::before(&segment, offset)?, Vec::new());
        let (mut epochs, mut is_written) = (self.epoch_check(), false);
        while scan.next.offset <= offset
            && let Some(found) = scan.step(Some(&mut batch))?
        {
            let (position, mut header) = match found {
                Found::Batch(position, header) => (position, header),
                Found::Corrupt(range) => return Err(self.report_range(&segment, range.start)),
            };
            if epochs.correct(&mut header, &mut batch)
                || is_forced && header.last_offset() >= offset
            {
                self.overwrite(&segment, position, &batch)?;
                is_written = true;
            }
        }
        Ok(is_written)
    }

    /// Rebuilds those indexes of the segment of `offset` that are known to be incomplete or corrupt.
    /// Returns whether there were any. Blocks on the disk.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if batches have to be repaired first, or an I/O error.
    pub fn restore_indexes(&self, offset: Offset) -> Result<bool, StorageError> {
        let Some((segment, _)) = self.segment_of(offset)? else {
            return Ok(false);
        };
        let is_incomplete = segment.unindexed_from.lock().is_some();
        if is_incomplete {
            let _guard = self.dir_guard.hold()?;
            let cause = StorageError::corrupt(segment.path(), "the index lacks repaired batches");
            segment.rebuild_index(&cause)?;
            let further = *segment.unindexed_from.lock();
            further.into_iter().for_each(|offset| self.report(offset));
        }
        let is_lost = unless_corrupt(segment.txn_index.read().entries())?.is_none();
        if is_lost {
            self.close_segment_of(offset);
            let _guard = self.dir_guard.hold()?;
            self.rebuild_aborted_index(&segment)?;
            self.write_aborted_index(&segment)?;
        }
        Ok(is_incomplete || is_lost)
    }

    /// Writes all indexes of the segment of `offset` again. Blocks on the disk.
    ///
    /// # Errors
    /// See [`PartitionLog::restore_indexes`].
    pub fn rebuild_indexes(&self, offset: Offset) -> Result<(), StorageError> {
        if let Some((segment, _)) = self.segment_of(offset)? {
            let _guard = self.dir_guard.hold()?;
            segment.rebuild_index(&StorageError::corrupt(
                segment.path(),
                "an index is corrupt",
            ))?;
            let mut aborted = segment.txn_index.write();
            if let Some(entries) = unless_corrupt(aborted.entries())? {
                aborted.replace(entries.to_vec());
                segment.mark_written();
            }
            drop(aborted);
            self.write_aborted_index(&segment)?;
        }
        self.restore_indexes(offset).map(drop)
    }

    /// An idle log may take no checkpoint for days, so a repair writes the file itself.
    fn write_aborted_index(&self, segment: &Arc<Segment>) -> Result<(), StorageError> {
        let _swap = self.swap_lock.lock();
        match self.is_listed(segment) {
            true => segment.sync_aborted(),
            false => Ok(()),
        }
    }

    /// Whether the log still has `segment`. Call it with the lock of swaps.
    pub(super) fn is_listed(&self, segment: &Arc<Segment>) -> bool {
        self.segments.read().iter().any(|s| Arc::ptr_eq(s, segment))
    }

    /// Gives a closed segment whose file has been deleted one of zeros, which are corrupt batches.
    fn replace_lost_file(&self, segment: &Arc<Segment>) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        let _swap = self.swap_lock.lock();
        if self.is_listed(segment) && segment.has_lost_file() {
            let path = segment.path();
            tracing::error!("{} is missing", path.display());
            let created = File::create_new(path).and_then(|file| file.set_len(segment.bytes()));
            created.map_err(|e| StorageError::write(path, e))?;
            self.dir_sync.mark_dirty();
            segment.release();
        }
        Ok(())
    }

    /// The segment that holds `offset`, with its index loaded, and its exact end.
    pub(super) fn segment_of(
        &self,
        offset: Offset,
    ) -> Result<Option<(Arc<Segment>, Boundary)>, StorageError> {
        self.check_open()?;
        let found = self.segments_from(offset).into_iter().next();
        let holds = |s: &Arc<Segment>| (s.base_offset..s.end_offset()).contains(&offset);
        let Some(segment) = found.filter(holds) else {
            return Ok(None);
        };
        if segment.has_lost_file() {
            self.replace_lost_file(&segment)?;
        }
        drop(segment.loaded_index(Lookup::Offset(segment.relative(offset)), None)?);
        let _writer = self.writer.lock();
        let end = segment.end();
        Ok(Some((segment, end)))
    }

    /// Returns the headers of `batches`, and corrects their leader epochs.
    pub(super) fn verify_remote(
        &self,
        mut batches: &mut [u8],
    ) -> Result<Vec<BatchHeader>, StorageError> {
        let (mut headers, mut epochs) = (Vec::new(), self.epoch_check());
        while !batches.is_empty() {
            let mut header = BatchHeader::parse(batches)?;
            let split = batches.split_at_mut_checked(header.size_in_bytes());
            let Some((batch, rest)) = split.filter(|(batch, _)| batch_crc(batch) == header.crc)
            else {
                let reason = format!(
                    "the replacement for offset {} is corrupt",
                    header.base_offset
                );
                return Err(StorageError::corrupt(&self.dir, reason));
            };
            epochs.correct(&mut header, batch);
            headers.push(header);
            batches = rest;
        }
        Ok(headers)
    }

    /// Whether the source may have dropped a tombstone among the `missing` offsets, although this log still
    /// has older records of its key.
    fn may_miss_tombstones(&self, missing: &Range<Offset>, batches: &RemoteBatches) -> bool {
        let own = *self.compaction.lock();
        missing.start > self.log_start_offset()
            && batches.gone_below.min(missing.end) > missing.start.max(own.clean_until)
            && batches.gone_below > own.gone_below
    }

    /// Makes the segments up to that of `offset` replaceable.
    fn release_for_rewrite(
        &self,
        offset: Offset,
        checkpoint: impl FnMut() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.close_segment_of(offset);
        let closed_before = self.active_base_offset();
        self.release_closed_segments(checkpoint)?;
        match offset < closed_before {
            true => Ok(()),
            false => Err(StorageError::corrupt(
                &self.dir,
                "the repair waits for a catch-up",
            )),
        }
    }
}

/// Whether `batches` are the bytes with which the corrupt `range` has begun, as far as that can be told.
fn fits(
    segment: &Segment,
    range: &Range<Boundary>,
    headers: &[BatchHeader],
    batches: &RemoteBatches,
) -> bool {
    let after = |next, h: &BatchHeader| (h.base_offset == next).then(|| h.last_offset() + 1);
    let is_contiguous = headers.iter().try_fold(range.start.offset, after) == Some(batches.until);
    let position = range.start.position + batches.bytes.len() as u64;
    let by_offset = batches.until.cmp(&range.end.offset);
    !(segment.is_sparse() || batches.is_sparse || headers.is_empty())
        && is_contiguous
        && by_offset.is_le()
        && by_offset == position.cmp(&range.end.position)
}

//! Writes a closed segment again, from its intact batches and those of other replicas. A repair needs that
//! if the replicas have compacted differently, or if the file has lost its end.

use super::rewrite::{CleanedSegment, REPAIRED};
use super::splice::pad_to;
use crate::batch::{BatchHeader, HEADER_BYTES};
use crate::deferred_delete;
use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset};
use crate::log::scan::{Boundary, Found, Scan, unless_corrupt};
use crate::log::segment::Segment;
use crate::log::txn_index::LOST_FILE;
use crate::log::{PartitionLog, RemoteBatches, files, transactions};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

/// Batches that are taken from a source although they are intact, because the source has dropped the
/// tombstones that would delete some of them.
#[derive(Clone, Copy, Default)]
struct Superseded {
    until: Offset,
    /// No source may have dropped fewer tombstones.
    gone_below: Offset,
}

/// A file that is removed unless it has been renamed.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = deferred_delete::remove_file(&self.0);
    }
}

pub struct SegmentRewrite {
    /// The offsets that a source has to supply next.
    pub missing: Range<Offset>,
    old: Arc<Segment>,
    /// Where the old segment continues.
    next: Boundary,
    new: CleanedSegment,
    file: Temporary,
    /// That of the last batch.
    epoch: LeaderEpoch,
    superseded: Superseded,
    /// The new segment may lack tombstones below this offset.
    gone_below: Offset,
}

type Step = Result<Option<SegmentRewrite>, StorageError>;

impl SegmentRewrite {
    /// Like the other steps, this returns `None` once the segment is replaced.
    pub fn of(log: &PartitionLog, old: Arc<Segment>) -> Step {
        SegmentRewrite::begin(log, old, Superseded::default())
    }

    /// Replaces all batches below `until`, oldest first, so that no deleted record is ever visible.
    pub fn of_all_below(log: &PartitionLog, until: Offset, gone_below: Offset) -> Step {
        let first = log.segments.read().first().cloned();
        let superseded = Superseded { until, gone_below };
        first.map_or(Ok(None), |old| SegmentRewrite::begin(log, old, superseded))
    }

    pub fn replaces_all(&self, offsets: &Range<Offset>) -> bool {
        offsets.end <= self.superseded.until
    }

    fn begin(log: &PartitionLog, old: Arc<Segment>, superseded: Superseded) -> Step {
        let (base, interval) = (old.base_offset, log.config.read().index_interval_bytes);
        let mut new = {
            let _guard = log.dir_guard.hold()?;
            CleanedSegment::create(&log.dir, base, REPAIRED, interval)?
        };
        new.is_sparse = old.is_sparse();
        let rewrite = SegmentRewrite {
            missing: base..superseded.until.clamp(base, old.end_offset()),
            next: old.start(),
            file: Temporary(new.path().to_owned()),
            epoch: 0,
            gone_below: 0,
            superseded,
            old,
            new,
        };
        rewrite.advance(log)
    }

    /// Adds the verified `batches` of a source.
    pub fn add(
        mut self,
        log: &PartitionLog,
        headers: &[BatchHeader],
        batches: &RemoteBatches,
    ) -> Step {
        let unusable = |reason| Err(StorageError::corrupt(&log.dir, reason));
        let is_superseded = self.replaces_all(&self.missing) && !batches.bytes.is_empty();
        if is_superseded && batches.gone_below < self.superseded.gone_below {
            return unusable("the source has records that another replica has deleted");
        }
        let bytes_max = log.config.read().segment_bytes.max(self.old.bytes());
        let mut rest = &batches.bytes[..];
        for header in headers {
            let (batch, later) = rest.split_at(header.size_in_bytes());
            rest = later;
            // A source's filler batches may cross any bounds.
            if header.is_filler() {
                continue;
            }
            if header.base_offset < self.new.next_offset || header.last_offset() >= self.missing.end
            {
                return unusable("a replacement overlaps an intact batch");
            }
            let is_tail =
                self.missing.end == self.old.end_offset() && !self.replaces_all(&self.missing);
            if is_tail && self.new.bytes() >= bytes_max {
                self.missing.end = header.base_offset;
                log.split_lost_tail(&self.old, header.base_offset)?;
                self.next = self.old.end();
                break;
            }
            self.write(header, batch)?;
        }
        self.missing.start = batches.until.min(self.missing.end);
        self.gone_below = self
            .gone_below
            .max(batches.gone_below.min(self.missing.start));
        self.advance(log)
    }

    fn write(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), StorageError> {
        self.epoch = header.leader_epoch;
        if !self.new.is_sparse {
            pad_to(&mut self.new, header.base_offset, self.epoch)?;
        }
        self.new.write(header, batch)
    }

    /// Copies the intact batches up to the next corrupt range, once nothing is missing before them.
    fn advance(mut self, log: &PartitionLog) -> Step {
        let old = self.old.clone();
        let (mut scan, mut batch) = (Scan::new(&old, self.next)?, Vec::new());
        let mut epochs = log.epoch_check();
        while self.missing.is_empty() {
            let supplied = self.missing.end;
            match scan.step(Some(&mut batch))? {
                Some(Found::Batch(_, header)) if header.base_offset < supplied => {}
                Some(Found::Batch(_, mut header)) => {
                    epochs.correct(&mut header, &mut batch);
                    self.write(&header, &batch)?;
                }
                Some(Found::Corrupt(Range { start, end })) => {
                    self.missing = start.offset.max(supplied)..end.offset.max(supplied);
                }
                None => return self.finish(log),
            }
        }
        self.next = scan.next;
        Ok(Some(self))
    }

    fn finish(mut self, log: &PartitionLog) -> Step {
        let end = self.old.end_offset();
        let old = [(self.old, end)];
        {
            let _guard = log.dir_guard.hold()?;
            pad_to(&mut self.new, end, self.epoch)?;
            if !log.swap(
                self.new.finish(end, &old)?,
                &self.file.0,
                &old,
                (self.gone_below, end),
            )? {
                return Err(StorageError::corrupt(
                    &self.file.0,
                    "the segment cannot be replaced yet",
                ));
            }
        }
        let next = log.segments_from(end).into_iter().next();
        match next.filter(|_| end < self.superseded.until) {
            Some(next) => SegmentRewrite::begin(log, next, self.superseded),
            None => Ok(None),
        }
    }
}

impl PartitionLog {
    /// Moves the offsets from `base` on, which the closed `segment` has lost, to a segment of their own.
    /// Several missing segments look like the lost tail of one, and may not fit into one file.
    fn split_lost_tail(&self, segment: &Arc<Segment>, base: Offset) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        let _swap = self.swap_lock.lock();
        if !self.segments.read().iter().any(|s| Arc::ptr_eq(s, segment)) {
            return Err(StorageError::corrupt(
                segment.path(),
                "the segment has been replaced",
            ));
        }
        let aborted = unless_corrupt(segment.txn_index.read().entries())?;
        let has_aborted = aborted.is_none_or(|all| all.iter().any(|a| a.last_offset >= base));
        if has_aborted {
            let name = crate::log::segment::file_name(base, "txnindex");
            files::replace(&self.dir.join(name), LOST_FILE)?;
            files::sync_dir(&self.dir)?;
        }
        let (offsets, bytes) = (base..segment.end_offset(), HEADER_BYTES as u64);
        let tail = Segment::open(
            &self.dir,
            offsets,
            bytes,
            bytes,
            0,
            true,
            segment.is_sparse(),
        )?;
        if has_aborted {
            tail.txn_index.write().mark_lost();
        }
        files::sync_dir(&self.dir)?;
        {
            let _writer = self.writer.lock();
            let mut segments = self.segments.write();
            if let Some(at) = segments.iter().position(|s| Arc::ptr_eq(s, segment)) {
                segments.insert(at + 1, Arc::new(tail));
                segment.end_at(base);
                transactions::restore_reach(&segments);
            }
        }
        self.report(base);
        Ok(())
    }
}

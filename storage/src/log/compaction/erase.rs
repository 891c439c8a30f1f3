//! Removes the records of the log's [`Erasure`] from its files.
//!
//! Only the segments that hold such a record are rewritten, the oldest first. After a crash, no earlier
//! value of a key is therefore left without the later one.

use super::filter::{BatchFilter, Retained};
use super::reader::BatchReader;
use super::{CompactionReport, CompactionRun, swap};
use crate::batch::{BatchError, BatchHeader};
use crate::error::StorageError;
use crate::ids::Offset;
use crate::log::segment::Segment;
use crate::log::{Erasure, PartitionLog, former};
use std::time::Duration;

/// How long an erasure waits for a compaction to end, before it reports that.
const COMPACTION_WAIT: Duration = Duration::from_secs(1);

/// Why the files may still hold erased records. The erasure must be repeated.
#[derive(Debug, thiserror::Error)]
pub enum EraseError {
    #[error("the replica is still catching up")]
    Behind,
    #[error("a compaction or a repair is rewriting its segments")]
    Busy,
    #[error(
        "the rewrite of a segment was interrupted, for example by a damaged batch or a full disk; \
         the broker's log has the cause"
    )]
    Interrupted,
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl PartitionLog {
    /// Whether the log has applied all records of its erasure, so that none can be appended later.
    pub fn has_reached_erasure(&self) -> bool {
        self.erasure_from(self.log_end_offset()).is_none()
    }

    /// Removes the erased records from all files of the log. `checkpoint` is as for
    /// [`PartitionLog::release_closed_segments`]. Blocks on the disk.
    ///
    /// # Errors
    /// After any error, the call can be repeated.
    pub fn erase(
        &self,
        run: &CompactionRun<'_>,
        checkpoint: impl FnMut() -> Result<(), StorageError>,
    ) -> Result<CompactionReport, EraseError> {
        let mut report = CompactionReport::default();
        let Some(erasure) = self.erasure_from(0) else {
            return Ok(report);
        };
        if self.log_end_offset() < erasure.end() || self.writer.read().before_catch_up.is_some() {
            return Err(EraseError::Behind);
        }
        let compacting = self.compacting.try_lock_for(COMPACTION_WAIT);
        let _compacting = compacting.ok_or(EraseError::Busy)?;
        self.resume_swap()?;
        // Such a rewrite may have copied erased records already, and would put them back.
        if swap::has_foreign_rewrite(&self.dir)? {
            return Err(EraseError::Busy);
        }
        let should_continue = || !self.dir_guard.is_deleted() && (run.should_continue)();
        let run = &CompactionRun {
            should_continue: &should_continue,
            ..*run
        };
        let (mut affected, mut has_tail) = (Vec::new(), false);
        let segments = self.segments.read().clone();
        for segment in segments {
            // Batches that were written speculatively may follow the published ones.
            let is_longer = segment.written_end() > segment.bytes();
            let holds_erased = self.holds_erased(&segment, &erasure, run, &mut report)?;
            if (is_longer || holds_erased) && !segment.is_closed() && segment.bytes() > 0 {
                self.close_segment_of(segment.base_offset);
            }
            has_tail |= is_longer;
            affected.extend(holds_erased.then_some(segment.base_offset));
        }
        let closed_before = self.active_base_offset();
        if has_tail || !affected.is_empty() || self.has_retired_below(erasure.end()) {
            self.release_closed_segments(checkpoint)?;
        }
        for base in affected {
            self.rewrite_without(&erasure, (base, closed_before), run, &mut report)?;
        }
        self.free_former()?;
        let has_former = (former::segments(&self.dir)?.iter()).any(|it| it.0 < erasure.end());
        match has_former || self.has_retired_below(erasure.end()) {
            true => Err(EraseError::Behind),
            false => Ok(report),
        }
    }

    /// Whether a segment that has left the log still has its file.
    fn has_retired_below(&self, end: Offset) -> bool {
        let writer = self.writer.read();
        (writer.speculative.retired.iter()).any(|segment| segment.base_offset < end)
    }

    /// Reads only the batches that may have an erased record.
    fn holds_erased(
        &self,
        segment: &Segment,
        erasure: &Erasure,
        run: &CompactionRun<'_>,
        report: &mut CompactionReport,
    ) -> Result<bool, EraseError> {
        let end = segment.end_offset();
        let candidate = |from| erasure.next_candidate(from).filter(|at| *at < end);
        if segment.bytes() == 0 || candidate(segment.base_offset).is_none() {
            return Ok(false);
        }
        let (mut reader, mut is_found) = (BatchReader::new(self, segment)?, false);
        while !is_found && let Some(offset) = candidate(reader.next_offset()) {
            if !(run.should_continue)() {
                return Err(EraseError::Interrupted);
            }
            reader.skip_to(offset)?;
            let Some((header, batch)) = reader.next_batch()? else {
                break;
            };
            report.bytes_read += batch.len() as u64;
            run.throttle.spend(batch.len(), run.should_continue);
            is_found = (erasure.apply(&header, batch).map_err(StorageError::from)?).is_some();
        }
        if segment.is_closed() {
            segment.close_file();
        }
        Ok(is_found)
    }

    fn rewrite_without(
        &self,
        erasure: &Erasure,
        (base, closed_before): (Offset, Offset),
        run: &CompactionRun<'_>,
        report: &mut CompactionReport,
    ) -> Result<(), EraseError> {
        let _guard = self.dir_guard.hold()?;
        // Retention may have removed the segment. The next call no longer finds it.
        let closed = self.closed_segment(base, closed_before);
        let closed = [closed.ok_or(EraseError::Interrupted)?];
        let config = self.config.read().clone();
        let done = self.compact_group(&config, &closed, &mut EraseFilter(erasure), run, report)?;
        done.map(drop).ok_or(EraseError::Interrupted)
    }
}

struct EraseFilter<'a>(&'a Erasure);

impl BatchFilter for EraseFilter<'_> {
    fn apply(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        _: bool,
    ) -> Result<Retained, BatchError> {
        let rest = self.0.apply(header, batch)?;
        Ok(rest.map_or(Retained::Unchanged, Retained::Changed))
    }

    fn gone_below(&self) -> Offset {
        0
    }

    /// All replicas make the same change, so any of them may still upload the batches.
    fn changed_below(&self) -> Offset {
        0
    }

    fn drops_batches(&self) -> bool {
        false
    }
}

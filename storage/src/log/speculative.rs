//! Speculative writes: batches of uncommitted entries are written at their predicted position in
//! the segment, so that the journal does not have to store them too.
//!
//! The predicted position follows the end of the log and all batches that will be applied first. If
//! the prediction holds when the batch is applied, nothing remains to be written. It fails if an
//! earlier batch was a duplicate or was truncated. The segment is then rolled and the batch goes to
//! the new segment, because the journal may reference data beyond the published end, which must
//! never be overwritten. [`super::references`] truncates that data later.

use super::PartitionLog;
use super::append::{Accepted, assign_offset, fits_offsets};
use super::dir_guard::DirGuard;
use super::files::DirSync;
use super::segment::Segment;
use super::split_sync;
use super::write::Caching;
use crate::batch::BatchHeader;
use crate::deferred_delete::SharedFile;
use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset};
use crate::journal::ReferencedFile;
use bytes::Bytes;
use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Number of batches that skip the speculative write after a misprediction, whose cause may soon
/// recur.
const BACKOFF_BATCHES: u32 = 1000;
/// Retry interval while the process is out of file descriptors.
const FILES_RETRY: Duration = Duration::from_millis(100);

/// The bytes and offsets that an unapplied batch will add to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingBatch {
    /// Index of the batch's Raft entry.
    pub index: u64,
    pub bytes: u64,
    pub offsets: i64,
}

impl PendingBatch {
    /// Returns `None` if the batch header cannot be parsed.
    pub fn of(index: u64, batch: &[u8]) -> Option<PendingBatch> {
        let header = BatchHeader::parse(batch).ok()?;
        Some(PendingBatch {
            index,
            bytes: header.size_in_bytes() as u64,
            offsets: i64::from(header.last_offset_delta) + 1,
        })
    }
}

/// The batch of a new Raft entry.
#[derive(Debug, Clone)]
pub struct SpeculativeBatch {
    pub index: u64,
    pub leader_epoch: LeaderEpoch,
    pub bytes: Bytes,
    /// Whether to write the batch. If false, its space is only reserved.
    pub write: bool,
}

/// The result of a speculative write, which is not durable yet.
pub struct SpeculativeWrite {
    pub file: Arc<dyn ReferencedFile>,
    segment: Arc<Segment>,
    /// The segment position of each new batch, or `None` if the batch was not written.
    pub positions: Vec<Option<u64>>,
}

impl SpeculativeWrite {
    pub fn path(&self) -> &Path {
        self.segment.path()
    }
}

/// A batch that has been written but not applied.
struct WrittenBatch {
    index: u64,
    leader_epoch: LeaderEpoch,
    segment: Arc<Segment>,
    position: u64,
    base_offset: Offset,
}

/// A batch that is about to be written, and its position.
struct PlannedBatch<'a> {
    position: u64,
    batch: Accepted<'a>,
}

/// Tracks the speculative writes of a log.
#[derive(Default)]
pub struct SpeculativeState {
    /// In entry order.
    placed: VecDeque<WrittenBatch>,
    /// Index of the last entry whose batch was applied to the log.
    applied: u64,
    /// Number of upcoming batches that skip the speculative write.
    backoff_batches: u32,
    /// Segments that were removed from the log but that the journal may still reference.
    pub retired: Vec<Arc<Segment>>,
}

impl SpeculativeState {
    pub fn note_applied(&mut self, index: u64) {
        self.applied = self.applied.max(index);
    }

    /// Records a misprediction.
    fn record_misprediction(&mut self, placed: &WrittenBatch) {
        placed.segment.freeze_tail();
        self.backoff_batches = BACKOFF_BATCHES;
    }

    /// Counts the batches of `next` that are already in place at the end of `segment`.
    pub fn count_in_place(&mut self, segment: &Arc<Segment>, next: &[Accepted<'_>]) -> usize {
        let mut position = segment.bytes();
        let mut count = 0;
        for batch in next {
            // Skip batches whose entries appended nothing.
            while let Some(skipped) = self.placed.pop_front_if(|p| p.index < batch.index) {
                self.record_misprediction(&skipped);
            }
            let Some(placed) = self.placed.pop_front_if(|p| p.index == batch.index) else {
                break;
            };
            let in_place = Arc::ptr_eq(&placed.segment, segment)
                && placed.position == position
                && placed.base_offset == batch.header.base_offset
                && placed.leader_epoch == batch.header.leader_epoch;
            if !in_place {
                self.record_misprediction(&placed);
                break;
            }
            position += batch.header.size_in_bytes() as u64;
            count += 1;
        }
        count
    }

    /// Counts the batches of `next` that precede the first speculatively written batch.
    pub fn count_before(&self, next: &[Accepted<'_>]) -> usize {
        let first = self.placed.front().map_or(u64::MAX, |p| p.index);
        next.iter().take_while(|b| b.index < first).count()
    }

    /// Whether `bytes` can be appended to `segment` without overwriting data that the journal may
    /// reference.
    pub fn can_append(&self, segment: &Arc<Segment>, bytes: u64) -> bool {
        let from = segment.bytes();
        if segment.written_end() <= from {
            return true;
        }
        let next = self.placed.front();
        let next = next.filter(|p| Arc::ptr_eq(&p.segment, segment) && !segment.is_tail_frozen());
        next.is_some_and(|p| from + bytes <= p.position)
    }

    /// Discards the batches in `segment`, which is closed. They are written again when they are applied.
    pub fn forget(&mut self, segment: &Arc<Segment>) {
        self.placed.retain(|p| !Arc::ptr_eq(&p.segment, segment));
    }

    /// Discards the batches of entries after `after`, which were truncated or replaced by a
    /// snapshot.
    pub fn truncate(&mut self, after: Option<u64>) {
        let is_truncated = |p: &mut WrittenBatch| after.is_none_or(|after| p.index > after);
        while let Some(truncated) = self.placed.pop_back_if(is_truncated) {
            truncated.segment.freeze_tail();
        }
    }
}

impl PartitionLog {
    /// Writes the `new` batches beyond the end of the log, at the positions they will have once the
    /// `pending` entries and they themselves are applied. They are not readable until then. Returns
    /// `None` if a speculative write is not possible now; the batches are then written when they
    /// are applied.
    pub fn write_speculative(
        &self,
        pending: &[PendingBatch],
        new: &[SpeculativeBatch],
    ) -> Option<SpeculativeWrite> {
        let _guard = self.dir_guard.hold().ok()?;
        let _speculating = self.speculating.lock();
        let (segment, planned) = self.plan_speculative(pending, new)?;
        let bytes = planned
            .iter()
            .map(|p| p.batch.header.size_in_bytes() as u64);
        let end_offset = planned.last()?.batch.header.last_offset() + 1;
        let caching = self.caching_for_speculative(bytes.sum(), end_offset);
        let prefers_direct = caching == Caching::Drop && self.may_write_directly();
        let mut is_measured = true;
        let written = segment.file().and_then(|file| {
            // Issue one write per contiguous run of batches.
            let mut rest = &planned[..];
            while let Some(first) = rest.first() {
                let mut end = first.position;
                let follows = |next: &&PlannedBatch<'_>| {
                    let follows = next.position == end;
                    end += next.batch.header.size_in_bytes() as u64;
                    follows
                };
                let count = rest.iter().take_while(follows).count();
                let (run, others) = rest.split_at(count);
                let slices: Vec<IoSlice<'_>> = run.iter().flat_map(|p| p.batch.slices()).collect();
                let direct_end = match prefers_direct {
                    true => self.write_directly(&segment, &slices, first.position)?,
                    false => None,
                };
                is_measured &= direct_end.is_some();
                let end = match direct_end {
                    Some(end) => end,
                    None => segment.write_at(&slices, first.position)?,
                };
                self.volume.count_written(end - first.position);
                rest = others;
            }
            Ok(file)
        });
        let file = match written {
            Ok(file) => file,
            Err(error) => {
                tracing::debug!("speculative write failed: {error}");
                let before = planned.first().map(|first| first.batch.index - 1);
                self.writer.lock().speculative.truncate(before);
                return None;
            }
        };
        let mut positions = planned
            .iter()
            .map(|p| (p.position, p.batch.index))
            .peekable();
        let position_of = |batch: &SpeculativeBatch| {
            let found = positions.next_if(|(_, index)| *index == batch.index);
            found.map(|(position, _)| position)
        };
        Some(SpeculativeWrite {
            positions: new.iter().map(position_of).collect(),
            file: Arc::new(SegmentFile {
                file,
                segment: segment.clone(),
                dir_guard: self.dir_guard.clone(),
                dir_sync: self.dir_sync.clone(),
                caching,
                is_measured,
            }),
            segment,
        })
    }

    /// Whether the log can take speculative writes only after its next batch is applied.
    pub fn lacks_first_batch(&self) -> bool {
        self.segments.read().last().is_none_or(|s| !s.is_on_disk())
    }

    /// Predicts the positions of the batches and reserves them.
    fn plan_speculative<'a>(
        &self,
        pending: &[PendingBatch],
        new: &'a [SpeculativeBatch],
    ) -> Option<(Arc<Segment>, Vec<PlannedBatch<'a>>)> {
        let segment_bytes = self.config.read().segment_bytes;
        let mut writer = self.writer.lock();
        if writer.speculative.backoff_batches > 0 {
            let batches = u32::try_from(new.len()).unwrap_or(u32::MAX);
            writer.speculative.backoff_batches =
                writer.speculative.backoff_batches.saturating_sub(batches);
            return None;
        }
        let segment = self.segments.read().last().cloned()?;
        // A segment without a file may be replaced by another of the same name.
        if writer.before_catch_up.is_some() || !segment.is_on_disk() || segment.is_tail_frozen() {
            return None;
        }
        let applied = writer.speculative.applied;
        let pending = pending.iter().filter(|p| p.index > applied);
        let (mut position, mut offset) = (segment.bytes(), self.log_end_offset());
        for batch in pending {
            position += batch.bytes;
            offset += batch.offsets;
        }
        if position < segment.written_end() {
            // An earlier batch was a duplicate.
            segment.freeze_tail();
            return None;
        }
        let end_max = segment.capacity().min(segment_bytes);
        let mut planned = Vec::with_capacity(new.len());
        for batch in new {
            let header = BatchHeader::parse(&batch.bytes).ok()?;
            let accepted = assign_offset(
                &header,
                &batch.bytes,
                batch.index,
                offset,
                batch.leader_epoch,
            );
            let at = position;
            position += header.size_in_bytes() as u64;
            offset = accepted.header.last_offset() + 1;
            if position > end_max || !fits_offsets(&segment, at, &accepted.header) {
                break;
            }
            if batch.write {
                planned.push(PlannedBatch {
                    position: at,
                    batch: accepted,
                });
            }
        }
        let last = planned.last()?;
        let end = last.position + last.batch.header.size_in_bytes() as u64;
        segment.reserve_speculative(end, last.batch.index);
        let placed = planned
            .iter()
            .map(|PlannedBatch { position, batch }| WrittenBatch {
                index: batch.index,
                leader_epoch: batch.header.leader_epoch,
                segment: segment.clone(),
                position: *position,
                base_offset: batch.header.base_offset,
            });
        writer.speculative.placed.extend(placed);
        Some((segment, planned))
    }

    /// Discards the speculative writes of entries after `after`, which Raft has truncated.
    pub fn truncate_speculative(&self, after: Option<u64>) {
        self.writer.lock().speculative.truncate(after);
    }
}

/// A segment file that the journal references.
struct SegmentFile {
    file: Arc<SharedFile>,
    segment: Arc<Segment>,
    dir_guard: Arc<DirGuard>,
    dir_sync: Arc<DirSync>,
    caching: Caching,
    is_measured: bool,
}

impl ReferencedFile for SegmentFile {
    fn id(&self) -> usize {
        Arc::as_ptr(&self.segment) as usize
    }

    fn is_measured(&self) -> bool {
        self.is_measured
    }

    fn sync(&self, range: Range<u64>) -> Result<(), StorageError> {
        self.make_durable(range, false)
    }

    fn write_out(&self, range: Range<u64>) -> bool {
        split_sync::write_out(&self.file, range)
    }

    fn commit(&self, range: Range<u64>) -> Result<(), StorageError> {
        self.make_durable(range, true)
    }
}

impl SegmentFile {
    fn make_durable(&self, range: Range<u64>, is_written_out: bool) -> Result<(), StorageError> {
        self.segment
            .sync_speculative(&self.file, range, is_written_out, self.caching)?;
        loop {
            match self
                .dir_guard
                .hold()
                .and_then(|_guard| self.dir_sync.sync())
            {
                // The log was deleted, so its directory entries need not be durable.
                Err(StorageError::Closed { .. }) => return Ok(()),
                // Opening the directory needs a free file descriptor.
                Err(StorageError::DiskFull { .. }) => std::thread::sleep(FILES_RETRY),
                synced => return synced,
            }
        }
    }
}

//! Removes the batches that all share groups have finished, so that an unfinished record does not
//! keep the later ones on disk (`cleanup.policy=consumed`).
//!
//! A segment is rewritten only if that frees at least half of it. Transaction markers stay, so a
//! replica that is behind learns every outcome and needs no refresh.

use super::filter::{BatchFilter, LastProducerBatch, Retained, drop_records, is_last_of_producer};
use super::{ClosedSegment, CompactionReport, CompactionRun, OffsetSet};
use crate::batch::{BatchError, BatchHeader};
use crate::error::StorageError;
use crate::ids::{Offset, ProducerId};
use crate::log::segment::Segment;
use crate::log::{PartitionLog, ShareProgress, ShareState};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

/// The active segment is not closed early for fewer finished bytes.
const ROLL_BYTES_MIN: u64 = 1 << 20;
/// A segment below this fraction of `segment.bytes` is merged with a neighbour that is rewritten.
const SMALL_DIVISOR: u64 = 16;

impl PartitionLog {
    /// Whether the log is large enough for [`PartitionLog::roll_if_finished`] or
    /// [`PartitionLog::remove_finished`] to have an effect.
    pub fn may_remove_finished(&self) -> bool {
        let roll_bytes = self.roll_bytes();
        let segments = self.segments.read();
        segments.len() > 1 || segments.last().is_some_and(|s| s.bytes() >= roll_bytes)
    }

    fn roll_bytes(&self) -> u64 {
        ROLL_BYTES_MIN.min(self.config.read().segment_bytes / 2)
    }

    /// The offsets that every share group has finished, and those below the log start offset.
    pub fn finished_offsets(&self) -> OffsetSet {
        let log_start = self.log_start_offset();
        let of_group = |progress: &ShareProgress| {
            let state_batches = progress.within(progress.start, Offset::MAX);
            let done = state_batches.filter(|(_, _, state)| **state == ShareState::Done);
            let before = std::iter::once(0..progress.start.max(log_start));
            OffsetSet::new(before.chain(done.map(|(first, last, _)| first..last + 1)))
        };
        let writer = self.writer.read();
        let groups = writer.shares.groups();
        let all = groups.filter_map(|group| writer.shares.get(group));
        let common = all.map(of_group).reduce(|a, b| a.intersection(&b));
        common.unwrap_or_else(|| OffsetSet::new(std::iter::once(0..log_start)))
    }

    /// Closes the active segment if `finished` covers most of it. A slow queue would otherwise keep
    /// its finished records until the segment is full.
    pub fn roll_if_finished(&self, finished: &OffsetSet) {
        let Ok(_guard) = self.dir_guard.hold() else {
            return;
        };
        let Some(active) = self.segments.read().last().cloned() else {
            return;
        };
        let bytes = finished_bytes(&active, self.log_end_offset(), finished);
        if bytes < self.roll_bytes().max(active.bytes() / 2) {
            return;
        }
        let mut writer = self.writer.lock();
        let last = self.segments.read().last().map(|s| s.base_offset);
        if last == Some(active.base_offset) {
            writer.on_disk(|| self.roll(0));
        }
    }

    /// Whether [`PartitionLog::remove_finished`] would rewrite a segment.
    pub fn is_removal_due(&self, finished: &OffsetSet) -> bool {
        let closed = self.stable_segments(Offset::MAX);
        closed.iter().any(|segment| is_due(segment, finished))
    }

    /// The closed segments that end at or below `before` and have no open transaction.
    fn stable_segments(&self, before: Offset) -> Vec<ClosedSegment> {
        // Replicas must not differ in the records that any of them may upload.
        if self.remote_summary().count > 0 {
            return Vec::new();
        }
        let stable = self.last_stable_offset().min(before);
        let segments = self.segments.read();
        let closed = segments.windows(2);
        closed
            .take_while(|pair| pair[1].base_offset <= stable)
            .map(|pair| (pair[0].clone(), pair[1].base_offset))
            .collect()
    }

    /// Removes the batches within `finished` from closed segments, unless a share group has gone
    /// back to them. Blocks on disk I/O until it is done.
    ///
    /// # Errors
    /// As [`PartitionLog::compact`].
    pub fn remove_finished(
        &self,
        finished: &OffsetSet,
        run: &CompactionRun<'_>,
    ) -> Result<CompactionReport, StorageError> {
        let mut report = CompactionReport::default();
        let Some(_compacting) = self.compacting.try_lock() else {
            return Ok(report);
        };
        let should_continue = || !self.dir_guard.is_deleted() && (run.should_continue)();
        let _guard = self.dir_guard.hold()?;
        self.check_open()?;
        let run = &CompactionRun {
            should_continue: &should_continue,
            ..*run
        };
        let config = self.config.read().clone();
        let finished = &finished.intersection(&self.finished_offsets());
        let mut filter = FinishedFilter {
            finished,
            producers: self.last_producer_batches(),
            records_read: 0,
            records_retained: 0,
        };
        let is_left_alone = |closed: &ClosedSegment| {
            let is_small = closed.0.bytes() <= config.segment_bytes / SMALL_DIVISOR;
            !(self.may_be_replaced(&closed.0) && (is_small || is_due(closed, finished)))
        };
        let closed = self.stable_segments(run.closed_before);
        for neighbours in closed.split(is_left_alone) {
            if !neighbours.iter().any(|segment| is_due(segment, finished)) {
                continue;
            }
            let mut rest = neighbours;
            while !rest.is_empty() {
                let done = self.compact_group(&config, rest, &mut filter, run, &mut report)?;
                let Some(done) = done else {
                    return Ok(report);
                };
                report.records_removed = filter.records_read - filter.records_retained;
                self.note_residue(rest[0].0.base_offset..rest[done - 1].1, finished);
                rest = &rest[done..];
            }
            report.rounds = 1;
            report.records_read = filter.records_read;
            report.records_retained = filter.records_retained;
        }
        Ok(report)
    }

    /// Remembers what a rewritten segment had to keep, so that this does not make it due again.
    fn note_residue(&self, offsets: Range<Offset>, finished: &OffsetSet) {
        let found = self.segments_from(offsets.start).into_iter().next();
        if let Some(segment) = found.filter(|s| s.base_offset == offsets.start) {
            let bytes = finished_bytes(&segment, offsets.end, finished);
            segment.residue_bytes.store(bytes, Ordering::Relaxed);
        }
    }
}

fn is_due((segment, end): &ClosedSegment, finished: &OffsetSet) -> bool {
    let residue = segment.residue_bytes.load(Ordering::Relaxed);
    let removable = finished_bytes(segment, *end, finished).saturating_sub(residue);
    removable > segment.bytes() / 2
}

/// The size of the segment's batches that lie within `finished`. Ranges that are shorter than the
/// index interval, and unreadable ones, may be left out.
fn finished_bytes(segment: &Segment, end: Offset, finished: &OffsetSet) -> u64 {
    let bytes_of = |range: Range<Offset>| {
        if range == (segment.base_offset..end) {
            return Some(segment.bytes());
        }
        let is_short = segment.position_before(range.start) == segment.position_before(range.end);
        if is_short && range.start > segment.base_offset && range.end < end {
            return None;
        }
        let mut from = segment.position_of(range.start).ok()??;
        let first = segment.header_at(from).ok()?;
        if first.base_offset < range.start {
            from += first.size_in_bytes() as u64;
        }
        let to = segment.position_of(range.end).ok()?;
        to.unwrap_or(segment.bytes()).checked_sub(from)
    };
    let ranges = finished.within(segment.base_offset..end);
    ranges.filter_map(bytes_of).sum()
}

struct FinishedFilter<'a> {
    finished: &'a OffsetSet,
    producers: HashMap<ProducerId, LastProducerBatch>,
    records_read: u64,
    records_retained: u64,
}

impl BatchFilter for FinishedFilter<'_> {
    fn apply(
        &mut self,
        header: &BatchHeader,
        _batch: &[u8],
        needed: bool,
    ) -> Result<Retained, BatchError> {
        let records = header.record_count.max(0) as u64;
        self.records_read += records;
        let offsets = header.base_offset..header.last_offset() + 1;
        if header.is_control() || !self.finished.covers(offsets) {
            self.records_retained += records;
            return Ok(Retained::Unchanged);
        }
        let needed = needed || is_last_of_producer(&self.producers, header);
        Ok(drop_records(header, needed))
    }

    fn gone_below(&self) -> Offset {
        0
    }

    fn changed_below(&self) -> Offset {
        self.finished.end()
    }
}

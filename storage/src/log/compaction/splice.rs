//! Rewrites a closed segment with the batches of another replica. Both replicas hold the same records at
//! the same offsets, but they compact independently, so batches cannot be replaced in place.

use super::ClosedSegment;
use super::rewrite::{CleanedSegment, SPLICED};
use crate::batch::{BatchHeader, batch_crc, rebuild};
use crate::deferred_delete;
use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset};
use crate::log::PartitionLog;
use crate::log::segment::Segment;
use std::ops::Range;

/// A segment that is being rebuilt from another replica's batches.
pub struct SegmentRefresh {
    new: CleanedSegment,
    old: ClosedSegment,
    epoch: LeaderEpoch,
}

impl SegmentRefresh {
    /// Appends batches in order, skipping those outside the segment.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the batches are corrupt, or an I/O error.
    pub fn add(&mut self, batches: &[u8]) -> Result<(), StorageError> {
        let (segment, end) = &self.old;
        add_remote(segment, *end, batches, &mut self.new, &mut self.epoch)
    }
}

impl PartitionLog {
    /// Rolls the active segment if it holds `offset`, because only closed segments can be
    /// rewritten.
    pub fn close_segment_of(&self, offset: Offset) {
        let Ok(_guard) = self.dir_guard.hold() else {
            return;
        };
        let mut writer = self.writer.lock();
        let active = self.segments.read().last().cloned();
        if active.is_some_and(|s| s.base_offset <= offset && s.is_on_disk()) {
            writer.on_disk(|| self.roll(0));
        }
    }

    /// The offset ranges of the closed segments that end at or below `closed_before`.
    pub fn closed_segments(&self, closed_before: Offset) -> Vec<Range<Offset>> {
        let segments = self.segments.read();
        let pairs = segments.windows(2);
        pairs
            .map(|pair| pair[0].base_offset..pair[1].base_offset)
            .take_while(|range| range.end <= closed_before)
            .collect()
    }

    /// Starts rebuilding the closed segment with base offset `base` from another replica's batches.
    /// Returns `None` if the segment no longer exists.
    ///
    /// # Errors
    /// Returns an I/O error.
    pub fn refresh(
        &self,
        base: Offset,
        closed_before: Offset,
    ) -> Result<Option<SegmentRefresh>, StorageError> {
        let Some(old) = self.closed_segment(base, closed_before) else {
            return Ok(None);
        };
        let interval = self.config.read().index_interval_bytes;
        Ok(Some(SegmentRefresh {
            new: CleanedSegment::create(&self.dir, base, SPLICED, interval)?,
            old,
            epoch: 0,
        }))
    }

    /// Swaps in a refreshed segment.
    ///
    /// # Errors
    /// Returns an I/O error, or [`StorageError::Corrupt`] if the segment was replaced in the
    /// meantime and the refresh must be repeated.
    pub fn finish_refresh(&self, mut refresh: SegmentRefresh) -> Result<(), StorageError> {
        let (segment, end) = refresh.old.clone();
        let path = refresh.new.path().to_owned();
        let done = pad_to(&mut refresh.new, end, refresh.epoch)
            .and_then(|()| refresh.new.finish(end, std::slice::from_ref(&refresh.old)))
            .and_then(|new| self.swap(new, &path, &[(segment, end)], (0, end)));
        if matches!(done, Ok(true)) {
            return Ok(());
        }
        let _ = deferred_delete::remove_file(&path);
        done.and_then(|_| {
            Err(StorageError::corrupt(
                &path,
                "the segment changed during the refresh",
            ))
        })
    }

    /// Records that tombstones and markers below `gone_below` may be missing from this log.
    pub(in crate::log) fn advance_gone_below(
        &self,
        gone_below: Offset,
    ) -> Result<(), StorageError> {
        self.update_compaction_state(|state| state.gone_below = state.gone_below.max(gone_below))
    }

    pub(super) fn closed_segment(&self, base: Offset, before: Offset) -> Option<ClosedSegment> {
        let segments = self.segments.read();
        let at = segments.iter().position(|s| s.base_offset == base)?;
        let end = segments.get(at + 1)?.base_offset;
        (end <= before).then(|| (segments[at].clone(), end))
    }
}

/// Writes the other replica's batches that lie between the written end and `until`. Its filler
/// batches may cross these bounds.
fn add_remote(
    segment: &Segment,
    until: Offset,
    remote: &[u8],
    new: &mut CleanedSegment,
    epoch: &mut LeaderEpoch,
) -> Result<(), StorageError> {
    let mut rest = remote;
    while !rest.is_empty() {
        let header = BatchHeader::parse(rest)?;
        let size = header.size_in_bytes();
        if size > rest.len() || batch_crc(&rest[..size]) != header.crc {
            let reason = format!(
                "the replacement batch for offset {} is corrupt",
                header.base_offset
            );
            return Err(StorageError::corrupt(segment.path(), reason));
        }
        let within = header.base_offset >= new.next_offset && header.last_offset() < until;
        if within && !header.is_filler() {
            new.write(&header, &rest[..size])?;
            *epoch = header.leader_epoch;
        }
        rest = &rest[size..];
    }
    Ok(())
}

/// Pads the segment with a filler batch so that it ends at `end`.
pub(super) fn pad_to(
    new: &mut CleanedSegment,
    end: Offset,
    epoch: LeaderEpoch,
) -> Result<(), StorageError> {
    if new.next_offset < end {
        let filler = rebuild::filler(new.next_offset, end - 1, epoch);
        new.write(&BatchHeader::parse(&filler)?, &filler)?;
    }
    Ok(())
}

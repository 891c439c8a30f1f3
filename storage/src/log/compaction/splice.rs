//! Rewrites a closed segment, replacing some batches with those of another replica. Both replicas
//! hold the same records at the same offsets, but they compact independently, so batches cannot be
//! replaced in place.

use super::ClosedSegment;
use super::rewrite::{CleanedSegment, SPLICED};
use crate::batch::{BatchHeader, HEADER_BYTES, batch_crc, rebuild};
use crate::deferred_delete;
use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset};
use crate::log::segment::Segment;
use crate::log::{ByteRange, PartitionLog};
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// Size of the copy buffer.
const COPY_BYTES: u64 = 4 << 20;

/// Batches fetched from another replica, with their metadata.
#[derive(Debug, Clone, Copy)]
pub struct RemoteBatches<'a> {
    /// All batches that the replica holds for the replaced range or segment, and possibly more.
    pub bytes: &'a [u8],
    /// The source log's [`PartitionLog::gone_below`].
    pub gone_below: Offset,
}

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

    /// Replaces the `corrupt` range of a segment that ends at or below `closed_before` (see
    /// [`PartitionLog::active_base_offset`]).
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the replacement batches are corrupt or may lack
    /// tombstones for records in this log, or an I/O error.
    pub fn splice(
        &self,
        corrupt: &ByteRange,
        closed_before: Offset,
        remote: RemoteBatches<'_>,
    ) -> Result<(), StorageError> {
        if remote.gone_below > corrupt.from && self.gone_below() < remote.gone_below {
            return Err(StorageError::corrupt(
                &self.dir,
                "the other replica has dropped tombstones that this one has not seen",
            ));
        }
        let kept = corrupt.position..corrupt.position + corrupt.bytes as u64;
        self.rewrite(corrupt.segment_base, closed_before, kept, remote)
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
            .and_then(|new| self.swap(new, &path, &[(segment, end)], 0));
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

    fn rewrite(
        &self,
        base: Offset,
        closed_before: Offset,
        replaced: Range<u64>,
        remote: RemoteBatches<'_>,
    ) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        let Some((segment, end)) = self.closed_segment(base, closed_before) else {
            // The segment was deleted in the meantime and needs no repair.
            return Ok(());
        };
        let replaced = replaced.start.min(segment.bytes())..replaced.end.min(segment.bytes());
        let interval = self.config.read().index_interval_bytes;
        let mut new = CleanedSegment::create(&self.dir, base, SPLICED, interval)?;
        let path = new.path().to_owned();
        let written = write(&segment, end, &replaced, remote.bytes, &mut new);
        let swapped = written
            .and_then(|()| new.finish(end, &[(segment.clone(), end)]))
            .and_then(|new| self.swap(new, &path, &[(segment, end)], 0));
        if !matches!(swapped, Ok(true)) {
            let _ = deferred_delete::remove_file(&path);
        }
        swapped.map(|_| ())
    }

    fn closed_segment(&self, base: Offset, before: Offset) -> Option<ClosedSegment> {
        let segments = self.segments.read();
        let at = segments.iter().position(|s| s.base_offset == base)?;
        let end = segments.get(at + 1)?.base_offset;
        (end <= before).then(|| (segments[at].clone(), end))
    }
}

fn write(
    segment: &Segment,
    end: Offset,
    replaced: &Range<u64>,
    remote: &[u8],
    new: &mut CleanedSegment,
) -> Result<(), StorageError> {
    copy_local(segment, 0..replaced.start, new)?;
    let until = match segment.bytes() {
        bytes if replaced.end >= bytes => end,
        _ => segment.header_at(replaced.end)?.0.base_offset,
    };
    let mut epoch = 0;
    add_remote(segment, until, remote, new, &mut epoch)?;
    copy_local(segment, replaced.end..segment.bytes(), new)?;
    pad_to(new, end, epoch)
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
fn pad_to(new: &mut CleanedSegment, end: Offset, epoch: LeaderEpoch) -> Result<(), StorageError> {
    if new.next_offset < end {
        let filler = rebuild::filler(new.next_offset, end - 1, epoch);
        new.write(&BatchHeader::parse(&filler)?, &filler)?;
    }
    Ok(())
}

/// Copies complete batches from the local segment.
fn copy_local(
    segment: &Segment,
    range: Range<u64>,
    new: &mut CleanedSegment,
) -> Result<(), StorageError> {
    let file = segment.file()?;
    let mut at = range.start;
    while at < range.end {
        let mut bytes = vec![0; COPY_BYTES.min(range.end - at) as usize];
        let read = |bytes: &mut [u8]| {
            file.read_exact_at(bytes, at)
                .map_err(|e| StorageError::io(segment.path(), e))
        };
        read(&mut bytes)?;
        let mut whole = write_complete_batches(segment, at, &bytes, new)?;
        if whole == 0 {
            // The batch is larger than the buffer.
            bytes.resize(
                batch_bytes(segment, at, &bytes)?.min((range.end - at) as usize),
                0,
            );
            read(&mut bytes)?;
            whole = write_complete_batches(segment, at, &bytes, new)?;
        }
        if whole == 0 {
            return Err(segment.corrupt_batch(at, "truncated batch"));
        }
        at += whole as u64;
    }
    Ok(())
}

fn batch_bytes(segment: &Segment, at: u64, bytes: &[u8]) -> Result<usize, StorageError> {
    BatchHeader::parse(bytes)
        .map(|header| header.size_in_bytes())
        .map_err(|e| segment.corrupt_batch(at, &e.to_string()))
}

/// Writes the complete batches at the start of `bytes` and returns their total size.
fn write_complete_batches(
    segment: &Segment,
    at: u64,
    bytes: &[u8],
    new: &mut CleanedSegment,
) -> Result<usize, StorageError> {
    let mut done = 0;
    while bytes.len() - done >= HEADER_BYTES {
        let rest = &bytes[done..];
        let position = at + done as u64;
        let size = batch_bytes(segment, position, rest)?;
        let Some(batch) = rest.get(..size) else { break };
        let header = BatchHeader::parse(batch)?;
        if batch_crc(batch) != header.crc || header.base_offset < new.next_offset {
            return Err(segment.corrupt_batch(position, "invalid checksum or offset"));
        }
        new.write(&header, batch)?;
        done += size;
    }
    Ok(done)
}

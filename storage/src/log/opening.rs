//! Opens the segments that a checkpoint describes. Corrupt and missing batches are left to a repair.

use super::checkpoint::{AbortedChecksum, LogState};
use super::compaction::CompactionState;
use super::length_check::{self, Tail};
use super::scan::unless_corrupt;
use super::segment::{Segment, file_name};
use super::txn_index::TxnIndex;
use super::{
    LogConfig, PartitionLog, files, inspect, list_segments, remove_segments, transactions,
};
use crate::batch::HEADER_BYTES;
use crate::error::StorageError;
use crate::ids::Offset;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// The batch that holds the log start offset begins at most this far before it.
const BATCH_OFFSETS_MAX: Offset = 1 << 24;

/// Refuses the directory of another topic, which opening would truncate. The file that names the topic has
/// no checksum and is not synced, so it counts only if the segments do not fit the checkpoint either.
pub fn check_owner(dir: &Path, topic_id: [u8; 16], checkpoint: &[u8]) -> Result<(), StorageError> {
    if files::names_other_topic(dir, topic_id)
        && unless_corrupt(inspect::check_against(dir, checkpoint))?.is_none()
    {
        let reason = "the directory belongs to another topic: put the right one back, or move it away, \
                      so that the records are copied from the other replicas";
        return Err(StorageError::corrupt(dir, reason));
    }
    Ok(())
}

/// Returns the segments, and the offsets that need a repair.
pub fn open_segments(
    dir: &Path,
    config: &LogConfig,
    state: &LogState,
    compaction: &CompactionState,
) -> Result<(Vec<Arc<Segment>>, BTreeSet<Offset>), StorageError> {
    let open = |offsets: Range<Offset>, bytes| {
        let is_closed = offsets.start != state.segment_base;
        let capacity = if is_closed {
            bytes
        } else {
            config.segment_bytes
        };
        let is_sparse = offsets.start < compaction.gaps_below;
        let interval = config.index_interval_bytes;
        Segment::open(
            dir, offsets, bytes, capacity, interval, is_closed, is_sparse,
        )
    };
    let bases = bases(dir, state)?;
    let ends = bases.iter().skip(1).chain([&state.end_offset]);
    let mut opened = Vec::with_capacity(bases.len());
    for (&base, &end) in bases.iter().zip(ends) {
        opened.push(open(base..end, length(dir, state, base)?)?);
    }
    let (mut segments, mut corrupt) = (Vec::with_capacity(bases.len() + 1), BTreeSet::new());
    for mut segment in opened {
        let mut corrupt_at = *segment.unindexed_from.lock();
        match length_check::check(&segment)? {
            Tail::Intact => {}
            Tail::Corrupt(offset) => corrupt_at = corrupt_at.or(Some(offset)),
            Tail::Padded(bytes) => {
                segment = open(segment.base_offset..segment.end_offset(), bytes)?;
                corrupt_at = *segment.unindexed_from.lock();
            }
        }
        if let Some(offset) = corrupt_at {
            let path = segment.path().display();
            tracing::error!("{path}: the records at offset {offset} are corrupt or missing");
            corrupt.insert(offset);
        }
        load_aborted(dir, state, &segment, corrupt_at.is_some())?;
        segment.release();
        segments.push(Arc::new(segment));
    }
    transactions::restore_reach(&segments);
    // The active segment gets its file only with its first batch. Without an empty active segment,
    // the next checkpoint would treat the preceding closed segment as active.
    if state.segment_bytes == 0 && !segments.is_empty() {
        let next = Segment::create(dir, state.end_offset, config.segment_bytes);
        segments.push(Arc::new(next));
    }
    Ok((segments, corrupt))
}

/// Removes the segments outside the log, and returns the base offsets of the others. They include the first
/// and the active segment, even if their files are missing.
fn bases(dir: &Path, state: &LogState) -> Result<Vec<Offset>, StorageError> {
    remove_segments(dir, |base| {
        base > state.segment_base || (base == state.segment_base && state.segment_bytes == 0)
    })?;
    let mut bases = list_segments(dir)?;
    bases.retain(|base| *base != state.segment_base);
    bases.push(state.segment_base);
    let local_start = state.start_offset.max(state.local_start);
    // The removal of the segments that are entirely below the local start offset was interrupted.
    let below = bases[1..].partition_point(|next| *next <= local_start);
    let removed: Vec<Offset> = bases.drain(..below).collect();
    if !removed.is_empty() {
        remove_segments(dir, |base| removed.contains(&base))?;
    }
    if bases[0] > local_start {
        bases.insert(0, (local_start - BATCH_OFFSETS_MAX).max(state.local_start));
    }
    if state.segment_bytes == 0 {
        bases.pop();
    }
    Ok(bases)
}

/// The length of the segment at `base`. One that has lost all its bytes gets those of one corrupt batch.
fn length(dir: &Path, state: &LogState, base: Offset) -> Result<u64, StorageError> {
    if base == state.segment_base {
        return Ok(state.segment_bytes);
    }
    let path = dir.join(file_name(base, "log"));
    let on_disk = match std::fs::metadata(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
        metadata => metadata.map_err(|e| StorageError::io(&path, e))?.len(),
    };
    Ok(state
        .valid_length(base)
        .unwrap_or(on_disk)
        .max(HEADER_BYTES as u64))
}

/// Loads the aborted transactions of `segment`, or marks them as lost. If it `is_corrupt`, it may stand for
/// missing segments that had some.
fn load_aborted(
    dir: &Path,
    state: &LogState,
    segment: &Segment,
    is_corrupt: bool,
) -> Result<(), StorageError> {
    let (base, end) = (segment.base_offset, segment.end_offset());
    let expected = state.aborted_checksum(base, segment.bytes());
    let is_intact = |index: &TxnIndex| {
        let is_lacking = |known: &AbortedChecksum| {
            (base..end).contains(&known.segment_base) && Some(known.checksum) != index.checksum()
        };
        (expected.is_none() || index.checksum() == expected)
            && !(is_corrupt && state.aborted_checksums.iter().any(is_lacking))
    };
    let loaded = TxnIndex::load(dir, base, end, segment.is_closed())?;
    let mut index = segment.txn_index.write();
    match loaded.filter(is_intact) {
        Some(loaded) => *index = loaded,
        None => index.mark_lost(),
    }
    if segment.is_closed() {
        index.close();
    }
    Ok(())
}

impl PartitionLog {
    /// Rebuilds the lost indexes of aborted transactions, except those that wait for a repair of batches.
    pub(super) fn restore_lost_indexes(&self) -> Result<(), StorageError> {
        let segments = self.segments.read().clone();
        for segment in segments.iter().filter(|s| s.txn_index.read().is_lost()) {
            match unless_corrupt(self.rebuild_aborted_index(segment))? {
                Some(()) => TxnIndex::sync(&segment.txn_index)?,
                None => self.report(segment.base_offset),
            }
        }
        Ok(())
    }
}

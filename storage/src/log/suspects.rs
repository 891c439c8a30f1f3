//! Finds the batches that may belong to another log, although their checksums are right.
//!
//! No checksum names a batch's partition, and the first block of every partition begins with the same
//! offset. A batch that crosses an edge of a block shows that the block is this file's. If the batches
//! beside corruption cross no edge, only another replica can tell whose they are.

use super::PartitionLog;
use super::repair::RemoteBatches;
use super::scan::{Boundary, Found, Scan};
use super::segment::Segment;
use crate::bad_block::BLOCK_BYTES;
use crate::batch::BatchHeader;
use crate::error::StorageError;
use crate::ids::Offset;
use std::ops::Range;
use std::sync::Arc;

/// The base offset and the checksum of a batch.
pub(super) type Identity = (Offset, u32);

/// The intact batches between corruption and an edge of their block.
pub struct Suspects {
    segment: Arc<Segment>,
    range: Range<Boundary>,
    batches: Vec<Identity>,
}

impl Suspects {
    pub fn offsets(&self) -> Range<Offset> {
        self.range.start.offset..self.range.end.offset.min(self.segment.end_offset())
    }
}

/// The first corruption that ends after `offsets.start`, and begins no later than in the block of
/// `offsets.end`. Returns its suspects, which may be none.
fn first_corruption(
    segment: &Arc<Segment>,
    offsets: Range<Offset>,
) -> Result<Option<Suspects>, StorageError> {
    let mut scan = Scan::before(segment, offsets.start)?;
    scan.search_bytes_max = 2 * BLOCK_BYTES;
    let (mut start, mut batches) = (None, Vec::new());
    loop {
        if scan.next.position.is_multiple_of(BLOCK_BYTES) {
            start = Some(scan.next);
            batches.clear();
        }
        start = start.filter(|start| scan.next.position < start.position + BLOCK_BYTES);
        if start.unwrap_or(scan.next).offset > offsets.end {
            return Ok(None);
        }
        match scan.step(None)? {
            None => return Ok(None),
            Some(Found::Batch(_, header)) => batches.push((header.base_offset, header.crc)),
            Some(Found::Corrupt(range))
                if range.start.offset < offsets.start && range.end.offset <= offsets.start =>
            {
                start = None;
            }
            Some(Found::Corrupt(range)) => {
                // Intact batches may follow in the same block, if they were appended after the fault.
                batches.retain(|_| start.is_some());
                return Ok(Some(Suspects {
                    segment: segment.clone(),
                    range: start.unwrap_or(range.start)..range.start,
                    batches,
                }));
            }
        }
    }
}

/// The batches that follow `corrupt`, if it covers the start of their block, and none crosses the end.
fn after_corruption(
    segment: &Arc<Segment>,
    corrupt: &Range<Boundary>,
) -> Result<Option<Suspects>, StorageError> {
    let edge = corrupt.end.position.next_multiple_of(BLOCK_BYTES);
    if corrupt.start.position + BLOCK_BYTES > edge {
        return Ok(None);
    }
    let (mut scan, mut batches) = (Scan::new(segment, corrupt.end)?, Vec::new());
    while scan.next.position < edge.min(scan.end.position) {
        let Some(Found::Batch(_, header)) = scan.step(None)? else {
            return Ok(None);
        };
        batches.push((header.base_offset, header.crc));
    }
    Ok((scan.next.position <= edge).then(|| Suspects {
        segment: segment.clone(),
        range: corrupt.end..scan.next,
        batches,
    }))
}

impl PartitionLog {
    /// The offset up to which a reader may use the `offsets` that it has read before corruption.
    pub(super) fn trusted_until(
        &self,
        segment: &Arc<Segment>,
        offsets: Range<Offset>,
    ) -> Result<Offset, StorageError> {
        let Some(found) = first_corruption(segment, offsets.clone())? else {
            return Ok(offsets.end);
        };
        let first = found.batches.first();
        let until = match first.is_some_and(|first| self.trusted.lock().contains(first)) {
            true => found.range.end,
            false => found.range.start,
        };
        Ok(until.offset.clamp(offsets.start, offsets.end))
    }

    /// The suspects on both sides of the corruption in the block of `offset`. Blocks on the disk.
    ///
    /// # Errors
    /// Returns an I/O error.
    pub fn suspects(&self, offset: Offset) -> Result<Vec<Suspects>, StorageError> {
        let Some((segment, _)) = self.segment_of(offset)? else {
            return Ok(Vec::new());
        };
        let mut found = Vec::from_iter(first_corruption(&segment, offset..offset)?);
        let corrupt = (found.first()).map_or(offset, |before| before.range.end.offset.max(offset));
        if let Some((segment, range)) = self.corrupt_range(corrupt)? {
            found.extend(after_corruption(&segment, &range)?);
        }
        found.retain(|suspects| !suspects.batches.is_empty());
        Ok(found)
    }

    /// Lets readers have `suspects`, because no source has other batches.
    pub fn trust(&self, suspects: &Suspects) {
        let mut trusted = self.trusted.lock();
        let first = suspects.batches.first().filter(|it| !trusted.contains(it));
        trusted.extend(first);
    }

    /// Compares `suspects` with a source's `batches` from the offset `from` on. If they differ, they are
    /// erased, so that the repair of the corrupt range includes them. Blocks on the disk.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the batches cannot be used, or an I/O error.
    pub fn compare_suspects(
        &self,
        suspects: &Suspects,
        from: Offset,
        mut batches: RemoteBatches,
    ) -> Result<(), StorageError> {
        let theirs = self.verify_remote(&mut batches.bytes)?;
        let identity = |header: &BatchHeader| (header.base_offset, header.crc);
        let compared = from..batches.until.min(suspects.offsets().end);
        let is_compared = |(offset, _): &Identity| compared.contains(offset);
        let ours = suspects.batches.iter().copied().filter(is_compared);
        if ours.eq(theirs.iter().map(identity).filter(is_compared)) {
            self.trust(suspects);
            return Ok(());
        }
        let Range { start, end } = suspects.range;
        let zeros = vec![0; (end.position - start.position) as usize];
        self.overwrite(&suspects.segment, start.position, &zeros)?;
        self.report(start.offset);
        Ok(())
    }
}

//! Hides the records that are being erased from all readers, until `compaction` has removed them.
//!
//! The log does not store an [`Erasure`]: the broker sets it for as long as the metadata has its order. An
//! erased batch keeps its offsets and its producer's sequence, so a log without gaps stays without them.

use super::{LogRead, OffsetSet, PartitionLog, Slice};
use crate::batch::rebuild::{decompressed, record_slices, with_records, without_records};
use crate::batch::{BatchError, BatchHeader};
use crate::ids::Offset;
use bytes::Bytes;
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Whether the record with this key and offset is erased.
pub type KeyRule = Box<dyn Fn(&[u8], Offset) -> bool + Send + Sync>;

/// The records of one log that must be removed. Transaction markers are never among them.
pub struct Erasure {
    pub offsets: OffsetSet,
    /// Applies to the records below `keys_end`.
    pub keys: KeyRule,
    pub keys_end: Offset,
}

impl Erasure {
    /// All erased records lie below this offset.
    pub fn end(&self) -> Offset {
        self.offsets.end().max(self.keys_end)
    }

    /// The first offset from `from` on that may have an erased record.
    pub fn next_candidate(&self, from: Offset) -> Option<Offset> {
        match from < self.keys_end {
            true => Some(from),
            false => Some(self.offsets.within(from..Offset::MAX).next()?.start),
        }
    }

    /// The batch without its erased records, or `None` if it has none.
    ///
    /// # Errors
    /// Fails if the remaining records cannot be compressed.
    pub fn apply(&self, header: &BatchHeader, batch: &[u8]) -> Result<Option<Vec<u8>>, BatchError> {
        let offsets = header.base_offset..header.last_offset() + 1;
        let may_have = self.next_candidate(offsets.start);
        if header.is_control()
            || header.record_count == 0
            || may_have.is_none_or(|at| at >= offsets.end)
        {
            return Ok(None);
        }
        if self.offsets.covers(offsets) {
            return Ok(Some(without_records(header)));
        }
        // No search can have selected a record of a batch that cannot be decoded.
        let Ok(records) = decompressed(header, batch) else {
            return Ok(None);
        };
        let mut kept = Vec::new();
        let walked = record_slices(header, &records, |record| {
            let offset = header.base_offset.wrapping_add(record.offset_delta);
            let has_key = |key| offset < self.keys_end && (self.keys)(key, offset);
            if !self.offsets.contains(offset) && !record.key.is_some_and(has_key) {
                kept.push(record);
            }
        });
        match kept.len() {
            count if walked.is_err() || count == header.record_count as usize => Ok(None),
            0 => Ok(Some(without_records(header))),
            _ => with_records(header, &kept, None).map(Some),
        }
    }

    /// Whole `batches` without their erased records, or `None` if they have none.
    ///
    /// # Errors
    /// Fails if a batch is truncated, and as [`Erasure::apply`].
    pub fn apply_to_all(&self, batches: &[u8]) -> Result<Option<Vec<u8>>, BatchError> {
        let (mut changed, mut copied, mut at) = (Vec::new(), 0, 0);
        while at < batches.len() {
            let header = BatchHeader::parse(&batches[at..])?;
            let end = at + header.size_in_bytes();
            let truncated = || BatchError::Corrupt("the batch is truncated".to_owned());
            if let Some(rest) = self.apply(&header, batches.get(at..end).ok_or_else(truncated)?)? {
                changed.extend_from_slice(&batches[copied..at]);
                changed.extend_from_slice(&rest);
                copied = end;
            }
            at = end;
        }
        Ok((copied > 0).then(|| [&changed, &batches[copied..]].concat()))
    }

    /// # Errors
    /// See [`Erasure::apply_to_all`].
    pub fn hide(&self, mut read: LogRead) -> Result<LogRead, BatchError> {
        for slice in &mut read.slices {
            if let Some(rest) = self.apply_to_all(slice)? {
                read.bytes = read.bytes - slice.len() + rest.len();
                *slice = Slice::from(Bytes::from(rest));
            }
        }
        Ok(read)
    }
}

/// The erasure of one log.
#[derive(Default)]
pub struct ErasureSlot {
    erasure: RwLock<Option<Arc<Erasure>>>,
    epoch: AtomicU64,
}

impl PartitionLog {
    /// Replaces the erasure. The former one must be part of the new one, unless
    /// [`PartitionLog::erase`] has completed it.
    pub fn set_erasure(&self, erasure: Option<Arc<Erasure>>) {
        let mut current = self.erasure.erasure.write();
        let is_new = erasure.is_some();
        *current = erasure;
        self.erasure
            .epoch
            .fetch_add(is_new.into(), Ordering::AcqRel);
    }

    /// Rises with each erasure. A reader that keeps records must drop them when it has changed.
    pub fn erasure_epoch(&self) -> u64 {
        self.erasure.epoch.load(Ordering::Acquire)
    }

    /// The erasure, if a read from `from` may return one of its records. The first batch may begin
    /// before `from`, but not before its segment.
    pub fn erasure_of_read(&self, from: Offset) -> Option<Arc<Erasure>> {
        let erasure = self.erasure_from(0)?;
        let segments = self.segments.read();
        let first = segments
            .partition_point(|it| it.base_offset <= from)
            .checked_sub(1);
        (first.map_or(0, |at| segments[at].base_offset) < erasure.end()).then_some(erasure)
    }

    /// The erasure, if it may have records from `from` on.
    pub fn erasure_from(&self, from: Offset) -> Option<Arc<Erasure>> {
        if self.erasure_epoch() == 0 {
            return None;
        }
        let erasure = self.erasure.erasure.read();
        erasure.as_ref().filter(|it| from < it.end()).cloned()
    }
}

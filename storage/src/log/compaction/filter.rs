//! Decides which records of each batch are retained. Performs no I/O.

use super::offset_map::OffsetMap;
use super::transactions::Transactions;
use crate::batch::rebuild::{
    RecordSlice, decompressed, record_slices, with_records, without_records,
};
use crate::batch::{BatchError, BatchHeader};
use crate::ids::{Offset, ProducerId};
use std::collections::HashMap;

/// The retained part of a batch.
#[derive(Debug, PartialEq, Eq)]
pub enum Retained {
    /// The whole batch, byte for byte.
    Unchanged,
    /// A rebuilt batch that covers the same offsets.
    Changed(Vec<u8>),
    Nothing,
}

/// The last write of a producer that is still active.
#[derive(Debug, Clone, Copy)]
pub struct LastProducerBatch {
    pub epoch: i16,
    /// Last offset of the producer's last data batch.
    pub last_data_offset: Option<Offset>,
}

/// The state of one pass over the log.
pub struct Filter<'a> {
    pub map: &'a OffsetMap,
    /// The map covers the keys below this offset. Later records are retained.
    pub limit: Offset,
    pub now_ms: i64,
    pub delete_retention_ms: i64,
    /// No tombstone or marker expires in this round.
    pub holds_tombstones: bool,
    /// The delete horizons below this offset have passed, whatever their time.
    pub passed_below: Option<Offset>,
    pub producers: &'a HashMap<ProducerId, LastProducerBatch>,
    pub transactions: Transactions,
    /// The earliest delete horizon among the retained batches.
    pub horizon_ms: Option<i64>,
    /// All dropped tombstones and markers lie below this offset.
    pub gone_below: Offset,
    pub records_read: u64,
    pub records_retained: u64,
}

/// Decides what a rewritten segment retains.
pub trait BatchFilter {
    /// Filters a batch. A `needed` batch is retained, empty if necessary, to preserve its last
    /// offset.
    ///
    /// # Errors
    /// Returns [`BatchError`] if the batch cannot be rebuilt.
    fn apply(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        needed: bool,
    ) -> Result<Retained, BatchError>;

    /// All dropped tombstones and markers that other replicas may need lie below this offset.
    fn gone_below(&self) -> Offset;

    /// The filter changes no batch at or after this offset.
    fn changed_below(&self) -> Offset {
        Offset::MAX
    }

    /// Whether the result may have gaps that the segment did not have.
    fn drops_batches(&self) -> bool {
        true
    }
}

impl BatchFilter for Filter<'_> {
    fn apply(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        needed: bool,
    ) -> Result<Retained, BatchError> {
        let discardable = self.transactions.is_discardable(header, batch);
        let needed = needed || is_last_of_producer(self.producers, header);
        self.records_read += header.record_count.max(0) as u64;
        self.filter(header, batch, discardable, needed)
    }

    fn gone_below(&self) -> Offset {
        self.gone_below
    }
}

impl Filter<'_> {
    fn filter(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        discardable: bool,
        needed: bool,
    ) -> Result<Retained, BatchError> {
        let has_passed = Some(header.last_offset()) < self.passed_below;
        let expired = !self.holds_tombstones
            && header
                .delete_horizon_ms()
                .is_some_and(|horizon| has_passed || horizon <= self.now_ms);
        let discard = discardable && (!header.is_control() || expired);
        if discard {
            if header.is_control() {
                self.gone_below = self.gone_below.max(header.last_offset() + 1);
            }
            return Ok(drop_records(header, needed));
        }
        if header.record_count == 0 {
            return Ok(if needed {
                Retained::Unchanged
            } else {
                Retained::Nothing
            });
        }
        if header.base_offset >= self.limit && !(header.is_control() && discardable) {
            return Ok(self.retain_all(header));
        }
        let mut kept: Vec<RecordSlice<'_>> =
            Vec::with_capacity(header.record_count.max(0) as usize);
        let mut tombstones = false;
        let parsed = decompressed(header, batch);
        let records = match &parsed {
            Ok(records) => records,
            // The producer sent undecodable records, which cannot be compacted.
            Err(_) => return Ok(self.retain_all(header)),
        };
        let iterated = record_slices(header, records, |record| {
            if header.is_control() || self.should_retain(header, &record, expired) {
                tombstones |= !header.is_control() && !record.has_value;
                kept.push(record);
            }
        });
        if iterated.is_err() {
            return Ok(self.retain_all(header));
        }
        if kept.is_empty() {
            return Ok(drop_records(header, needed));
        }
        let expires = tombstones || (header.is_control() && discardable);
        let horizon = match header.delete_horizon_ms() {
            None if expires => Some(self.now_ms.saturating_add(self.delete_retention_ms)),
            _ => None,
        };
        if expires && let Some(at) = horizon.or(header.delete_horizon_ms()) {
            self.horizon_ms = Some(self.horizon_ms.map_or(at, |first| first.min(at)));
        }
        if kept.len() as i64 == i64::from(header.record_count) && horizon.is_none() {
            return Ok(self.retain_all(header));
        }
        self.records_retained += kept.len() as u64;
        with_records(header, &kept, horizon).map(Retained::Changed)
    }

    fn retain_all(&mut self, header: &BatchHeader) -> Retained {
        self.records_retained += header.record_count.max(0) as u64;
        Retained::Unchanged
    }

    fn should_retain(
        &mut self,
        header: &BatchHeader,
        record: &RecordSlice<'_>,
        expired: bool,
    ) -> bool {
        let offset = header.base_offset.wrapping_add(record.offset_delta);
        if offset >= self.limit {
            return true;
        }
        // As in Kafka, compaction drops records without a key.
        let Some(key) = record.key else { return false };
        let last = self.map.get(key).is_none_or(|last| last <= offset);
        if last && !record.has_value && expired {
            self.gone_below = self.gone_below.max(offset + 1);
            return false;
        }
        last
    }
}

/// Whether the batch carries the producer's last sequence, or its epoch if it has no sequence.
/// Kafka retains such batches too.
pub fn is_last_of_producer(
    producers: &HashMap<ProducerId, LastProducerBatch>,
    header: &BatchHeader,
) -> bool {
    if !header.is_idempotent() {
        return false;
    }
    producers
        .get(&header.producer_id)
        .is_some_and(|last| match last.last_data_offset {
            Some(offset) => header.last_offset() == offset,
            None => header.is_control() && header.producer_epoch == last.epoch,
        })
}

pub fn drop_records(header: &BatchHeader, needed: bool) -> Retained {
    match (needed, header.record_count) {
        (false, _) => Retained::Nothing,
        (true, 0) => Retained::Unchanged,
        (true, _) => Retained::Changed(without_records(header)),
    }
}

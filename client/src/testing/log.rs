//! The batches of one partition, and the producers that have written them.

use super::shares::Queue;
use super::state::Outcome;
use crate::batch::{NO_EPOCH, skip_aborted, split_batches};
use crate::{ConsumerRecord, ErrorCode, TopicPartition};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use tidelog_records::batch::{
    BatchError, BatchHeader, EndTxnMarker, UNCOMPRESSED_MAX, for_each_record, sequence_add,
    validate_produced,
};
use tidelog_values::clock::now_ms;

/// The default of `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 1_048_588;
/// A producer has at most this many batches in flight, which it may send again.
const RECENT_BATCHES: usize = 5;

#[derive(Default)]
pub(super) struct Log {
    batches: Vec<(BatchHeader, Bytes)>,
    /// The latest batches of each producer, the newest last.
    recent: BTreeMap<i64, VecDeque<BatchHeader>>,
    /// The first offset of each producer's open transaction.
    open: BTreeMap<i64, i64>,
    /// The producer, the first offset and the marker's offset of each aborted transaction.
    aborted: Vec<(i64, i64, i64)>,
    /// The jobs of each share group.
    pub queues: BTreeMap<String, Queue>,
}

/// Checks a producer's batch.
pub(super) fn validate(batch: &[u8]) -> Outcome<BatchHeader> {
    validate_produced(batch, BATCH_BYTES_MAX).map_err(|error| match error {
        BatchError::TooLarge { .. } => ErrorCode::MESSAGE_TOO_LARGE,
        _ => ErrorCode::CORRUPT_MESSAGE,
    })
}

impl Log {
    pub(super) fn end(&self) -> i64 {
        self.batches
            .last()
            .map_or(0, |(header, _)| header.last_offset() + 1)
    }

    pub(super) fn last_stable_offset(&self) -> i64 {
        self.open
            .values()
            .copied()
            .min()
            .unwrap_or_else(|| self.end())
    }

    /// Returns the batch's offset, which is the earlier one if the batch is a duplicate.
    pub(super) fn produce(&mut self, header: BatchHeader, batch: &[u8]) -> Outcome<i64> {
        let base_offset = self.end();
        if header.is_idempotent() {
            let recent = self.recent.entry(header.producer_id).or_default();
            let identity =
                |it: &BatchHeader| (it.producer_epoch, it.base_sequence, it.last_sequence());
            if let Some(earlier) = recent.iter().find(|it| identity(it) == identity(&header)) {
                return Ok(earlier.base_offset);
            }
            let expected = match recent.back() {
                Some(last) if last.producer_epoch > header.producer_epoch => {
                    return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
                }
                Some(last) if last.producer_epoch == header.producer_epoch => {
                    sequence_add(last.last_sequence(), 1)
                }
                _ => 0,
            };
            if header.base_sequence != expected {
                return Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
            }
            if recent.len() == RECENT_BATCHES {
                recent.pop_front();
            }
            recent.push_back(BatchHeader {
                base_offset,
                ..header
            });
        }
        if header.is_transactional() {
            self.open.entry(header.producer_id).or_insert(base_offset);
        }
        self.append(header, batch);
        Ok(base_offset)
    }

    fn append(&mut self, header: BatchHeader, batch: &[u8]) {
        let header = BatchHeader {
            base_offset: self.end(),
            leader_epoch: NO_EPOCH,
            ..header
        };
        let mut bytes = batch.to_vec();
        header.write_to(&mut bytes);
        self.batches.push((header, bytes.into()));
    }

    pub(super) fn end_transaction(&mut self, producer_id: i64, epoch: i16, commit: bool) {
        if let Some(first) = self.open.remove(&producer_id).filter(|_| !commit) {
            self.aborted.push((producer_id, first, self.end()));
        }
        let marker = EndTxnMarker {
            commit,
            coordinator_epoch: 0,
        }
        .batch(producer_id, epoch, now_ms());
        self.append(
            BatchHeader::parse(&marker).expect("a marker has a header"),
            &marker,
        );
    }

    /// The batches from the one that has `offset`.
    pub(super) fn batches_from(&self, offset: i64) -> &[(BatchHeader, Bytes)] {
        &self.batches[self
            .batches
            .partition_point(|(header, _)| header.last_offset() < offset)..]
    }

    /// The batches from `offset` to `end` that fit `bytes_max`, and at least one.
    pub(super) fn read(&self, offset: i64, end: i64, bytes_max: usize) -> Bytes {
        let mut bytes = Vec::new();
        for (header, batch) in self.batches_from(offset) {
            if header.base_offset >= end
                || (!bytes.is_empty() && bytes.len() + batch.len() > bytes_max)
            {
                break;
            }
            bytes.extend_from_slice(batch);
        }
        bytes.into()
    }

    /// The producer and the first offset of each aborted transaction that ends at `offset` or later.
    pub(super) fn aborted_since(&self, offset: i64) -> Vec<(i64, i64)> {
        let later = self.aborted.iter().filter(|(.., marker)| *marker >= offset);
        later
            .map(|&(producer_id, first, _)| (producer_id, first))
            .collect()
    }

    /// The offset and the time of the first record from this time on.
    pub(super) fn find(&self, timestamp_ms: i64) -> Option<(i64, i64)> {
        let mut batches = self.batches.iter();
        let (_, batch) = batches
            .find(|(header, _)| !header.is_control() && header.max_timestamp >= timestamp_ms)?;
        let mut found = None;
        let visited = for_each_record(batch, |record| {
            found = Some((record.offset, record.timestamp));
            record.timestamp < timestamp_ms
        });
        visited.ok().and(found)
    }

    pub(super) fn committed_records(&self, partition: &TopicPartition) -> Vec<ConsumerRecord> {
        let bytes = self.read(0, self.last_stable_offset(), usize::MAX);
        let mut batches = split_batches(bytes).expect("the batches were validated");
        skip_aborted(&mut batches, self.aborted_since(0));
        let mut records = Vec::new();
        for batch in batches {
            batch
                .read(partition, 0, UNCOMPRESSED_MAX, &mut records)
                .expect("a producer has encoded the records");
        }
        records
    }
}

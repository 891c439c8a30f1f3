//! Extracts the acquired records from a ShareFetch response, and decides how to acknowledge
//! acquired offsets that yield no record.

use super::acks::AcknowledgeType;
use crate::TopicPartition;
use crate::batch::{FetchedBatch, split_batches};
use crate::error::{Error, Result};
use crate::record::ConsumerRecord;
use bytes::Bytes;
use tidelog_proto_kafka::share_fetch::AcquiredRecords;

/// Compressed data of at least this size is decompressed on a blocking thread.
const READ_INLINE_BYTES_MAX: usize = 16 << 10;

/// The decoded response for one partition.
#[derive(Debug, Default)]
pub(super) struct AcquiredBatch {
    /// The acquired records, each with its delivery count.
    pub records: Vec<(ConsumerRecord, u16)>,
    /// The offset ranges that have no record or could not be decoded, each with its acknowledgement
    /// type.
    pub others: Vec<((i64, i64), AcknowledgeType)>,
    /// Why some records could not be decoded.
    pub error: Option<Error>,
}

pub(super) async fn read(
    topic_partition: TopicPartition,
    acquired: Vec<AcquiredRecords>,
    bytes: Bytes,
    batch_bytes_max: usize,
) -> Result<AcquiredBatch> {
    if acquired.is_empty() {
        return Ok(AcquiredBatch::default());
    }
    let (batches, corrupt) = match split_batches(bytes) {
        Ok(batches) => (batches, None),
        Err(corrupt) => (Vec::new(), Some(corrupt)),
    };
    let sent: usize = batches.iter().map(FetchedBatch::len).sum();
    let compressed = batches.iter().any(FetchedBatch::is_compressed);
    let reading = move || {
        let error = corrupt.map(|d| error(&topic_partition, d.offset, d.reason));
        select_acquired(
            &topic_partition,
            &acquired,
            &batches,
            batch_bytes_max,
            error,
        )
    };
    if compressed && sent >= READ_INLINE_BYTES_MAX {
        let reading = tokio::task::spawn_blocking(reading);
        return reading.await.map_err(|_| Error::Closed);
    }
    Ok(reading())
}

fn error(topic_partition: &TopicPartition, offset: i64, reason: String) -> Error {
    Error::DamagedBatch {
        topic: topic_partition.topic.to_string(),
        partition: topic_partition.partition,
        offset,
        reason,
    }
}

fn select_acquired(
    topic_partition: &TopicPartition,
    acquired: &[AcquiredRecords],
    batches: &[FetchedBatch],
    batch_bytes_max: usize,
    mut problem: Option<Error>,
) -> AcquiredBatch {
    let mut records = Vec::new();
    // Undecodable offsets are not gaps: they are released, not archived.
    let mut unread = Vec::new();
    let mut end = acquired.first().map_or(0, |range| range.first_offset);
    for batch in batches {
        let before = records.len();
        if let Err(corrupt) = batch.read(
            topic_partition,
            batch.base_offset,
            batch_bytes_max,
            &mut records,
        ) {
            records.truncate(before);
            unread.push((batch.base_offset, batch.last_offset));
            problem.get_or_insert_with(|| error(topic_partition, corrupt.offset, corrupt.reason));
        }
        end = end.max(batch.last_offset + 1);
    }
    unread.push((end, i64::MAX));
    let mut decoded = AcquiredBatch {
        records: Vec::with_capacity(records.len()),
        others: Vec::new(),
        error: problem,
    };
    let mut records = records.into_iter().peekable();
    for range in acquired {
        let deliveries = range.delivery_count.unsigned_abs();
        let mut next = range.first_offset;
        while records.next_if(|r| r.offset < next).is_some() {}
        while let Some(record) = records.next_if(|r| r.offset <= range.last_offset) {
            decoded.missing((next, record.offset - 1), &unread);
            next = record.offset + 1;
            decoded.records.push((record, deliveries));
        }
        decoded.missing((next, range.last_offset), &unread);
    }
    decoded
}

impl AcquiredBatch {
    /// Records an inclusive range of offsets that yielded no record.
    fn missing(&mut self, (mut first, last): (i64, i64), unread: &[(i64, i64)]) {
        for &(from, to) in unread {
            if first > last {
                return;
            }
            if to < first || from > last {
                continue;
            }
            if first < from {
                self.others.push(((first, from - 1), AcknowledgeType::Gap));
            }
            self.others
                .push(((first.max(from), last.min(to)), AcknowledgeType::Release));
            first = to.saturating_add(1);
        }
        if first <= last {
            self.others.push(((first, last), AcknowledgeType::Gap));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::HEADER_BYTES;
    use crate::mock;

    /// Builds single-record batches at these offsets.
    fn batches(offsets: &[u8]) -> Vec<u8> {
        let batches = offsets.iter().flat_map(|&offset| {
            let mut batch = mock::batch("v").to_vec();
            batch[7] = offset;
            batch
        });
        batches.collect()
    }

    async fn decoded(bytes: Vec<u8>, ranges: &[(i64, i64)]) -> (Vec<i64>, AcquiredBatch) {
        let acquired = ranges.iter().map(|&(first_offset, last_offset)| {
            let delivery_count = 2;
            AcquiredRecords {
                first_offset,
                last_offset,
                delivery_count,
            }
        });
        let topic_partition = TopicPartition::new("t", 0);
        let decoded = read(topic_partition, acquired.collect(), bytes.into(), 1 << 20);
        let decoded = decoded.await.unwrap();
        assert!(
            decoded
                .records
                .iter()
                .all(|(_, deliveries)| *deliveries == 2)
        );
        let offsets = decoded.records.iter().map(|(record, _)| record.offset);
        (offsets.collect(), decoded)
    }

    #[tokio::test]
    async fn only_acquired_offsets_are_returned_and_missing_ones_are_gaps() {
        let bytes = batches(&[1, 3, 4, 8, 9]);
        let (offsets, decoded) = decoded(bytes, &[(3, 6), (8, 8)]).await;
        assert_eq!(offsets, [3, 4].into_iter().chain([8]).collect::<Vec<i64>>());
        assert_eq!(decoded.others, [((5, 6), AcknowledgeType::Gap)]);
        assert!(decoded.error.is_none());
    }

    /// Otherwise a corrupt response would archive records that no consumer has seen.
    #[tokio::test]
    async fn undecodable_records_are_released() {
        let mut bytes = batches(&[0, 2, 3]);
        let length = bytes.len() / 3;
        bytes[length + HEADER_BYTES] ^= 1;
        let (offsets, rest) = decoded(bytes.clone(), &[(0, 4)]).await;
        assert_eq!(offsets, [0]);
        assert_eq!(rest.others, [((1, 4), AcknowledgeType::Release)]);
        let (offsets, rest) = decoded(bytes[length..].to_vec(), &[(1, 4)]).await;
        assert!(offsets.is_empty());
        assert_eq!(rest.others, [((1, 4), AcknowledgeType::Release)]);
        assert!(matches!(
            rest.error,
            Some(Error::DamagedBatch { offset: 2, .. })
        ));
    }
}

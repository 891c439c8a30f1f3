//! Extracts the acquired records from a ShareFetch response, and decides how to acknowledge
//! acquired offsets that yield no record.

use super::words::Word;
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
pub(super) struct Handed {
    /// The acquired records, each with its delivery count.
    pub records: Vec<(ConsumerRecord, u16)>,
    /// The offset ranges that have no record or could not be decoded, each with its acknowledgement
    /// type.
    pub others: Vec<((i64, i64), Word)>,
    /// Why some records could not be decoded.
    pub error: Option<Error>,
}

pub(super) async fn read(
    place: TopicPartition,
    acquired: Vec<AcquiredRecords>,
    bytes: Bytes,
    batch_bytes_max: usize,
) -> Result<Handed> {
    if acquired.is_empty() {
        return Ok(Handed::default());
    }
    let (batches, damaged) = match split_batches(bytes) {
        Ok(batches) => (batches, None),
        Err(damaged) => (Vec::new(), Some(damaged)),
    };
    let sent: usize = batches.iter().map(FetchedBatch::len).sum();
    let compressed = batches.iter().any(FetchedBatch::is_compressed);
    let reading = move || {
        let error = damaged.map(|d| error(&place, d.offset, d.reason));
        hand_over(&place, &acquired, &batches, batch_bytes_max, error)
    };
    if compressed && sent >= READ_INLINE_BYTES_MAX {
        let reading = tokio::task::spawn_blocking(reading);
        return reading.await.map_err(|_| Error::Closed);
    }
    Ok(reading())
}

fn error(place: &TopicPartition, offset: i64, reason: String) -> Error {
    Error::DamagedBatch {
        topic: place.topic.to_string(),
        partition: place.partition,
        offset,
        reason,
    }
}

fn hand_over(
    place: &TopicPartition,
    acquired: &[AcquiredRecords],
    batches: &[FetchedBatch],
    batch_bytes_max: usize,
    mut problem: Option<Error>,
) -> Handed {
    let mut records = Vec::new();
    // Undecodable offsets are not gaps: they are released, not archived.
    let mut unread = Vec::new();
    let mut end = acquired.first().map_or(0, |range| range.first_offset);
    for batch in batches {
        let before = records.len();
        if let Err(damaged) = batch.read(place, batch.base_offset, batch_bytes_max, &mut records) {
            records.truncate(before);
            unread.push((batch.base_offset, batch.last_offset));
            problem.get_or_insert_with(|| error(place, damaged.offset, damaged.reason));
        }
        end = end.max(batch.last_offset + 1);
    }
    unread.push((end, i64::MAX));
    let mut handed = Handed {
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
            handed.missing((next, record.offset - 1), &unread);
            next = record.offset + 1;
            handed.records.push((record, deliveries));
        }
        handed.missing((next, range.last_offset), &unread);
    }
    handed
}

impl Handed {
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
                self.others.push(((first, from - 1), Word::Gap));
            }
            self.others
                .push(((first.max(from), last.min(to)), Word::Release));
            first = to.saturating_add(1);
        }
        if first <= last {
            self.others.push(((first, last), Word::Gap));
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

    async fn handed(bytes: Vec<u8>, ranges: &[(i64, i64)]) -> (Vec<i64>, Handed) {
        let acquired = ranges.iter().map(|&(first_offset, last_offset)| {
            let delivery_count = 2;
            AcquiredRecords {
                first_offset,
                last_offset,
                delivery_count,
            }
        });
        let place = TopicPartition::new("t", 0);
        let handed = read(place, acquired.collect(), bytes.into(), 1 << 20);
        let handed = handed.await.unwrap();
        assert!(
            handed
                .records
                .iter()
                .all(|(_, deliveries)| *deliveries == 2)
        );
        let offsets = handed.records.iter().map(|(record, _)| record.offset);
        (offsets.collect(), handed)
    }

    #[tokio::test]
    async fn only_acquired_offsets_are_handed_over_and_those_without_a_record_are_gaps() {
        let bytes = batches(&[1, 3, 4, 8, 9]);
        let (offsets, handed) = handed(bytes, &[(3, 6), (8, 8)]).await;
        assert_eq!(offsets, [3, 4].into_iter().chain([8]).collect::<Vec<i64>>());
        assert_eq!(handed.others, [((5, 6), Word::Gap)]);
        assert!(handed.error.is_none());
    }

    /// Otherwise a corrupt response would archive records that no consumer has seen.
    #[tokio::test]
    async fn what_cannot_be_read_is_given_back() {
        let mut bytes = batches(&[0, 2, 3]);
        let length = bytes.len() / 3;
        bytes[length + HEADER_BYTES] ^= 1;
        let (offsets, rest) = handed(bytes.clone(), &[(0, 4)]).await;
        assert_eq!(offsets, [0]);
        assert_eq!(rest.others, [((1, 4), Word::Release)]);
        let (offsets, rest) = handed(bytes[length..].to_vec(), &[(1, 4)]).await;
        assert!(offsets.is_empty());
        assert_eq!(rest.others, [((1, 4), Word::Release)]);
        assert!(matches!(
            rest.error,
            Some(Error::DamagedBatch { offset: 2, .. })
        ));
    }
}

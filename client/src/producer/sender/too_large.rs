//! Splits and resends batches that the broker rejects as too large, until the parts are accepted or
//! a single record is too large and fails alone (KIP-126). The parts keep their records' sequence
//! numbers, so later batches remain in sequence.

use super::{Event, Sender, cannot_compress};
use crate::TopicPartition;
use crate::batch::{BatchBuilder, ClosedBatch, Codec, CorruptBatch, size_bound, split_batches};
use crate::error::Error;
use crate::producer::outcome::BatchError;
use crate::producer::partition_state::{Batch, BatchId, Payload};
use crate::record::Record;
use bytes::Bytes;
use std::io;
use tokio::time::Instant;

/// The upper bound on a batch's size, since its length is an `i32`.
const UNCOMPRESSED_BYTES_MAX: usize = i32::MAX as usize;

/// The parts of a batch, each with its uncompressed size.
pub(super) type SplitResult = io::Result<Vec<(ClosedBatch, usize)>>;

impl Sender {
    /// Starts splitting a too-large batch, which holds its position in the queue meanwhile. Also
    /// reduces the size of the topic's later batches.
    pub(super) fn split_batch(&mut self, mut batch: Batch, error: Error) {
        let Payload::Sealed(sealed) = std::mem::replace(&mut batch.payload, Payload::Packing)
        else {
            return self.abandon(batch, error);
        };
        let (at, id, codec) = (batch.slot, batch.id, self.config.codec());
        let slot = &mut self.slots[at];
        let bytes_max = self
            .accumulator
            .reduce_batch_size(&slot.topic, batch.uncompressed_bytes);
        tracing::debug!("splitting a batch into parts of {bytes_max} bytes: {error}");
        batch.causes.record(&error, &self.waits);
        slot.requeue(batch);
        // Resend only after all in-flight batches have completed.
        slot.retry_at = Some(Instant::now());
        let splitting = tokio::task::spawn_blocking(move || split_batch(sealed, bytes_max, codec));
        self.events.push(Box::pin(async move {
            let parts = splitting.await.unwrap_or_else(|e| Err(io::Error::other(e)));
            Event::Split(at, id, parts, None)
        }));
    }

    /// Replaces the batch with its parts, unless it has failed in the meantime. The parts with
    /// records that `rejection` names fail.
    pub(super) fn on_split(
        &mut self,
        at: usize,
        id: BatchId,
        parts: SplitResult,
        rejection: Option<&BatchError>,
    ) {
        let queue = &mut self.slots[at].queue;
        let found = queue.binary_search_by_key(&id, |batch| batch.id);
        let Some(batch) = found.ok().and_then(|found| queue.remove(found)) else {
            return;
        };
        match parts {
            Ok(parts) => {
                for part in batch.into_parts(parts) {
                    let (first, count) = (part.id.first - id.first, part.count);
                    match rejection.and_then(|whole| whole.for_part(first, count)) {
                        Some(error) => self.abandon(part, error),
                        None => self.slots[at].requeue(part),
                    }
                }
            }
            Err(error) => self.abandon(batch, cannot_compress(&error)),
        }
    }
}

/// Repacks a batch's records into batches of at most `bytes_max` uncompressed bytes.
fn split_batch(sealed: Bytes, bytes_max: usize, codec: Codec) -> SplitResult {
    repack(sealed, codec, |_, bytes| bytes <= bytes_max)
}

/// Repacks a batch's records. `joins` decides whether a record joins the part of its predecessor,
/// given its index and a bound on the uncompressed size that the part would have.
pub(super) fn repack(
    sealed: Bytes,
    codec: Codec,
    joins: impl Fn(i32, usize) -> bool,
) -> SplitResult {
    let corrupt = |corrupt: CorruptBatch| io::Error::other(corrupt.reason);
    let topic_partition = TopicPartition::new("", 0);
    let mut records = Vec::new();
    for batch in split_batches(sealed).map_err(corrupt)? {
        let read = batch.read(&topic_partition, 0, UNCOMPRESSED_BYTES_MAX, &mut records);
        read.map_err(corrupt)?;
    }
    let mut parts = Vec::new();
    let mut open: Option<BatchBuilder> = None;
    for (index, read) in (0..).zip(records) {
        let record = Record {
            key: read.key,
            value: read.value,
            headers: read.headers,
            ..Record::default()
        };
        match &mut open {
            Some(part) if joins(index, part.len() + size_bound(&record)) => {
                part.push(&record, read.timestamp_ms);
            }
            _ => {
                let next = BatchBuilder::new(&record, read.timestamp_ms, Vec::new());
                parts.extend(open.replace(next));
            }
        }
    }
    parts.extend(open);
    let closed = parts.into_iter().map(|part| {
        let plain_bytes = part.len();
        Ok((part.close(codec)?, plain_bytes))
    });
    closed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::ProducerStamp;
    use crate::producer::outcome::Notifier;
    use crate::waits::FailureHistory;
    use proptest::prelude::*;

    const STAMP: ProducerStamp = ProducerStamp {
        id: 7,
        epoch: 1,
        sequence: i32::MAX - 2,
        transactional: true,
    };

    fn values(sealed: Bytes) -> Vec<(Option<Bytes>, i64)> {
        let mut records = Vec::new();
        for batch in split_batches(sealed).unwrap() {
            let topic_partition = TopicPartition::new("t", 0);
            batch
                .read(&topic_partition, 0, 1 << 20, &mut records)
                .unwrap();
        }
        let values = records.into_iter().map(|r| (r.value, r.timestamp_ms));
        values.collect()
    }

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(64))]

            #[test]
            fn parts_fit_the_limit_and_keep_record_order_and_sequence_numbers(
                sizes in proptest::collection::vec(0usize..300, 2..30),
                codec in 0usize..5,
                numbered in any::<bool>(),
            ) {
                let codec = Codec::from(crate::Compression::ALL[codec]);
                let mut builder: Option<BatchBuilder> = None;
                for (size, time) in sizes.iter().zip(5..) {
                    let record = Record::new("t", vec![b'x'; *size]);
                    match &mut builder {
                        Some(builder) => builder.push(&record, time),
                        None => builder = Some(BatchBuilder::new(&record, time, Vec::new())),
                    }
                }
                let builder = builder.unwrap();
                let (plain_bytes, count) = (builder.len(), builder.count());
                let stamp = if numbered { STAMP } else { ProducerStamp::NONE };
                let sealed = builder.close(codec).unwrap().seal(stamp);
                let batch = Batch {
                    id: BatchId { number: 3, first: 10 },
                    slot: 0,
                    payload: Payload::Packing,
                    count,
                    uncompressed_bytes: plain_bytes,
                    stamp: Some(stamp),
                    maybe_written: false,
    is_in_doubt: false,
                    deadline: Instant::now(),
                    reserved_bytes: 1001,
                    notifier: Notifier::new().0,
                    causes: FailureHistory::default(),
                };
                let parts = batch.into_parts(split_batch(sealed.clone(), plain_bytes / 2, codec).unwrap());
                prop_assert!(parts.len() > 1);
                prop_assert_eq!(parts.iter().map(|part| part.reserved_bytes).sum::<usize>(), 1001);
                let mut together = Vec::new();
                for part in parts {
                    prop_assert!(part.count == 1 || part.uncompressed_bytes <= plain_bytes / 2);
                    let first = together.len() as i32;
                    prop_assert_eq!(part.id, BatchId { number: 3, first: 10 + first });
                    prop_assert_eq!(part.stamp, Some(stamp.after(first)));
                    let Payload::Packed(closed) = part.payload else {
                        panic!("not packed");
                    };
                    together.extend(values(closed.seal(stamp)));
                    prop_assert_eq!(together.len() as i32, first + part.count);
                }
                prop_assert_eq!(together, values(sealed));
            }
        }
}

//! Decodes prefetched batches into the records that the consumer returns.

use super::{Fetcher, Prefetched};
use crate::TopicPartition;
use crate::batch::{CorruptBatch, FetchedBatch};
use crate::consumer::{Fetched, Isolation};
use crate::error::{Error, Result};
use crate::group::commit::Commit;
use crate::record::{ConsumerRecord, Header};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::LazyLock;
use std::thread::available_parallelism;
use tokio::sync::Semaphore;

/// Decoded records are returned once they reach this size.
const YIELD_BYTES: usize = 8 << 20;
/// Compressed data of at least this size is decompressed on a blocking thread.
const READ_INLINE_BYTES_MAX: usize = 16 << 10;

/// More decompressions than processors would only take more memory at once.
static DECOMPRESSIONS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, usize::from)));

impl Fetcher {
    /// Decodes part of the oldest response whose partition has room. The response is dequeued only
    /// after decoding, for cancel safety.
    pub(super) async fn read_ready(&mut self) -> Result<Option<Prefetched>> {
        let share = self.share_bytes();
        let Some(index) = share.map_or(Some(0), |share| self.first_with_room(share)) else {
            return Ok(None);
        };
        let Some(ready) = self.ready.get(index) else {
            return Ok(None);
        };
        let (id, enough) = (
            ready.id,
            share.map_or(YIELD_BYTES, |share| share.min(YIELD_BYTES)),
        );
        let Some(partition) = self.partitions.get(&id) else {
            self.drop_ready(id);
            return Ok(None);
        };
        let (topic_partition, topic_id) = (partition.topic_partition.clone(), partition.topic_id);
        let (from, max) = (ready.from.offset, self.config.decompressed_batch_bytes_max);
        let batches = ready.batches.clone();
        let sent_bytes: usize = batches.iter().map(FetchedBatch::len).sum();
        let compressed = batches.iter().any(FetchedBatch::is_compressed);
        let read = if compressed && sent_bytes >= READ_INLINE_BYTES_MAX {
            let topic_partition = topic_partition.clone();
            let permit = DECOMPRESSIONS.acquire().await;
            let reading = move || {
                let _permit = permit;
                read_some(&batches, &topic_partition, from, max, enough)
            };
            let reading = tokio::task::spawn_blocking(reading);
            reading.await.map_err(|_| Error::Closed)?
        } else {
            read_some(&batches, &topic_partition, from, max, enough)
        };
        let (records, count) = match read {
            Ok(read) => read,
            Err(_) if self.queued_bytes(id) != Some(0) => {
                self.ready[index].awaits_empty_stream = true;
                // Other responses may be ready.
                self.stream_changed.get_or_insert_default().notify_one();
                return Ok(None);
            }
            Err(corrupt) => {
                self.discard_prefetched(id);
                return Err(Error::DamagedBatch {
                    topic: topic_partition.topic.to_string(),
                    partition: topic_partition.partition,
                    offset: corrupt.offset,
                    reason: corrupt.reason,
                });
            }
        };
        let Some(mut ready) = self.ready.remove(index) else {
            return Ok(None);
        };
        let mut next = ready.from;
        let mut transactions = Vec::new();
        for batch in ready.batches.drain(..count) {
            if self.config.isolation == Isolation::ReadUncommitted {
                transactions.extend(batch.transaction());
            }
            self.ready_bytes -= batch.len();
            next.offset = next.offset.max(batch.last_offset + 1);
            next.epoch = batch.leader_epoch;
        }
        let end = Commit {
            offset: next.offset,
            leader_epoch: next.epoch,
            topic_id,
        };
        self.history.record_read(&topic_partition, from, end);
        let fetched = Fetched {
            topic: topic_partition.topic,
            topic_id: ready.topic_id.into_bytes(),
            partition: topic_partition.partition,
            records,
            next_offset: next.offset,
            high_watermark: ready.high_watermark,
            last_stable_offset: ready.last_stable_offset,
            transactions,
        };
        if !ready.batches.is_empty() {
            ready.from = next;
            self.ready.insert(index, ready);
        }
        Ok(Some(Prefetched {
            id,
            epoch: next.epoch,
            fetched,
        }))
    }
}

type Read = std::result::Result<(Vec<ConsumerRecord>, usize), CorruptBatch>;

/// Decodes the first batches, which share a leader epoch, and returns their records and the batch
/// count. Records before a corrupt batch are returned first.
fn read_some(
    batches: &VecDeque<FetchedBatch>,
    topic_partition: &TopicPartition,
    from: i64,
    max: usize,
    enough_bytes: usize,
) -> Read {
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut count = 0;
    for batch in batches
        .iter()
        .take_while(|batch| batch.leader_epoch == batches[0].leader_epoch)
    {
        let first = records.len();
        if let Err(corrupt) = batch.read(topic_partition, from, max, &mut records) {
            if count == 0 {
                return Err(corrupt);
            }
            records.truncate(first);
            break;
        }
        count += 1;
        bytes += records[first..].iter().map(record_bytes).sum::<usize>();
        if bytes >= enough_bytes {
            break;
        }
    }
    Ok((records, count))
}

pub fn record_bytes(record: &ConsumerRecord) -> usize {
    let of_part = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
    let of_header =
        |header: &Header| size_of::<Header>() + header.key.len() + of_part(&header.value);
    let headers: usize = record.headers.iter().map(of_header).sum();
    of_part(&record.key) + of_part(&record.value) + headers + size_of::<ConsumerRecord>()
}

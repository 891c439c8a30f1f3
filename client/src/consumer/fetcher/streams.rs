//! Feeds the streams of partitions. Each has an equal share of the prefetch buffer, so that a slow one
//! delays no other.

use super::{Fetcher, Prefetched};
use crate::TopicPartition;
use crate::batch::FetchedBatch;
use crate::consumer::ConsumerConfig;
use crate::consumer::partition::Position;
use crate::consumer::stream::{Chunk, Feeder, PartitionStream};
use std::collections::{HashMap, HashSet};
use std::time::Duration;
use tokio::time::timeout_at;

/// How long a broker may hold a fetch that omits a partition whose stream is full. The partition cannot be
/// fetched again until the response arrives.
const WAIT_MAX_BESIDE_FULL_STREAM: Duration = Duration::from_millis(20);

impl Fetcher {
    /// Queues records in their partition's stream. Returns the stream if it is new.
    pub(in crate::consumer) fn feed(&mut self, prefetched: Prefetched) -> Option<PartitionStream> {
        let Prefetched { id, epoch, fetched } = prefetched;
        let partition = self.partitions.get_mut(&id)?;
        let changed = self.stream_changed.get_or_insert_default();
        let mut opened = None;
        let feeder = partition.stream.get_or_insert_with(|| {
            let (feeder, stream) = Feeder::open(partition.topic_partition.clone(), changed.clone());
            opened = Some(stream);
            feeder
        });
        feeder.push(Chunk {
            bytes: fetched.memory_bytes() + size_of::<Chunk>(),
            records: fetched.records.into_iter(),
            end: Position {
                offset: fetched.next_offset,
                epoch,
            },
        });
        opened
    }

    /// Ends the streams of these partitions, and waits until the application has processed the records
    /// that they have returned, up to the call timeout. Cancel safe.
    pub(in crate::consumer) async fn end_streams(&mut self, partitions: &[TopicPartition]) {
        let Some(changed) = self.stream_changed.clone() else {
            return;
        };
        let streams = partitions
            .iter()
            .filter_map(|it| Some((it, self.get(it)?.stream.as_ref()?)));
        let streams = Vec::from_iter(streams.map(|(it, stream)| (it, stream, stream.end())));
        for (partition, stream, ended_at) in streams {
            let deadline = ended_at + self.cluster.config().call_timeout;
            while !stream.is_finished() {
                if timeout_at(deadline, changed.notified()).await.is_err() {
                    tracing::warn!(
                        "the stream of {partition} was not polled again within call_timeout, so its last \
                         record will be read again"
                    );
                    break;
                }
            }
        }
    }

    /// Removes the finished streams, so that their partitions get new ones.
    pub(super) fn remove_finished_streams(&mut self) {
        if self.stream_changed.is_none() {
            return;
        }
        let finished = self
            .partitions
            .iter()
            .filter_map(|(&id, partition)| partition.stream.as_ref()?.is_finished().then_some(id));
        for id in Vec::from_iter(finished) {
            self.discard_prefetched(id);
            if let Some(partition) = self.partitions.get_mut(&id) {
                partition.remove_stream();
            }
        }
    }

    /// The share of each partition, if the consumer has streams. A partition holds its share once as
    /// responses and once as decoded records.
    pub(super) fn share_bytes(&self) -> Option<usize> {
        self.stream_changed.as_ref()?;
        Some((self.config.prefetch_bytes_max / 2 / self.partitions.len().max(1)).max(1))
    }

    /// Whether a partition that holds `ready_bytes` of responses can take more records.
    pub(super) fn has_room(&self, id: u64, ready_bytes: usize) -> bool {
        let Some(share) = self.share_bytes() else {
            return true;
        };
        let stream = self.partitions.get(&id).and_then(|it| it.stream.as_ref());
        let queued = stream.map_or(Some(0), Feeder::queued_bytes);
        queued.is_some_and(|queued| queued + ready_bytes < share)
    }

    /// The partitions that have used up their share.
    pub(super) fn full_partitions(&self) -> HashSet<u64> {
        if self.stream_changed.is_none() {
            return HashSet::new();
        }
        let mut ready_bytes = HashMap::<u64, usize>::new();
        for ready in &self.ready {
            let bytes: usize = ready.batches.iter().map(FetchedBatch::len).sum();
            *ready_bytes.entry(ready.id).or_default() += bytes;
        }
        let ids = self.partitions.keys().copied();
        ids.filter(|id| !self.has_room(*id, ready_bytes.get(id).copied().unwrap_or(0)))
            .collect()
    }

    /// Fits the settings of a fetch to the streams.
    pub(super) fn limit_for_streams(&self, config: &mut ConsumerConfig, omits_full_stream: bool) {
        if let Some(share) = self.share_bytes() {
            config.partition_bytes_max = config.partition_bytes_max.min(share.div_ceil(2));
        }
        if omits_full_stream {
            config.wait_max = config.wait_max.min(WAIT_MAX_BESIDE_FULL_STREAM);
        }
    }

    /// About the memory of the records that wait in streams.
    pub(in crate::consumer) fn streamed_bytes(&self) -> usize {
        let streams = self.partitions().filter_map(|it| it.stream.as_ref());
        streams.filter_map(Feeder::queued_bytes).sum()
    }
}

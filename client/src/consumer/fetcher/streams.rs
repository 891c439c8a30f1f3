//! Feeds the streams of partitions. Each may fill only a share of the prefetch buffer, so that a slow one
//! delays no other.

use super::{Fetcher, Prefetched};
use crate::TopicPartition;
use crate::batch::FetchedBatch;
use crate::consumer::ConsumerConfig;
use crate::consumer::partition::Position;
use crate::consumer::stream::{Chunk, Feeder, PartitionStream};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// The shortest wait of a fetch that omits a partition whose stream is full.
const WAIT_MIN: Duration = Duration::from_millis(20);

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

    /// Ends the streams of these partitions. The future waits until the application has processed the
    /// records that they have returned, up to the call timeout.
    pub(in crate::consumer) fn end_streams(
        &self,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + use<> {
        let limit = self.cluster.config().call_timeout;
        let streams = partitions
            .iter()
            .filter_map(|it| Some((it, self.get(it)?.stream.as_ref()?)));
        let ends =
            Vec::from_iter(streams.map(|(it, stream)| (it.clone(), stream.end_within(limit))));
        async move {
            for (partition, end) in ends {
                if !end.await {
                    tracing::warn!(
                        "the stream of {partition} was not polled again within call_timeout, so its last \
                         record will be read again"
                    );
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

    /// How much a partition may hold now, if the consumer has streams: a quarter of the free buffer, so
    /// that few busy partitions are read in large responses, and at least an equal part of half the buffer.
    pub(super) fn share_bytes(&self) -> Option<usize> {
        self.stream_changed.as_ref()?;
        let buffer = self.config.prefetch_bytes_max;
        let free = buffer.saturating_sub(self.ready_bytes + self.streamed_bytes());
        Some(
            (free / 4)
                .max(buffer / 2 / self.partitions.len().max(1))
                .max(1),
        )
    }

    /// The size of a partition's queued records, or `None` if its stream takes no more.
    pub(super) fn queued_bytes(&self, id: u64) -> Option<usize> {
        let stream = self.partitions.get(&id).and_then(|it| it.stream.as_ref());
        stream.map_or(Some(0), Feeder::queued_bytes)
    }

    /// The index of the oldest response whose records fit its partition's stream.
    pub(super) fn first_with_room(&self, share: usize) -> Option<usize> {
        // A stream may gain room during the search, so only its oldest response is considered.
        let mut seen = HashSet::new();
        self.ready.iter().position(|ready| {
            let limit = if ready.awaits_empty_stream { 1 } else { share };
            seen.insert(ready.id)
                && self
                    .queued_bytes(ready.id)
                    .is_some_and(|queued| queued < limit)
        })
    }

    /// The partitions that have used up their share.
    pub(super) fn full_partitions(&self) -> HashSet<u64> {
        let Some(share) = self.share_bytes() else {
            return HashSet::new();
        };
        let mut ready_bytes = HashMap::<u64, usize>::new();
        for ready in &self.ready {
            let bytes: usize = ready.batches.iter().map(FetchedBatch::len).sum();
            *ready_bytes.entry(ready.id).or_default() += bytes;
        }
        let is_full = |id: &u64| {
            let ready = ready_bytes.get(id).copied().unwrap_or(0);
            self.queued_bytes(*id)
                .is_none_or(|queued| queued + ready >= share)
        };
        self.partitions.keys().copied().filter(is_full).collect()
    }

    /// Fits the settings of a fetch that omits the `full` partitions to the streams.
    pub(super) fn limit_for_streams(&self, config: &mut ConsumerConfig, full: &HashSet<u64>) {
        if let Some(share) = self.share_bytes() {
            config.partition_bytes_max = config.partition_bytes_max.min(share.div_ceil(2));
            // The broker would otherwise hold a response that cannot grow.
            config.bytes_min = config.bytes_min.min(config.partition_bytes_max / 2).max(1);
        }
        // Full partitions cannot be fetched until the response arrives. The longer a stream has needed no more
        // records, the less likely it is to need them soon.
        let streams = full.iter().filter_map(|id| self.partitions.get(id));
        let idle = streams.map(|it| {
            it.stream
                .as_ref()
                .map_or(Duration::ZERO, Feeder::time_in_chunk)
        });
        if let Some(idle) = idle.min() {
            config.wait_max = config.wait_max.min(idle.max(WAIT_MIN));
        }
    }

    /// About the memory of the records that wait in streams.
    pub(in crate::consumer) fn streamed_bytes(&self) -> usize {
        if self.stream_changed.is_none() {
            return 0;
        }
        let streams = self.partitions().filter_map(|it| it.stream.as_ref());
        streams.filter_map(Feeder::queued_bytes).sum()
    }
}

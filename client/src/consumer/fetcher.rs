//! Prefetches records from partition leaders.
//!
//! At most one fetch per leader is in flight while earlier responses are consumed, and together
//! they stay within `prefetch_bytes_max`. Each assigned partition gets an ID that is never reused,
//! so a response for a partition that has since been removed is recognized and dropped.
//!
//! A failing partition does not block the others. It is skipped until the next metadata refresh,
//! and `fetch_errors` decides when to report the failure.

use super::fetch::{self, FetchDone, PartitionResponse, Target};
use super::fetch_errors::{Outage, PartitionFailure};
use super::{ConsumerConfig, Fetched, OffsetReset};
use crate::TopicPartition;
use crate::batch::{CorruptBatch, FetchedBatch};
use crate::cluster::Cluster;
use crate::error::{Error, ErrorCode, Result};
use crate::offsets::{self, PartitionMap, StartPosition};
use crate::record::ConsumerRecord;
use crate::retry::Backoff;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, HashMap, VecDeque};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

/// Decoded records are returned once they reach this size.
const YIELD_BYTES: usize = 8 << 20;
/// Compressed data of at least this size is decompressed on a blocking thread.
const READ_INLINE_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct Fetcher {
    cluster: Cluster,
    config: ConsumerConfig,
    partitions: BTreeMap<u64, Partition>,
    ids: HashMap<TopicPartition, u64>,
    next_id: u64,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    /// The brokers with a fetch in flight.
    in_flight: HashMap<i32, InFlightFetch>,
    ready: VecDeque<Ready>,
    ready_bytes: usize,
    /// The sum of the maximum response sizes of the fetches in flight.
    reserved_bytes: usize,
    /// The backoff between metadata refreshes.
    backoff: Backoff,
    /// When to refresh the metadata next.
    refresh_at: Option<Instant>,
    refreshing: bool,
    /// Set while no partition can be read.
    failing: Option<Outage>,
    /// The partition ID at which the next round starts. It rotates so that no partition starves.
    round_start: u64,
}

#[derive(Debug)]
struct InFlightFetch {
    /// When to check whether the broker still leads the fetched partitions.
    overdue_at: Instant,
    is_overdue: bool,
}

/// The completion of a background operation.
enum Event {
    Fetched(FetchDone),
    /// Resolved start offsets: the partition ID, the lookup ID and the result.
    Found(Vec<(u64, u64, Result<i64>)>),
    Refreshed(Result<()>),
}

#[derive(Debug)]
pub(super) struct Partition {
    pub topic_partition: TopicPartition,
    /// The next fetch offset; `None` until `start` is resolved.
    fetch_from: Option<i64>,
    start: StartPosition,
    /// The ID of the in-flight lookup of `start`.
    lookup_id: Option<u64>,
    /// Set while fetches of this partition fail.
    failure: Option<PartitionFailure>,
    pub paused: bool,
    end_reported: bool,
    /// The end offset as last reported by the leader.
    pub end: Option<i64>,
    /// The offset of the next record to return; `None` until `start` is resolved.
    pub position: Option<i64>,
    /// The offset after the last processed record, which auto-commit may commit.
    pub processed: Option<i64>,
    /// The offset last committed by this consumer, or the committed offset found at assignment.
    pub committed: Option<i64>,
}

/// A response that has not been decoded yet.
#[derive(Debug)]
struct Ready {
    id: u64,
    topic_id: Uuid,
    from: i64,
    batches: VecDeque<FetchedBatch>,
    high_watermark: i64,
    last_stable_offset: i64,
}

impl Fetcher {
    pub(super) fn new(cluster: Cluster, config: ConsumerConfig) -> Fetcher {
        let backoff = Backoff::new(cluster.config());
        Fetcher {
            cluster,
            config,
            partitions: BTreeMap::new(),
            ids: HashMap::new(),
            next_id: 0,
            events: FuturesUnordered::new(),
            in_flight: HashMap::new(),
            ready: VecDeque::new(),
            ready_bytes: 0,
            reserved_bytes: 0,
            backoff,
            refresh_at: None,
            refreshing: false,
            failing: None,
            round_start: 0,
        }
    }

    /// Adds a partition, to be read from `start`.
    pub(super) fn add(&mut self, topic_partition: TopicPartition, start: StartPosition) {
        self.remove(&topic_partition);
        let id = self.next_id;
        self.next_id += 1;
        self.ids.insert(topic_partition.clone(), id);
        let partition = Partition {
            topic_partition,
            fetch_from: None,
            start,
            lookup_id: None,
            failure: None,
            paused: false,
            end_reported: false,
            end: None,
            position: None,
            processed: None,
            committed: None,
        };
        self.partitions.insert(id, partition);
    }

    pub(super) fn remove(&mut self, topic_partition: &TopicPartition) {
        if let Some(id) = self.ids.remove(topic_partition) {
            self.failing = None;
            self.partitions.remove(&id);
            self.drop_ready(id);
        }
    }

    pub(super) fn clear(&mut self) {
        self.failing = None;
        self.ids.clear();
        self.partitions.clear();
        self.ready.clear();
        self.ready_bytes = 0;
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.values()
    }

    pub(super) fn by_id(&mut self, id: u64) -> Option<&mut Partition> {
        self.partitions.get_mut(&id)
    }

    pub(super) fn get(&self, topic_partition: &TopicPartition) -> Option<&Partition> {
        self.partitions.get(self.ids.get(topic_partition)?)
    }

    pub(super) fn get_mut(&mut self, topic_partition: &TopicPartition) -> Option<&mut Partition> {
        self.partitions.get_mut(self.ids.get(topic_partition)?)
    }

    /// Stops returning the partition's records until it is resumed. Its prefetched data is
    /// discarded to free the buffer, and fetched again later.
    pub(super) fn pause(&mut self, topic_partition: &TopicPartition) {
        let Some(&id) = self.ids.get(topic_partition) else {
            return;
        };
        self.discard_prefetched(id);
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.paused = true;
        }
    }

    /// Moves the partition to `start`. Returns `false` if it is not assigned.
    pub(super) fn seek(&mut self, topic_partition: &TopicPartition, start: StartPosition) -> bool {
        let Some(&id) = self.ids.get(topic_partition) else {
            return false;
        };
        self.drop_ready(id);
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.start_over(start);
            partition.end_reported = false;
        }
        true
    }

    /// Waits for the next records or for the end of a partition. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<(u64, Fetched)> {
        loop {
            self.check_overdue();
            self.refresh_if_due();
            self.launch()?;
            if let Some(fetched) = self.read_ready().await? {
                self.failing = None;
                return Ok(fetched);
            }
            let refresh_at = self.refresh_at.filter(|_| !self.refreshing);
            let wake_at = refresh_at.unwrap_or_else(|| Instant::now() + self.config.wait_max);
            tokio::select! {
                Some(event) = self.events.next(), if !self.events.is_empty() => self.handle(event)?,
                () = sleep_until(wake_at) => {}
            }
        }
    }

    fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Fetched(done) => self.on_fetch_done(done),
            Event::Found(found) => self.on_positions(found),
            Event::Refreshed(result) => {
                self.refreshing = false;
                match result {
                    Ok(()) => {
                        let partitions = self.partitions.values_mut();
                        partitions
                            .filter_map(|p| p.failure.as_mut())
                            .for_each(|failure| failure.awaits_refresh = false);
                        Ok(())
                    }
                    Err(error) => {
                        self.schedule_refresh();
                        if !error.needs_metadata_refresh() {
                            return Err(error);
                        }
                        self.on_no_progress(&error)
                    }
                }
            }
        }
    }

    fn overdue_at(&self) -> Instant {
        let grace = self.cluster.config().metadata_timeout / 2;
        Instant::now() + self.config.wait_max + grace
    }

    /// Schedules a metadata refresh when a fetch is overdue. A hung leader keeps its connection
    /// open while its partitions may move; once the metadata shows a new leader, they are fetched
    /// from it regardless of the old fetch.
    fn check_overdue(&mut self) {
        let now = Instant::now();
        let next = self.overdue_at();
        for in_flight_fetch in self
            .in_flight
            .values_mut()
            .filter(|in_flight_fetch| in_flight_fetch.overdue_at <= now)
        {
            in_flight_fetch.overdue_at = next;
            in_flight_fetch.is_overdue = true;
            self.refresh_at = Some(now);
        }
    }

    fn schedule_refresh(&mut self) {
        let at = Instant::now() + self.backoff.next();
        self.refresh_at = Some(self.refresh_at.map_or(at, |other| other.min(at)));
    }

    fn refresh_if_due(&mut self) {
        if self.refreshing || self.refresh_at.is_none_or(|at| at > Instant::now()) {
            return;
        }
        self.refreshing = true;
        self.refresh_at = None;
        let cluster = self.cluster.clone();
        self.events.push(Box::pin(async move {
            Event::Refreshed(cluster.refresh().await.map(|_| ()))
        }));
    }

    /// Records a partition's fetch error and skips the partition until the next metadata refresh.
    ///
    /// # Errors
    /// Fails if the error is not retriable or has lasted long enough to be reported.
    fn on_partition_error(&mut self, id: u64, error: Error) -> Result<()> {
        let Some(partition) = self.partitions.get_mut(&id) else {
            return Ok(());
        };
        if !PartitionFailure::is_retriable(&error) {
            return Err(error);
        }
        tracing::debug!("consumer: {}: {error}", partition.topic_partition);
        let failure = partition.failure.get_or_insert_with(|| {
            // Failures of other partitions may have increased the backoff.
            self.backoff.reset();
            PartitionFailure::new()
        });
        failure.awaits_refresh = true;
        let unread = partition.position.is_none();
        let result = failure.report(
            &partition.topic_partition,
            unread,
            &error,
            self.cluster.config(),
        );
        self.schedule_refresh();
        result?;
        self.on_no_progress(&error)
    }

    /// Records a failure that occurred while no partition was making progress.
    ///
    /// # Errors
    /// Fails once this has lasted for the call timeout.
    fn on_no_progress(&mut self, error: &Error) -> Result<()> {
        let failing = self.failing.get_or_insert_with(Outage::new);
        // A fetch in flight may still return data from a healthy leader.
        if self
            .in_flight
            .values()
            .any(|in_flight_fetch| !in_flight_fetch.is_overdue)
        {
            return Ok(());
        }
        let result = failing.report(error, self.cluster.config());
        if result.is_err() {
            self.failing = None;
        }
        result
    }

    /// Starts a fetch from every leader that has none in flight, as far as the prefetch buffer
    /// allows, and starts lookups of unresolved start offsets.
    fn launch(&mut self) -> Result<()> {
        for partition in self.partitions.values_mut() {
            if let (None, StartPosition::Offset(offset)) = (partition.position, partition.start) {
                partition.start_at(offset);
            }
        }
        let mut targets: HashMap<i32, Vec<Target>> = HashMap::new();
        let mut unknown: HashMap<i32, Vec<u64>> = HashMap::new();
        let mut failed = Vec::new();
        let round_start = self.round_start;
        let first = self.partitions.range(round_start + 1..).next();
        self.round_start = first.map_or(0, |(&id, _)| id);
        let has_capacity = self.free_bytes() > 0;
        let (before, from) = (
            self.partitions.range(..round_start),
            self.partitions.range(round_start..),
        );
        for (&id, partition) in from.chain(before) {
            let is_eligible = match partition.fetch_from {
                Some(_) => has_capacity && !partition.paused,
                None => partition.lookup_id.is_none(),
            };
            if !is_eligible || partition.failure.as_ref().is_some_and(|t| t.awaits_refresh) {
                continue;
            }
            let topic_partition = &partition.topic_partition;
            let (info, partition_info, leader) = match self
                .cluster
                .leader(&topic_partition.topic, topic_partition.partition)
            {
                Ok(partition_info) => partition_info,
                Err(error) => {
                    failed.push((id, error));
                    continue;
                }
            };
            match partition.fetch_from {
                None => unknown.entry(leader).or_default().push(id),
                Some(offset) if !self.in_flight.contains_key(&leader) => {
                    targets.entry(leader).or_default().push(Target {
                        id,
                        topic: topic_partition.topic.clone(),
                        topic_id: info.uuid(),
                        partition: topic_partition.partition,
                        leader_epoch: partition_info.leader_epoch,
                        offset,
                    });
                }
                Some(_) => {}
            }
        }
        for (leader, ids) in unknown {
            self.look_up_positions(leader, ids);
        }
        self.fetch(targets);
        let mut result = Ok(());
        for (id, error) in failed {
            result = result.and(self.on_partition_error(id, error));
        }
        result
    }

    fn fetch(&mut self, targets: HashMap<i32, Vec<Target>>) {
        for (leader, targets) in targets {
            let bytes_max = self.config.bytes_max.min(self.free_bytes());
            if bytes_max == 0 {
                return;
            }
            self.reserved_bytes += bytes_max;
            let overdue_at = self.overdue_at();
            let in_flight_fetch = InFlightFetch {
                overdue_at,
                is_overdue: false,
            };
            self.in_flight.insert(leader, in_flight_fetch);
            let cluster = self.cluster.clone();
            let config = self.config.clone();
            let fetch = fetch::fetch(cluster, config, leader, bytes_max, targets);
            self.events
                .push(Box::pin(async move { Event::Fetched(fetch.await) }));
        }
    }

    /// Looks up the start offsets of these partitions on their leader.
    fn look_up_positions(&mut self, leader: i32, ids: Vec<u64>) {
        let number = self.next_id;
        self.next_id += 1;
        let mut lookups = PartitionMap::new();
        let mut requested = Vec::new();
        for id in ids {
            if let Some(partition) = self.partitions.get_mut(&id) {
                partition.lookup_id = Some(number);
                let topic_partition = &partition.topic_partition;
                let topic_partition =
                    (topic_partition.topic.to_string(), topic_partition.partition);
                lookups.insert(topic_partition.clone(), partition.start);
                requested.push((id, topic_partition));
            }
        }
        let (cluster, isolation) = (self.cluster.clone(), self.config.isolation);
        self.events.push(Box::pin(async move {
            let mut found = offsets::find_at_leader(&cluster, leader, lookups, isolation).await;
            let found = requested.into_iter().filter_map(|(id, topic_partition)| {
                let offset = found.remove(&topic_partition)?;
                Some((id, number, offset))
            });
            Event::Found(found.collect())
        }));
    }

    fn on_positions(&mut self, found: Vec<(u64, u64, Result<i64>)>) -> Result<()> {
        let mut result = Ok(());
        for (id, number, offset) in found {
            let partition = self.partitions.get_mut(&id);
            let Some(partition) = partition.filter(|p| p.lookup_id == Some(number)) else {
                continue;
            };
            partition.lookup_id = None;
            match offset {
                Ok(offset) => partition.start_at(offset),
                Err(error) => result = result.and(self.on_partition_error(id, error)),
            }
        }
        result
    }

    fn free_bytes(&self) -> usize {
        let taken = self.ready_bytes + self.reserved_bytes;
        self.config.prefetch_bytes_max.saturating_sub(taken)
    }

    /// Queues the responses of a completed fetch and advances the fetch offsets.
    fn on_fetch_done(&mut self, done: FetchDone) -> Result<()> {
        self.in_flight.remove(&done.broker);
        self.reserved_bytes -= done.reserved_bytes;
        let mut first_error = None;
        for (id, from, response) in done.responses {
            let Some(partition) = self.partitions.get_mut(&id) else {
                continue;
            };
            if partition.fetch_from != Some(from) || partition.paused {
                continue;
            }
            match response {
                Ok(response) => {
                    self.failing = None;
                    // A download that keeps failing may alternate errors with empty responses.
                    if !response.is_deferred(from, self.config.isolation) {
                        partition.failure = None;
                    }
                    self.buffer_response(id, from, response);
                }
                Err(error) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                    match self.config.offset_reset {
                        OffsetReset::Fail => first_error = Some(error),
                        OffsetReset::Earliest => partition.start_over(StartPosition::Earliest),
                        OffsetReset::Latest => partition.start_over(StartPosition::Latest),
                    }
                }
                Err(error) => {
                    if let Err(error) = self.on_partition_error(id, error) {
                        first_error = Some(error);
                    }
                }
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    fn buffer_response(&mut self, id: u64, from: i64, response: PartitionResponse) {
        let Some(partition) = self.partitions.get_mut(&id) else {
            return;
        };
        let end = response.end(self.config.isolation);
        let next = response.batches.back().map_or(from, |b| b.last_offset + 1);
        partition.fetch_from = Some(next.max(from));
        partition.end = Some(end);
        let at_end = next >= end;
        let has_update = !response.batches.is_empty() || (at_end && !partition.end_reported);
        partition.end_reported = at_end;
        if has_update {
            self.ready_bytes += response
                .batches
                .iter()
                .map(FetchedBatch::len)
                .sum::<usize>();
            self.ready.push_back(Ready {
                id,
                topic_id: response.topic_id,
                from,
                batches: response.batches,
                high_watermark: response.high_watermark,
                last_stable_offset: end,
            });
        }
    }

    /// Decodes part of the oldest response. The response is dequeued only after decoding, for
    /// cancel safety.
    async fn read_ready(&mut self) -> Result<Option<(u64, Fetched)>> {
        let Some(ready) = self.ready.front() else {
            return Ok(None);
        };
        let id = ready.id;
        let Some(topic_partition) = self.partitions.get(&id).map(|p| p.topic_partition.clone())
        else {
            self.drop_ready(id);
            return Ok(None);
        };
        let (from, max) = (ready.from, self.config.decompressed_batch_bytes_max);
        let batches = ready.batches.clone();
        let sent_bytes: usize = batches.iter().map(FetchedBatch::len).sum();
        let compressed = batches.iter().any(FetchedBatch::is_compressed);
        let read = if compressed && sent_bytes >= READ_INLINE_BYTES_MAX {
            let topic_partition = topic_partition.clone();
            let reading = move || read_some(&batches, &topic_partition, from, max);
            let reading = tokio::task::spawn_blocking(reading);
            reading.await.map_err(|_| Error::Closed)?
        } else {
            read_some(&batches, &topic_partition, from, max)
        };
        let (records, count) = match read {
            Ok(read) => read,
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
        let Some(mut ready) = self.ready.pop_front() else {
            return Ok(None);
        };
        let mut next_offset = ready.from;
        for batch in ready.batches.drain(..count) {
            self.ready_bytes -= batch.len();
            next_offset = next_offset.max(batch.last_offset + 1);
        }
        let fetched = Fetched {
            topic: topic_partition.topic,
            topic_id: ready.topic_id.into_bytes(),
            partition: topic_partition.partition,
            records,
            next_offset,
            high_watermark: ready.high_watermark,
            last_stable_offset: ready.last_stable_offset,
        };
        if !ready.batches.is_empty() {
            ready.from = next_offset;
            self.ready.push_front(ready);
        }
        Ok(Some((id, fetched)))
    }

    /// Discards a partition's prefetched data so that it is fetched again.
    fn discard_prefetched(&mut self, id: u64) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.fetch_from = partition.position;
            partition.end_reported = false;
        }
        self.drop_ready(id);
    }

    fn drop_ready(&mut self, id: u64) {
        self.ready.retain(|ready| ready.id != id);
        let left = self.ready.iter().flat_map(|ready| &ready.batches);
        self.ready_bytes = left.map(FetchedBatch::len).sum();
    }
}

impl Partition {
    fn start_over(&mut self, start: StartPosition) {
        self.start = start;
        self.lookup_id = None;
        self.fetch_from = None;
        self.position = None;
    }

    fn start_at(&mut self, offset: i64) {
        self.position = Some(offset);
        self.fetch_from = Some(offset);
    }
}

type Read = std::result::Result<(Vec<ConsumerRecord>, usize), CorruptBatch>;

/// Decodes the first batches and returns their records and the batch count. Records before a
/// corrupt batch are returned first.
fn read_some(
    batches: &VecDeque<FetchedBatch>,
    topic_partition: &TopicPartition,
    from: i64,
    max: usize,
) -> Read {
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut count = 0;
    for batch in batches {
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
        if bytes >= YIELD_BYTES {
            break;
        }
    }
    Ok((records, count))
}

fn record_bytes(record: &ConsumerRecord) -> usize {
    let key = record.key.as_ref().map_or(0, |k| k.len());
    key + record.value.as_ref().map_or(0, |v| v.len()) + size_of::<ConsumerRecord>()
}

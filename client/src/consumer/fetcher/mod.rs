//! Prefetches records from partition leaders, or from the replicas in the consumer's rack.
//!
//! At most one fetch per broker is in flight while earlier responses are consumed, and together
//! they stay within `prefetch_bytes_max`. Each assigned partition gets an ID that is never reused,
//! so a response for a partition that has since been removed is recognized and dropped.
//!
//! A failing partition does not block the others. It is skipped until the next metadata refresh,
//! and `fetch_errors` decides when to report the failure. `starts` finds where a partition begins,
//! `validation` checks that its position is still valid, `decode` turns responses into records, and
//! `streams` passes them to the streams of partitions.

mod decode;
mod starts;
mod streams;
mod validation;

pub use decode::record_bytes;

use super::epoch_ends::{EpochEnd, EpochQuery};
use super::fetch::{self, FetchDone, PartitionResponse, Target};
use super::fetch_errors::{Outage, PartitionFailure};
use super::history::ReadHistory;
use super::nearest::{LEADER_TIME, Source};
use super::partition::{Partition, Position, Start};
use super::{ConsumerConfig, Fetched};
use crate::TopicPartition;
use crate::batch::FetchedBatch;
use crate::cluster::Cluster;
use crate::error::{Error, ErrorCode, Result};
use crate::metrics::Measurement;
use crate::offsets::StartPosition;
use crate::retry::Backoff;
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::{FuturesUnordered, StreamExt};
use starts::CommittedStarts;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

#[derive(Debug)]
pub(super) struct Fetcher {
    cluster: Cluster,
    config: ConsumerConfig,
    pub history: ReadHistory,
    /// The IDs that topics had when the caller began to read them.
    pub first_topic_ids: BTreeMap<String, [u8; 16]>,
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
    /// Set once the application reads through streams, which notify it.
    pub stream_changed: Option<Arc<Notify>>,
}

#[derive(Debug)]
struct InFlightFetch {
    /// When to check whether the broker still leads the fetched partitions.
    overdue_at: Instant,
    is_overdue: bool,
    /// The partitions that the broker does not lead.
    followed: HashSet<u64>,
}

/// The completion of a background operation.
enum Event {
    Fetched(FetchDone),
    /// Resolved start offsets: the partition ID, the lookup ID and the result.
    Found(Vec<(u64, u64, Result<i64>)>),
    /// The result of the lookup with this ID, for these partitions.
    Committed(u64, Vec<u64>, Result<CommittedStarts>),
    /// The results of the validation with this lookup ID.
    Validated(u64, Vec<(EpochQuery, Result<EpochEnd>)>),
    Refreshed(Result<()>),
}

/// Decoded records of one partition.
#[derive(Debug)]
pub(super) struct Prefetched {
    /// The partition's ID in the fetcher.
    pub id: u64,
    /// The leader epoch of the records.
    pub epoch: i32,
    pub fetched: Fetched,
}

/// The requests that the partitions need next. The maps are keyed by broker.
#[derive(Default)]
struct Plan {
    committed: Vec<u64>,
    lookups: HashMap<i32, Vec<u64>>,
    validations: HashMap<i32, Vec<EpochQuery>>,
    fetches: HashMap<i32, Vec<Target>>,
    /// Partitions whose topic has another ID in the metadata.
    other_topics: Vec<u64>,
    failed: Vec<(u64, Error)>,
    /// The partitions that are omitted because their streams are full.
    full: HashSet<u64>,
}

/// A response that has not been decoded yet.
#[derive(Debug)]
struct Ready {
    id: u64,
    topic_id: Uuid,
    from: Position,
    batches: VecDeque<FetchedBatch>,
    high_watermark: i64,
    last_stable_offset: i64,
    /// Whether the first batch is damaged, which is reported after the records before it.
    awaits_empty_stream: bool,
}

impl Fetcher {
    pub(super) fn new(cluster: Cluster, config: ConsumerConfig) -> Fetcher {
        let backoff = Backoff::new(cluster.config());
        Fetcher {
            cluster,
            config,
            history: ReadHistory::default(),
            first_topic_ids: BTreeMap::new(),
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
            stream_changed: None,
        }
    }

    /// Adds a partition, to be read from `start`.
    pub(super) fn add(&mut self, topic_partition: TopicPartition, start: Start) {
        self.remove(&topic_partition);
        let id = self.new_id();
        self.ids.insert(topic_partition.clone(), id);
        self.history.assign(&topic_partition);
        self.partitions
            .insert(id, Partition::new(topic_partition, start));
    }

    /// Returns an ID for a partition or a lookup.
    fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id - 1
    }

    pub(super) fn remove(&mut self, topic_partition: &TopicPartition) {
        if let Some(id) = self.ids.remove(topic_partition) {
            self.failing = None;
            self.partitions.remove(&id);
            self.history.remove(topic_partition);
            self.drop_ready(id);
        }
    }

    pub(super) fn clear(&mut self) {
        self.failing = None;
        self.ids.clear();
        self.partitions.clear();
        self.history.clear();
        self.ready.clear();
        self.ready_bytes = 0;
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.values()
    }

    /// The offset after the last processed record of each partition that has one.
    pub(super) fn processed(&mut self) -> BTreeMap<TopicPartition, i64> {
        let known = self.partitions.values_mut().filter_map(|partition| {
            partition.follow_stream();
            let offset = partition.processed?;
            Some((partition.topic_partition.clone(), offset))
        });
        known.collect()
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
            partition.seek(start);
        }
        true
    }

    /// Waits for the next records or for the end of a partition. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Prefetched> {
        loop {
            self.remove_finished_streams();
            self.check_overdue();
            self.refresh_if_due();
            self.launch()?;
            if let Some(fetched) = self.read_ready().await? {
                self.failing = None;
                return Ok(fetched);
            }
            let refresh_at = self.refresh_at.filter(|_| !self.refreshing);
            let wake_at = refresh_at.unwrap_or_else(|| Instant::now() + self.config.wait_max);
            let changed =
                OptionFuture::from(self.stream_changed.clone().map(Notify::notified_owned));
            tokio::select! {
                Some(event) = self.events.next(), if !self.events.is_empty() => self.handle(event)?,
                Some(()) = changed => {}
                () = sleep_until(wake_at) => {}
            }
        }
    }

    fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Fetched(done) => self.on_fetch_done(done),
            Event::Found(found) => self.on_positions(found),
            Event::Committed(number, ids, starts) => self.on_committed(number, ids, starts),
            Event::Validated(number, ends) => self.on_validated(number, ends),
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
        let in_flight = self.in_flight.iter_mut();
        for (&broker, in_flight_fetch) in in_flight.filter(|it| it.1.overdue_at <= now) {
            for partition in self.partitions.values_mut() {
                partition.source.leave(broker);
            }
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

    /// Returns an error that only the caller can resolve, and skips the partition until the next
    /// metadata refresh, so that the other partitions are read before the error is repeated.
    fn report_later_again(&mut self, id: u64, error: Error) -> Result<()> {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.failure = Some(PartitionFailure::new());
            self.schedule_refresh();
        }
        Err(error)
    }

    /// Starts a fetch from every leader that has none in flight, as far as the prefetch buffer
    /// allows, and the requests that must precede a partition's fetch.
    fn launch(&mut self) -> Result<()> {
        let plan = self.plan();
        self.look_up_committed(plan.committed);
        for (leader, ids) in plan.lookups {
            self.look_up_positions(leader, ids);
        }
        for (leader, queries) in plan.validations {
            self.validate(leader, queries);
        }
        self.fetch(plan.fetches, &plan.full);
        let mut result = Ok(());
        for (id, error) in plan.failed {
            result = result.and(self.on_partition_error(id, error));
        }
        if plan.other_topics.is_empty() {
            return result;
        }
        for id in plan.other_topics {
            result = result.and(self.on_other_topic(id));
        }
        // Those partitions now either start over or wait for a refresh.
        result.and_then(|()| self.launch())
    }

    fn plan(&mut self) -> Plan {
        let mut plan = Plan {
            full: self.full_partitions(),
            ..Plan::default()
        };
        let round_start = self.round_start;
        let first = self.partitions.range(round_start + 1..).next();
        self.round_start = first.map_or(0, |(&id, _)| id);
        let has_capacity = self.free_bytes() > 0;
        for ids in [
            (Included(round_start), Unbounded),
            (Unbounded, Excluded(round_start)),
        ] {
            for (&id, partition) in self.partitions.range_mut(ids) {
                if partition.position.is_none()
                    && let Start::At(StartPosition::Offset(offset)) = partition.start
                {
                    partition.start_at(Position::at(offset));
                }
                let may_fetch = has_capacity && !partition.paused && !plan.full.contains(&id);
                let is_waiting = partition.lookup_id.is_some()
                    || partition.failure.as_ref().is_some_and(|f| f.awaits_refresh);
                if !is_waiting && (partition.fetch_from.is_none() || may_fetch) {
                    plan.add(id, partition, &self.cluster, &self.in_flight);
                }
            }
        }
        plan
    }

    fn fetch(&mut self, targets: HashMap<i32, Vec<Target>>, full: &HashSet<u64>) {
        for (broker, targets) in targets {
            let bytes_max = self.config.bytes_max.min(self.free_bytes());
            if bytes_max == 0 {
                return;
            }
            self.reserved_bytes += bytes_max;
            let overdue_at = self.overdue_at();
            let source = |id: &u64| self.partitions[id].source;
            let ids = || targets.iter().map(|target| target.id);
            let in_flight_fetch = InFlightFetch {
                followed: ids()
                    .filter(|id| matches!(source(id), Source::Replica { .. }))
                    .collect(),
                overdue_at,
                is_overdue: false,
            };
            self.in_flight.insert(broker, in_flight_fetch);
            let cluster = self.cluster.clone();
            let mut config = self.config.clone();
            self.limit_for_streams(&mut config, full);
            config
                .rack
                .take_if(|_| ids().any(|id| matches!(source(&id), Source::OnlyLeader { .. })));
            let fetch = fetch::fetch(cluster, config, broker, bytes_max, targets);
            self.events
                .push(Box::pin(async move { Event::Fetched(fetch.await) }));
        }
    }

    pub fn ready_bytes(&self) -> usize {
        self.ready_bytes
    }

    fn free_bytes(&self) -> usize {
        // With streams, the share of each partition bounds its responses.
        let ready_bytes = if self.stream_changed.is_some() {
            0
        } else {
            self.ready_bytes
        };
        let taken = ready_bytes + self.reserved_bytes;
        self.config.prefetch_bytes_max.saturating_sub(taken)
    }

    /// Queues the responses of a completed fetch and advances the fetch offsets.
    fn on_fetch_done(&mut self, done: FetchDone) -> Result<()> {
        let in_flight = self.in_flight.remove(&done.broker);
        let followed = in_flight.map(|it| it.followed).unwrap_or_default();
        self.reserved_bytes -= done.reserved_bytes;
        let mut first_error = None;
        let streamed_bytes = self.streamed_bytes();
        for (id, from, response) in done.responses {
            let Some(partition) = self.partitions.get_mut(&id) else {
                continue;
            };
            let fetch_from = partition
                .fetch_from
                .filter(|position| position.offset == from);
            let Some(position) = fetch_from.filter(|_| !partition.paused) else {
                continue;
            };
            match response {
                // The partition has started over in a new topic since the request was sent.
                Ok(response) if partition.is_other_topic(response.topic_id) => {}
                Ok(PartitionResponse {
                    preferred_replica: Some(broker),
                    leader_epoch,
                    ..
                }) if broker != done.broker => {
                    // Without a minimum, the choice could expire before the replica's first fetch.
                    let age_max = self.cluster.config().metadata_age_max;
                    let until = Instant::now() + age_max.max(LEADER_TIME);
                    partition.source = Source::Replica {
                        broker,
                        leader_epoch,
                        until,
                    };
                }
                Ok(response) => {
                    self.failing = None;
                    // A download that keeps failing may alternate errors with empty responses.
                    if !response.is_deferred(from, self.config.isolation) {
                        partition.failure = None;
                    }
                    self.buffer_response(id, position, done.broker, response, streamed_bytes);
                }
                // Only the leader's errors count, because a replica may lag or be damaged.
                Err(error) if followed.contains(&id) => {
                    tracing::debug!("consumer: {}: {error}", partition.topic_partition);
                    partition.source.leave(done.broker);
                }
                Err(error) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                    first_error = self.reset_position(id, error).err().or(first_error);
                }
                Err(error) => {
                    partition.was_topic_rejected |= error.is_unknown_topic();
                    first_error = self.on_partition_error(id, error).err().or(first_error);
                }
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    fn buffer_response(
        &mut self,
        id: u64,
        from: Position,
        broker: i32,
        mut response: PartitionResponse,
        streamed_bytes: usize,
    ) {
        if self.stream_changed.is_some() {
            // A slow stream must not keep the whole response in memory.
            response.batches.iter_mut().for_each(FetchedBatch::detach);
        }
        let Some(partition) = self.partitions.get_mut(&id) else {
            return;
        };
        let end = response.end(self.config.isolation);
        let next = response.batches.back().map_or(from, |batch| Position {
            offset: batch.last_offset + 1,
            epoch: batch.leader_epoch,
        });
        partition.record_fetch(response.leader_epoch, next);
        partition.end = Some(end);
        let at_end = next.offset >= end;
        let has_update = !response.batches.is_empty() || (at_end && !partition.end_reported);
        partition.end_reported = at_end;
        let bytes: usize = response.batches.iter().map(FetchedBatch::len).sum();
        self.ready_bytes += bytes;
        if let Some(hook) = &self.cluster.config().metrics_hook {
            hook.record(&Measurement::Fetch {
                topic: &partition.topic_partition.topic,
                partition: partition.topic_partition.partition,
                broker,
                bytes,
                lag: (end - partition.next_position().unwrap_or(from).offset).max(0),
                prefetched_bytes: self.ready_bytes + streamed_bytes,
            });
        }
        if has_update {
            self.ready.push_back(Ready {
                id,
                topic_id: response.topic_id,
                from,
                batches: response.batches,
                high_watermark: response.high_watermark,
                last_stable_offset: end,
                awaits_empty_stream: false,
            });
        }
    }

    /// Discards a partition's prefetched data so that it is fetched again.
    pub(super) fn discard_prefetched(&mut self, id: u64) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.recall_stream();
            partition.fetch_from = partition.position;
            partition.lookup_id = partition.lookup_id.filter(|_| partition.position.is_none());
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

impl Plan {
    /// Adds the next request of a partition.
    fn add(
        &mut self,
        id: u64,
        partition: &mut Partition,
        cluster: &Cluster,
        in_flight: &HashMap<i32, InFlightFetch>,
    ) {
        if partition.fetch_from.is_none() && matches!(partition.start, Start::Committed(_)) {
            return self.committed.push(id);
        }
        let topic_partition = &partition.topic_partition;
        let (info, partition_info, leader) =
            match cluster.leader(&topic_partition.topic, topic_partition.partition) {
                Ok(found) => found,
                Err(error) => return self.failed.push((id, error)),
            };
        if partition.is_other_topic(info.uuid()) {
            return self.other_topics.push(id);
        }
        if partition.topic_id.is_nil() {
            partition.topic_id = info.uuid();
        }
        let leader_epoch = partition_info.leader_epoch;
        let source = partition.source.replica(&partition_info).unwrap_or(leader);
        match partition.fetch_from {
            None => self.lookups.entry(leader).or_default().push(id),
            Some(from) if partition.needs_validation(leader_epoch) => {
                self.validations
                    .entry(leader)
                    .or_default()
                    .push(EpochQuery {
                        id,
                        topic_partition: topic_partition.clone(),
                        leader_epoch,
                        epoch: from.epoch,
                    });
            }
            Some(from) if !in_flight.contains_key(&source) => {
                self.fetches.entry(source).or_default().push(Target {
                    id,
                    topic: topic_partition.topic.clone(),
                    topic_id: info.uuid(),
                    partition: topic_partition.partition,
                    leader_epoch,
                    offset: from.offset,
                });
            }
            Some(_) => {}
        }
    }
}

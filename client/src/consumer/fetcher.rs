//! Prefetches records from partition leaders.
//!
//! At most one fetch per leader is in flight while earlier responses are consumed, and together
//! they stay within `prefetch_bytes_max`. Each assigned partition gets an ID that is never reused,
//! so a response for a partition that has since been removed is recognized and dropped.
//!
//! A failing partition does not block the others. It is skipped until the next metadata refresh,
//! and `fetch_errors` decides when to report the failure.

use super::fetch::{self, Answer, FetchDone, Target};
use super::trouble::{Failing, Trouble};
use super::{ConsumerConfig, Fetched, Isolation, OffsetReset};
use crate::TopicPartition;
use crate::batch::{DamagedBatch, FetchedBatch};
use crate::cluster::Cluster;
use crate::error::{Error, ErrorCode, Result};
use crate::offsets::{self, Places, StartPosition};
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
    busy: HashMap<i32, OnItsWay>,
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
    failing: Option<Failing>,
    /// The partition ID at which the next round starts. It rotates so that no partition starves.
    turn: u64,
}

#[derive(Debug)]
struct OnItsWay {
    /// When to check whether the broker still leads the fetched partitions.
    overdue_at: Instant,
    late: bool,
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
    pub place: TopicPartition,
    /// The next fetch offset; `None` until `start` is resolved.
    fetch_from: Option<i64>,
    start: StartPosition,
    /// The ID of the in-flight lookup of `start`.
    asked: Option<u64>,
    /// Set while fetches of this partition fail.
    trouble: Option<Trouble>,
    pub paused: bool,
    end_told: bool,
    /// The end offset as last reported by the leader.
    pub end: Option<i64>,
    /// The offset of the next record to return; `None` until `start` is resolved.
    pub position: Option<i64>,
    /// The offset after the last processed record, which auto-commit may commit.
    pub settled: Option<i64>,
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
            busy: HashMap::new(),
            ready: VecDeque::new(),
            ready_bytes: 0,
            reserved_bytes: 0,
            backoff,
            refresh_at: None,
            refreshing: false,
            failing: None,
            turn: 0,
        }
    }

    /// Adds a partition, to be read from `start`.
    pub(super) fn add(&mut self, place: TopicPartition, start: StartPosition) {
        self.remove(&place);
        let id = self.next_id;
        self.next_id += 1;
        self.ids.insert(place.clone(), id);
        let partition = Partition {
            place,
            fetch_from: None,
            start,
            asked: None,
            trouble: None,
            paused: false,
            end_told: false,
            end: None,
            position: None,
            settled: None,
            committed: None,
        };
        self.partitions.insert(id, partition);
    }

    pub(super) fn remove(&mut self, place: &TopicPartition) {
        if let Some(id) = self.ids.remove(place) {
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

    pub(super) fn get(&self, place: &TopicPartition) -> Option<&Partition> {
        self.partitions.get(self.ids.get(place)?)
    }

    pub(super) fn get_mut(&mut self, place: &TopicPartition) -> Option<&mut Partition> {
        self.partitions.get_mut(self.ids.get(place)?)
    }

    /// Stops returning the partition's records until it is resumed. Its prefetched data is
    /// discarded to free the buffer, and fetched again later.
    pub(super) fn pause(&mut self, place: &TopicPartition) {
        let Some(&id) = self.ids.get(place) else {
            return;
        };
        self.fetch_again(id);
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.paused = true;
        }
    }

    /// Moves the partition to `start`. Returns `false` if it is not assigned.
    pub(super) fn seek(&mut self, place: &TopicPartition, start: StartPosition) -> bool {
        let Some(&id) = self.ids.get(place) else {
            return false;
        };
        self.drop_ready(id);
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.start_over(start);
            partition.end_told = false;
        }
        true
    }

    /// Waits for the next records or for the end of a partition. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<(u64, Fetched)> {
        loop {
            self.look_after_overdue();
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
            Event::Fetched(done) => self.take(done),
            Event::Found(found) => self.take_positions(found),
            Event::Refreshed(result) => {
                self.refreshing = false;
                match result {
                    Ok(()) => {
                        let partitions = self.partitions.values_mut();
                        partitions
                            .filter_map(|p| p.trouble.as_mut())
                            .for_each(|trouble| trouble.waits = false);
                        Ok(())
                    }
                    Err(error) => {
                        self.want_refresh();
                        if !error.wants_metadata() {
                            return Err(error);
                        }
                        self.nothing_read(&error)
                    }
                }
            }
        }
    }

    fn overdue_at(&self) -> Instant {
        let patience = self.cluster.config().metadata_timeout / 2;
        Instant::now() + self.config.wait_max + patience
    }

    /// Schedules a metadata refresh when a fetch is overdue. A hung leader keeps its connection
    /// open while its partitions may move; once the metadata shows a new leader, they are fetched
    /// from it regardless of the old fetch.
    fn look_after_overdue(&mut self) {
        let now = Instant::now();
        let next = self.overdue_at();
        for way in self.busy.values_mut().filter(|way| way.overdue_at <= now) {
            way.overdue_at = next;
            way.late = true;
            self.refresh_at = Some(now);
        }
    }

    fn want_refresh(&mut self) {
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
    fn failed(&mut self, id: u64, error: Error) -> Result<()> {
        let Some(partition) = self.partitions.get_mut(&id) else {
            return Ok(());
        };
        if !Trouble::may_pass(&error) {
            return Err(error);
        }
        tracing::debug!("consumer: {}: {error}", partition.place);
        let trouble = partition.trouble.get_or_insert_with(|| {
            // Failures of other partitions may have increased the backoff.
            self.backoff.reset();
            Trouble::new()
        });
        trouble.waits = true;
        let unread = partition.position.is_none();
        let told = trouble.tell(&partition.place, unread, &error, self.cluster.config());
        self.want_refresh();
        told?;
        self.nothing_read(&error)
    }

    /// Records a failure that occurred while no partition was making progress.
    ///
    /// # Errors
    /// Fails once this has lasted for the call timeout.
    fn nothing_read(&mut self, error: &Error) -> Result<()> {
        let failing = self.failing.get_or_insert_with(Failing::new);
        // A fetch in flight may still return data from a healthy leader.
        if self.busy.values().any(|way| !way.late) {
            return Ok(());
        }
        let told = failing.tell(error, self.cluster.config());
        if told.is_err() {
            self.failing = None;
        }
        told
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
        let turn = self.turn;
        let first = self.partitions.range(turn + 1..).next();
        self.turn = first.map_or(0, |(&id, _)| id);
        let has_room = self.room_bytes() > 0;
        let (before, from) = (self.partitions.range(..turn), self.partitions.range(turn..));
        for (&id, partition) in from.chain(before) {
            let wanted = match partition.fetch_from {
                Some(_) => has_room && !partition.paused,
                None => partition.asked.is_none(),
            };
            if !wanted || partition.trouble.as_ref().is_some_and(|t| t.waits) {
                continue;
            }
            let place = &partition.place;
            let (info, led, leader) = match self.cluster.leader(&place.topic, place.partition) {
                Ok(led) => led,
                Err(error) => {
                    failed.push((id, error));
                    continue;
                }
            };
            match partition.fetch_from {
                None => unknown.entry(leader).or_default().push(id),
                Some(offset) if !self.busy.contains_key(&leader) => {
                    targets.entry(leader).or_default().push(Target {
                        id,
                        topic: place.topic.clone(),
                        topic_id: info.uuid(),
                        partition: place.partition,
                        leader_epoch: led.leader_epoch,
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
        let mut told = Ok(());
        for (id, error) in failed {
            told = told.and(self.failed(id, error));
        }
        told
    }

    fn fetch(&mut self, targets: HashMap<i32, Vec<Target>>) {
        for (leader, targets) in targets {
            let bytes_max = self.config.bytes_max.min(self.room_bytes());
            if bytes_max == 0 {
                return;
            }
            self.reserved_bytes += bytes_max;
            let overdue_at = self.overdue_at();
            let way = OnItsWay {
                overdue_at,
                late: false,
            };
            self.busy.insert(leader, way);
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
        let mut places = Places::new();
        let mut asked = Vec::new();
        for id in ids {
            if let Some(partition) = self.partitions.get_mut(&id) {
                partition.asked = Some(number);
                let place = &partition.place;
                let place = (place.topic.to_string(), place.partition);
                places.insert(place.clone(), partition.start);
                asked.push((id, place));
            }
        }
        let (cluster, isolation) = (self.cluster.clone(), self.config.isolation);
        self.events.push(Box::pin(async move {
            let mut found = offsets::ask_leader(&cluster, leader, places, isolation).await;
            let found = asked.into_iter().filter_map(|(id, place)| {
                let offset = found.remove(&place)?;
                Some((id, number, offset))
            });
            Event::Found(found.collect())
        }));
    }

    fn take_positions(&mut self, found: Vec<(u64, u64, Result<i64>)>) -> Result<()> {
        let mut told = Ok(());
        for (id, number, offset) in found {
            let partition = self.partitions.get_mut(&id);
            let Some(partition) = partition.filter(|p| p.asked == Some(number)) else {
                continue;
            };
            partition.asked = None;
            match offset {
                Ok(offset) => partition.start_at(offset),
                Err(error) => told = told.and(self.failed(id, error)),
            }
        }
        told
    }

    fn room_bytes(&self) -> usize {
        let taken = self.ready_bytes + self.reserved_bytes;
        self.config.prefetch_bytes_max.saturating_sub(taken)
    }

    /// Queues the responses of a completed fetch and advances the fetch offsets.
    fn take(&mut self, done: FetchDone) -> Result<()> {
        self.busy.remove(&done.broker);
        self.reserved_bytes -= done.reserved_bytes;
        let mut first_error = None;
        for (id, from, answer) in done.answers {
            let Some(partition) = self.partitions.get_mut(&id) else {
                continue;
            };
            if partition.fetch_from != Some(from) || partition.paused {
                continue;
            }
            match answer {
                Ok(answer) => {
                    self.failing = None;
                    partition.trouble = None;
                    self.take_answer(id, from, answer);
                }
                Err(error) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                    match self.config.offset_reset {
                        OffsetReset::Fail => first_error = Some(error),
                        OffsetReset::Earliest => partition.start_over(StartPosition::Earliest),
                        OffsetReset::Latest => partition.start_over(StartPosition::Latest),
                    }
                }
                Err(error) => {
                    if let Err(error) = self.failed(id, error) {
                        first_error = Some(error);
                    }
                }
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    fn take_answer(&mut self, id: u64, from: i64, answer: Answer) {
        let Some(partition) = self.partitions.get_mut(&id) else {
            return;
        };
        let end = match self.config.isolation {
            Isolation::ReadCommitted if answer.last_stable_offset >= 0 => answer.last_stable_offset,
            _ => answer.high_watermark,
        };
        let next = answer.batches.back().map_or(from, |b| b.last_offset + 1);
        partition.fetch_from = Some(next.max(from));
        partition.end = Some(end);
        let at_end = next >= end;
        let news = !answer.batches.is_empty() || (at_end && !partition.end_told);
        partition.end_told = at_end;
        if news {
            self.ready_bytes += answer.batches.iter().map(FetchedBatch::len).sum::<usize>();
            self.ready.push_back(Ready {
                id,
                topic_id: answer.topic_id,
                from,
                batches: answer.batches,
                high_watermark: answer.high_watermark,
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
        let Some(place) = self.partitions.get(&id).map(|p| p.place.clone()) else {
            self.drop_ready(id);
            return Ok(None);
        };
        let (from, max) = (ready.from, self.config.decompressed_batch_bytes_max);
        let batches = ready.batches.clone();
        let sent_bytes: usize = batches.iter().map(FetchedBatch::len).sum();
        let compressed = batches.iter().any(FetchedBatch::is_compressed);
        let read = if compressed && sent_bytes >= READ_INLINE_BYTES_MAX {
            let place = place.clone();
            let reading = move || read_some(&batches, &place, from, max);
            let reading = tokio::task::spawn_blocking(reading);
            reading.await.map_err(|_| Error::Closed)?
        } else {
            read_some(&batches, &place, from, max)
        };
        let (records, count) = match read {
            Ok(read) => read,
            Err(damaged) => {
                self.fetch_again(id);
                return Err(Error::DamagedBatch {
                    topic: place.topic.to_string(),
                    partition: place.partition,
                    offset: damaged.offset,
                    reason: damaged.reason,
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
            topic: place.topic,
            topic_id: ready.topic_id.into_bytes(),
            partition: place.partition,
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
    fn fetch_again(&mut self, id: u64) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.fetch_from = partition.position;
            partition.end_told = false;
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
        self.asked = None;
        self.fetch_from = None;
        self.position = None;
    }

    fn start_at(&mut self, offset: i64) {
        self.position = Some(offset);
        self.fetch_from = Some(offset);
    }
}

type Read = std::result::Result<(Vec<ConsumerRecord>, usize), DamagedBatch>;

/// Decodes the first batches and returns their records and the batch count. Records before a
/// corrupt batch are returned first.
fn read_some(
    batches: &VecDeque<FetchedBatch>,
    place: &TopicPartition,
    from: i64,
    max: usize,
) -> Read {
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut count = 0;
    for batch in batches {
        let first = records.len();
        if let Err(damaged) = batch.read(place, from, max, &mut records) {
            if count == 0 {
                return Err(damaged);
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

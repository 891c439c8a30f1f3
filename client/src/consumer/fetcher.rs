//! Fetches from the leaders of partitions, ahead of who reads them.
//!
//! One fetch a leader is on its way while earlier answers are being read; all together they stay
//! within `prefetch_bytes_max`. Partitions come and go one by one, so each has an id that no other
//! partition gets later: an answer for one that went is recognised and dropped.
//!
//! A partition that cannot be read holds up no other: it is left alone until the cluster was looked
//! at anew, and `trouble` decides when the caller is told.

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

/// Decompressed bytes after which what is read is handed out.
const YIELD_BYTES: usize = 8 << 20;
/// Compressed bytes from which on decompression leaves the async workers.
const READ_INLINE_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct Fetcher {
    cluster: Cluster,
    config: ConsumerConfig,
    partitions: BTreeMap<u64, Partition>,
    ids: HashMap<TopicPartition, u64>,
    next_id: u64,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    /// Brokers with a fetch on its way.
    busy: HashMap<i32, OnItsWay>,
    ready: VecDeque<Ready>,
    ready_bytes: usize,
    /// What the answers on their way may have at most.
    reserved_bytes: usize,
    /// Between looks at the cluster.
    backoff: Backoff,
    /// When to look at the cluster anew.
    refresh_at: Option<Instant>,
    refreshing: bool,
    /// Set while nothing at all can be read.
    failing: Option<Failing>,
    /// Where the next round over the partitions starts, so that none starves.
    turn: u64,
}

#[derive(Debug)]
struct OnItsWay {
    /// When to ask whether the broker still leads what is fetched from it.
    overdue_at: Instant,
    late: bool,
}

/// Something the fetcher waits for has come.
enum Event {
    Fetched(FetchDone),
    /// Offsets to start from: the partition's id, the number of the look-up, and what came of it.
    Found(Vec<(u64, u64, Result<i64>)>),
    Refreshed(Result<()>),
}

#[derive(Debug)]
pub(super) struct Partition {
    pub place: TopicPartition,
    /// From where to fetch next. None until `start` is looked up.
    fetch_from: Option<i64>,
    start: StartPosition,
    /// The number of the look-up of `start` that is on its way.
    asked: Option<u64>,
    /// Why it cannot be read just now.
    trouble: Option<Trouble>,
    pub paused: bool,
    end_told: bool,
    /// The end as the leader last said it.
    pub end: Option<i64>,
    /// From where to hand out next. None until `start` is looked up.
    pub position: Option<i64>,
    /// What is handed out and dealt with: may be committed without asking.
    pub settled: Option<i64>,
    /// As last committed by this consumer, or found when it began.
    pub committed: Option<i64>,
}

/// An answer waiting to be read.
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

    /// Reads this partition too, from `start` on.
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

    /// Hands out nothing of the partition until it is resumed. What is fetched of it already is
    /// fetched again then, so that it takes no room meanwhile.
    pub(super) fn pause(&mut self, place: &TopicPartition) {
        let Some(&id) = self.ids.get(place) else {
            return;
        };
        self.fetch_again(id);
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.paused = true;
        }
    }

    /// Goes on from `start`; False when the partition is not read.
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

    /// Waits for the next records, or for the end of a partition. Dropping the future loses
    /// nothing.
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

    /// A leader that hangs keeps its connection open. Its partitions may be led by another broker
    /// meanwhile: once the view says so, they are fetched there, whatever comes of the old fetch.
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

    /// Notes why a partition cannot be read just now, and leaves it alone until the cluster was
    /// looked at anew.
    ///
    /// # Errors
    /// When that does not pass by itself, or has lasted so long that the caller should know.
    fn failed(&mut self, id: u64, error: Error) -> Result<()> {
        let Some(partition) = self.partitions.get_mut(&id) else {
            return Ok(());
        };
        if !Trouble::may_pass(&error) {
            return Err(error);
        }
        tracing::debug!("consumer: {}: {error}", partition.place);
        let trouble = partition.trouble.get_or_insert_with(|| {
            // The pauses have grown by the troubles of others.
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

    /// Notes that something cannot be read while nothing else was.
    ///
    /// # Errors
    /// When that has lasted for the call timeout.
    fn nothing_read(&mut self, error: &Error) -> Result<()> {
        let failing = self.failing.get_or_insert_with(Failing::new);
        // What is on its way may be the answer of a leader that is well.
        if self.busy.values().any(|way| !way.late) {
            return Ok(());
        }
        let told = failing.tell(error, self.cluster.config());
        if told.is_err() {
            self.failing = None;
        }
        told
    }

    /// Starts a fetch at every leader that has none on its way, as far as there is room, and asks
    /// leaders where partitions start.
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

    /// Asks a leader where these partitions start.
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

    /// Puts an answer where it is read from, and moves the positions on.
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

    /// Reads some of the oldest answer. It is let go only once read, so that a dropped future loses
    /// nothing.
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

    /// Forgets what is fetched of a partition and not handed out, so that it is fetched again.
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

/// The records of the first batches, and how many batches those are. What is before a damaged one
/// is read first.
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

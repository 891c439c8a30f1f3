//! Incremental fetch sessions (KIP-227). A client lists its partitions once and then sends only
//! changes. Responses include only the partitions that have changed.
//!
//! The behavior follows Kafka's `FetchSession` and `FetchSessionCache`: epoch 0 is a full fetch
//! that creates a session, −1 is a full fetch without a session, and any other epoch must be the
//! session's next.

use super::fetch_authorization::CachedAuthorization;
use super::fetch_encode::{FetchResult, PartitionResult, TopicResult};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchRequest};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_broker_cluster::connections::limits::ELEMENTS_MAX;
use tidelog_budget::{Owner, Places};
use uuid::Uuid;

/// Special session epochs.
const NEW_SESSION: i32 = 0;
const NO_SESSION: i32 = -1;
/// First version that names topics by id.
pub const FIRST_WITH_IDS: i16 = 13;
/// As in Kafka, a session can be evicted this long after its last use or its creation.
const EVICTABLE_AFTER: Duration = Duration::from_secs(120);
/// The limit on partitions in all sessions, weighted by [`Key::weight`]. It bounds memory, which
/// Kafka does not. One session cannot have more partitions than one request can list.
const PARTITIONS_MAX: usize = 1_000_000;
/// The measured memory of one partition in a session.
const PARTITION_BYTES: usize = 320;
/// Sessions outlive their connections, so they are not charged to the budget of clients. Instead, they
/// may take this fraction of its size in addition.
const BUDGET_FRACTION: usize = 8;

/// A partition to fetch, with its fetch position.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestedPartition {
    pub topic: TopicName,
    pub topic_id: Uuid,
    pub partition: i32,
    /// −1 if the client does not know it.
    pub current_leader_epoch: i32,
    pub fetch_offset: i64,
    /// −1 if the client does not send it.
    pub last_fetched_epoch: i32,
    pub max_bytes: i32,
}

impl RequestedPartition {
    fn new(topic: &TopicName, topic_id: Uuid, partition: &FetchPartition) -> Self {
        Self {
            topic: topic.clone(),
            topic_id,
            partition: partition.partition,
            current_leader_epoch: partition.current_leader_epoch,
            fetch_offset: partition.fetch_offset,
            last_fetched_epoch: partition.last_fetched_epoch,
            max_bytes: partition.partition_max_bytes,
        }
    }

    fn key(&self) -> Key {
        Key::new(&self.topic, self.topic_id, self.partition)
    }
}

/// Identifies the topic by name before version 13, and by id from then on. The other is empty.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key(TopicName, Uuid, i32);

impl Key {
    fn new(topic: &TopicName, topic_id: Uuid, partition: i32) -> Self {
        if topic_id.is_nil() {
            Self(topic.clone(), topic_id, partition)
        } else {
            Self(TopicName::default(), topic_id, partition)
        }
    }

    /// A partition counts once more for each 128 bytes of its topic's name.
    fn weight(&self) -> usize {
        1 + self.0.len() / 128
    }
}

/// A partition with the offsets last sent to the client.
#[derive(Debug)]
struct Cached {
    requested: RequestedPartition,
    high_watermark: i64,
    log_start_offset: i64,
}

impl Cached {
    /// Records `result`, and returns whether the response must include it.
    fn update(&mut self, result: &PartitionResult) -> bool {
        let failed = result.error_code != 0 || result.diverging.is_some();
        let moved = self.high_watermark != result.high_watermark
            || self.log_start_offset != result.log_start_offset;
        // After an error, include the partition again as soon as it recovers.
        self.high_watermark = if failed { -1 } else { result.high_watermark };
        self.log_start_offset = result.log_start_offset;
        failed || moved || !result.records.is_empty() || result.preferred_read_replica >= 0
    }
}

/// One client's partitions at this broker, in read order.
#[derive(Debug)]
struct Session {
    by_id: bool,
    /// The epoch expected in the next request.
    epoch: i32,
    order: BTreeMap<u64, Cached>,
    positions: HashMap<Key, u64>,
    next_position: u64,
    /// The total weight of the session's partitions.
    weight: usize,
    /// The cached authorization to read all partitions of the session.
    clearance: Option<CachedAuthorization>,
}

impl Session {
    fn new(by_id: bool) -> Self {
        Self {
            by_id,
            epoch: next_epoch(NEW_SESSION),
            order: BTreeMap::new(),
            positions: HashMap::new(),
            next_position: 0,
            weight: 0,
            clearance: None,
        }
    }

    /// A name in a request is a slice of its frame and would keep the whole frame in memory. The
    /// session therefore stores a copy, which adjacent partitions of a topic share.
    fn put(&mut self, mut requested: RequestedPartition) {
        let position = self.positions.get(&requested.key());
        if let Some(cached) = position.and_then(|p| self.order.get_mut(p)) {
            requested.topic = std::mem::take(&mut cached.requested.topic);
            cached.requested = requested;
            return;
        }
        let last = self.order.last_key_value().map(|(_, c)| &c.requested.topic);
        requested.topic = match last.filter(|last| **last == requested.topic) {
            Some(last) => last.clone(),
            None => TopicName(text(requested.topic.as_str())),
        };
        let key = requested.key();
        self.weight += key.weight();
        let cached = Cached {
            requested,
            high_watermark: -1,
            log_start_offset: -1,
        };
        self.push(key, cached);
        self.clearance = None;
    }

    fn push(&mut self, key: Key, cached: Cached) {
        self.positions.insert(key, self.next_position);
        self.order.insert(self.next_position, cached);
        self.next_position += 1;
    }

    fn remove(&mut self, key: &Key) {
        if let Some(position) = self.positions.remove(key) {
            self.order.remove(&position);
            self.weight -= key.weight();
        }
    }

    /// Records `result`, and returns whether the response must include it. A partition that
    /// returned records moves to the end, so that the size limit does not starve the others.
    fn record_result(&mut self, key: Key, result: &PartitionResult) -> bool {
        let Some(position) = self.positions.get(&key).copied() else {
            return true;
        };
        let Some(cached) = self.order.get_mut(&position) else {
            return true;
        };
        let must_include = cached.update(result);
        if !result.records.is_empty()
            && let Some(cached) = self.order.remove(&position)
        {
            self.push(key, cached);
        }
        must_include
    }
}

/// The next epoch, which skips the special values 0 and −1.
fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

/// A session in the cache.
struct Slot {
    owner: Option<Owner>,
    session: Arc<Mutex<Session>>,
    partitions: usize,
    created: Instant,
    used: Instant,
}

/// The session that a fetch belongs to.
enum SessionKind {
    None,
    /// A session that is created with the response.
    New {
        by_id: bool,
    },
    Incremental {
        id: i32,
        session: Arc<Mutex<Session>>,
        /// The session's next epoch, unless another request has intervened.
        expected_epoch: i32,
    },
}

/// A fetch in progress, with its partitions in read order.
pub struct SessionFetch {
    pub requested: Arc<[RequestedPartition]>,
    /// The authorization to read all partitions, loaded from the session or to be stored in it.
    pub clearance: Option<CachedAuthorization>,
    /// The user for whom a new session counts. Without one, only the limits of all sessions apply.
    pub owner: Option<Owner>,
    kind: SessionKind,
}

/// The sessions of one broker.
pub struct FetchSessions {
    slots: usize,
    cache: Mutex<Cache>,
}

struct Cache {
    by_id: HashMap<i32, Slot>,
    partitions: usize,
    partitions_max: usize,
}

impl FetchSessions {
    /// `slots` is the maximum number of sessions, and `budget_bytes` is `client.memory.max.bytes`.
    pub fn new(slots: usize, budget_bytes: usize) -> Self {
        let cache = Cache {
            by_id: HashMap::new(),
            partitions: 0,
            partitions_max: PARTITIONS_MAX.min(budget_bytes / BUDGET_FRACTION / PARTITION_BYTES),
        };
        Self {
            slots,
            cache: Mutex::new(cache),
        }
    }

    /// The number of cached sessions.
    pub fn len(&self) -> usize {
        self.cache.lock().by_id.len()
    }

    /// Whether there are no sessions.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Merges a request with its session and returns the partitions to read.
    ///
    /// # Errors
    /// Returns the top-level error if the session does not exist or the epoch is not its next.
    pub fn begin(
        &self,
        request: &FetchRequest,
        version: i16,
        now: Instant,
    ) -> Result<SessionFetch, ResponseError> {
        let by_id = version >= FIRST_WITH_IDS;
        let (id, epoch) = (request.session_id, request.session_epoch);
        if epoch == NEW_SESSION || epoch == NO_SESSION {
            if id != 0 {
                self.cache.lock().remove(id);
            }
            let kind = if epoch == NEW_SESSION {
                SessionKind::New { by_id }
            } else {
                SessionKind::None
            };
            return Ok(SessionFetch {
                owner: None,
                requested: requested_partitions(request).collect(),
                clearance: None,
                kind,
            });
        }
        let mut cache = self.cache.lock();
        let slot = cache
            .by_id
            .get_mut(&id)
            .ok_or(ResponseError::FetchSessionIdNotFound)?;
        let shared = slot.session.clone();
        let mut session = shared.lock();
        if session.epoch != epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        if session.by_id != by_id {
            return Err(ResponseError::FetchSessionTopicIdError);
        }
        requested_partitions(request).for_each(|requested| session.put(requested));
        for topic in &request.forgotten_topics_data {
            for partition in &topic.partitions {
                session.remove(&Key::new(&topic.topic, topic.topic_id, *partition));
            }
        }
        let before = std::mem::replace(&mut slot.partitions, session.weight);
        slot.used = now;
        let (owner, growth) = (slot.owner.clone(), session.weight.saturating_sub(before));
        cache.partitions = cache.partitions + session.weight - before;
        if session.order.len() > ELEMENTS_MAX || (growth > 0 && !cache.make_room(&owner, 0, now)) {
            cache.remove(id);
            return Err(ResponseError::FetchSessionIdNotFound);
        }
        if session.order.is_empty() {
            cache.remove(id);
            return Ok(SessionFetch {
                owner: None,
                requested: Arc::default(),
                clearance: None,
                kind: SessionKind::None,
            });
        }
        session.epoch = next_epoch(epoch);
        Ok(SessionFetch {
            owner: None,
            requested: session
                .order
                .values()
                .map(|c| c.requested.clone())
                .collect(),
            clearance: session.clearance.clone(),
            kind: SessionKind::Incremental {
                id,
                session: shared.clone(),
                expected_epoch: session.epoch,
            },
        })
    }

    /// The empty response for a throttled client, which then fetches the same data again.
    pub fn throttled_response(&self, fetch: SessionFetch) -> FetchResult {
        let SessionKind::Incremental {
            id,
            session,
            expected_epoch: next_epoch,
        } = fetch.kind
        else {
            return FetchResult::default();
        };
        let is_next = session.lock().epoch == next_epoch;
        let error = (!is_next).then_some(ResponseError::InvalidFetchSessionEpoch);
        FetchResult {
            error_code: error.map_or(0, |error| error.code()),
            session_id: id,
            ..FetchResult::default()
        }
    }

    /// Builds the response. `results` has one entry for each of [`SessionFetch::requested`].
    pub fn finish(
        &self,
        fetch: SessionFetch,
        results: Vec<PartitionResult>,
        now: Instant,
    ) -> FetchResult {
        let included = fetch.requested.iter().zip(results);
        match fetch.kind {
            SessionKind::None => build_response(0, included),
            SessionKind::New { by_id } => {
                let mut session = Session::new(by_id);
                let included: Vec<_> = included.collect();
                for (requested, result) in &included {
                    session.put((*requested).clone());
                    session.record_result(requested.key(), result);
                }
                session.clearance = fetch.clearance;
                let id = self.cache.lock().add(session, fetch.owner, self.slots, now);
                build_response(id, included.into_iter())
            }
            SessionKind::Incremental {
                id,
                session,
                expected_epoch: next_epoch,
            } => {
                let mut session = session.lock();
                if session.epoch != next_epoch {
                    return FetchResult {
                        error_code: ResponseError::InvalidFetchSessionEpoch.code(),
                        session_id: id,
                        ..FetchResult::default()
                    };
                }
                session.clearance = fetch.clearance;
                build_response(
                    id,
                    included.filter(|(requested, result)| {
                        session.record_result(requested.key(), result)
                    }),
                )
            }
        }
    }
}

impl Cache {
    fn remove(&mut self, id: i32) {
        if let Some(slot) = self.by_id.remove(&id) {
            self.partitions -= slot.partitions;
        }
    }

    /// Returns whether `owner` may take `count` more of `max` places, of which a session takes `size`.
    fn has_room(
        &self,
        owner: &Option<Owner>,
        (count, of_all, max): (usize, usize, usize),
        size: impl Fn(&Slot) -> usize,
    ) -> bool {
        let fits = |of_user| {
            Places {
                max,
                of_all,
                of_user,
            }
            .has_room_for(count)
        };
        let own = self.by_id.values().filter(|slot| slot.owner == *owner);
        match owner {
            // The user's sessions are counted only if they matter.
            Some(_) => fits(max) || fits(own.map(size).sum()),
            None => of_all + count <= max,
        }
    }

    fn evict_idle(&mut self, now: Instant) {
        self.by_id
            .retain(|_, slot| now.saturating_duration_since(slot.used) <= EVICTABLE_AFTER);
        self.partitions = self.by_id.values().map(|slot| slot.partitions).sum();
    }

    /// Returns whether this many further partitions fit, if necessary after the idle sessions are
    /// evicted. Nothing else removes the session of a client that has crashed.
    fn make_room(&mut self, owner: &Option<Owner>, partitions: usize, now: Instant) -> bool {
        let fits = |cache: &Cache| {
            cache.has_room(
                owner,
                (partitions, cache.partitions, cache.partitions_max),
                |slot| slot.partitions,
            )
        };
        if !fits(self) {
            self.evict_idle(now);
        }
        fits(self)
    }

    /// Returns the new session's id, or 0 if the cache is full.
    fn add(&mut self, session: Session, owner: Option<Owner>, slots: usize, now: Instant) -> i32 {
        let partitions = session.weight;
        if !self.make_room(&owner, partitions, now) {
            return 0;
        }
        while !self.has_room(&owner, (1, self.by_id.len(), slots), |_| 1) {
            if self.evict_oldest_idle(now) {
                continue;
            }
            match self.evict_smaller(&owner, partitions, now) {
                true => break,
                false => return 0,
            }
        }
        // Session ids are random, so that a client cannot guess another's.
        let id = loop {
            let id = (Uuid::new_v4().as_u128() as u32 >> 1) as i32;
            if id != 0 && !self.by_id.contains_key(&id) {
                break id;
            }
        };
        self.partitions += partitions;
        let slot = Slot {
            owner,
            session: Arc::new(Mutex::new(session)),
            partitions,
            created: now,
            used: now,
        };
        self.by_id.insert(id, slot);
        id
    }

    fn evict_oldest_idle(&mut self, now: Instant) -> bool {
        let oldest = self.by_id.iter().min_by_key(|(_, slot)| slot.used);
        let idle =
            oldest.filter(|(_, slot)| now.saturating_duration_since(slot.used) > EVICTABLE_AFTER);
        idle.map(|(id, _)| *id).map(|id| self.remove(id)).is_some()
    }

    /// Evicts the owner's smallest session that is old enough, if it has fewer than `partitions`.
    fn evict_smaller(&mut self, owner: &Option<Owner>, partitions: usize, now: Instant) -> bool {
        let is_old = |slot: &Slot| now.saturating_duration_since(slot.created) > EVICTABLE_AFTER;
        let smallest = self
            .by_id
            .iter()
            .filter(|(_, slot)| {
                slot.owner == *owner && is_old(slot) && slot.partitions < partitions
            })
            .min_by_key(|(_, slot)| slot.partitions);
        smallest
            .map(|(id, _)| *id)
            .map(|id| self.remove(id))
            .is_some()
    }
}

/// The partitions that a request lists.
pub fn requested_partitions(request: &FetchRequest) -> impl Iterator<Item = RequestedPartition> {
    request.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| RequestedPartition::new(&topic.topic, topic.topic_id, partition))
    })
}

/// Groups consecutive partitions of a topic under one entry.
fn build_response<'a>(
    session_id: i32,
    included: impl Iterator<Item = (&'a RequestedPartition, PartitionResult)>,
) -> FetchResult {
    let mut topics: Vec<TopicResult> = Vec::new();
    for (requested, result) in included {
        match topics.last_mut() {
            Some(last) if last.id == requested.topic_id && last.name == requested.topic => {
                last.partitions.push(result);
            }
            _ => topics.push(TopicResult {
                name: requested.topic.clone(),
                id: requested.topic_id,
                partitions: vec![result],
            }),
        }
    }
    FetchResult {
        session_id,
        topics,
        ..FetchResult::default()
    }
}

#[cfg(test)]
mod tests;

//! Incremental fetch sessions (KIP-227). A client lists its partitions once and then sends only
//! changes. Responses include only the partitions that have changed.
//!
//! The behavior follows Kafka's `FetchSession` and `FetchSessionCache`: epoch 0 is a full fetch
//! that creates a session, −1 is a full fetch without a session, and any other epoch must be the
//! session's next.

use super::fetch_encode::{FetchAnswer, PartitionAnswer, TopicAnswer};
use super::read_rights::Clearance;
use crate::connections::limits::ELEMENTS_MAX;
use crate::protocols::kafka::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchRequest};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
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

/// A partition to fetch, with its fetch position.
#[derive(Debug, Clone, PartialEq)]
pub struct Asked {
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

impl Asked {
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
    asked: Asked,
    high_watermark: i64,
    log_start_offset: i64,
}

impl Cached {
    /// Records `result`, and returns whether the response must include it.
    fn update(&mut self, answer: &PartitionAnswer) -> bool {
        let failed = answer.error_code != 0 || answer.diverging.is_some();
        let moved = self.high_watermark != answer.high_watermark
            || self.log_start_offset != answer.log_start_offset;
        // After an error, include the partition again as soon as it recovers.
        self.high_watermark = if failed { -1 } else { answer.high_watermark };
        self.log_start_offset = answer.log_start_offset;
        failed || moved || !answer.records.is_empty() || answer.preferred_read_replica >= 0
    }
}

/// One client's partitions at this broker, in read order.
#[derive(Debug)]
struct Session {
    by_id: bool,
    /// The epoch expected in the next request.
    epoch: i32,
    order: BTreeMap<u64, Cached>,
    places: HashMap<Key, u64>,
    next_place: u64,
    /// The total weight of the session's partitions.
    weight: usize,
    /// The cached authorization to read all partitions of the session.
    clearance: Option<Clearance>,
}

impl Session {
    fn new(by_id: bool) -> Self {
        Self {
            by_id,
            epoch: following(NEW_SESSION),
            order: BTreeMap::new(),
            places: HashMap::new(),
            next_place: 0,
            weight: 0,
            clearance: None,
        }
    }

    /// A name in a request is a slice of its frame and would keep the whole frame in memory. The
    /// session therefore stores a copy, which adjacent partitions of a topic share.
    fn put(&mut self, mut asked: Asked) {
        let place = self.places.get(&asked.key());
        if let Some(cached) = place.and_then(|p| self.order.get_mut(p)) {
            asked.topic = std::mem::take(&mut cached.asked.topic);
            cached.asked = asked;
            return;
        }
        let last = self.order.last_key_value().map(|(_, c)| &c.asked.topic);
        asked.topic = match last.filter(|last| **last == asked.topic) {
            Some(last) => last.clone(),
            None => TopicName(text(asked.topic.as_str())),
        };
        let key = asked.key();
        self.weight += key.weight();
        let cached = Cached {
            asked,
            high_watermark: -1,
            log_start_offset: -1,
        };
        self.push(key, cached);
        self.clearance = None;
    }

    fn push(&mut self, key: Key, cached: Cached) {
        self.places.insert(key, self.next_place);
        self.order.insert(self.next_place, cached);
        self.next_place += 1;
    }

    fn forget(&mut self, key: &Key) {
        if let Some(place) = self.places.remove(key) {
            self.order.remove(&place);
            self.weight -= key.weight();
        }
    }

    /// Records `result`, and returns whether the response must include it. A partition that
    /// returned records moves to the end, so that the size limit does not starve the others.
    fn answered(&mut self, key: Key, answer: &PartitionAnswer) -> bool {
        let Some(place) = self.places.get(&key).copied() else {
            return true;
        };
        let Some(cached) = self.order.get_mut(&place) else {
            return true;
        };
        let tell = cached.update(answer);
        if !answer.records.is_empty()
            && let Some(cached) = self.order.remove(&place)
        {
            self.push(key, cached);
        }
        tell
    }
}

/// The next epoch, which skips the special values 0 and −1.
fn following(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

/// A session in the cache.
struct Slot {
    session: Arc<Mutex<Session>>,
    partitions: usize,
    created: Instant,
    used: Instant,
}

/// The session that a fetch belongs to.
enum Belonging {
    None,
    /// A session that is created with the response.
    New {
        by_id: bool,
    },
    Incremental {
        id: i32,
        session: Arc<Mutex<Session>>,
        /// The session's next epoch, unless another request has intervened.
        following: i32,
    },
}

/// A fetch in progress, with its partitions in read order.
pub struct SessionFetch {
    pub asked: Arc<[Asked]>,
    /// The authorization to read all partitions, loaded from the session or to be stored in it.
    pub clearance: Option<Clearance>,
    belonging: Belonging,
}

/// The sessions of one broker.
pub struct FetchSessions {
    slots: usize,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    by_id: HashMap<i32, Slot>,
    partitions: usize,
}

impl FetchSessions {
    /// `slots` is the maximum number of sessions.
    pub fn new(slots: usize) -> Self {
        Self {
            slots,
            cache: Mutex::default(),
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
            let belonging = if epoch == NEW_SESSION {
                Belonging::New { by_id }
            } else {
                Belonging::None
            };
            return Ok(SessionFetch {
                asked: asked(request).collect(),
                clearance: None,
                belonging,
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
        asked(request).for_each(|asked| session.put(asked));
        for topic in &request.forgotten_topics_data {
            for partition in &topic.partitions {
                session.forget(&Key::new(&topic.topic, topic.topic_id, *partition));
            }
        }
        let before = std::mem::replace(&mut slot.partitions, session.weight);
        slot.used = now;
        cache.partitions = cache.partitions + session.weight - before;
        if cache.partitions > PARTITIONS_MAX || session.order.len() > ELEMENTS_MAX {
            cache.remove(id);
            return Err(ResponseError::FetchSessionIdNotFound);
        }
        if session.order.is_empty() {
            cache.remove(id);
            return Ok(SessionFetch {
                asked: Arc::default(),
                clearance: None,
                belonging: Belonging::None,
            });
        }
        session.epoch = following(epoch);
        Ok(SessionFetch {
            asked: session.order.values().map(|c| c.asked.clone()).collect(),
            clearance: session.clearance.clone(),
            belonging: Belonging::Incremental {
                id,
                session: shared.clone(),
                following: session.epoch,
            },
        })
    }

    /// The empty response for a throttled client, which then fetches the same data again.
    pub fn put_off(&self, fetch: SessionFetch) -> FetchAnswer {
        let Belonging::Incremental {
            id,
            session,
            following,
        } = fetch.belonging
        else {
            return FetchAnswer::default();
        };
        let is_next = session.lock().epoch == following;
        let error = (!is_next).then_some(ResponseError::InvalidFetchSessionEpoch);
        FetchAnswer {
            error_code: error.map_or(0, |error| error.code()),
            session_id: id,
            ..FetchAnswer::default()
        }
    }

    /// Builds the response. `results` has one entry for each of [`SessionFetch::requested`].
    pub fn finish(
        &self,
        fetch: SessionFetch,
        answers: Vec<PartitionAnswer>,
        now: Instant,
    ) -> FetchAnswer {
        let told = fetch.asked.iter().zip(answers);
        match fetch.belonging {
            Belonging::None => whole(0, told),
            Belonging::New { by_id } => {
                let mut session = Session::new(by_id);
                let told: Vec<_> = told.collect();
                for (asked, answer) in &told {
                    session.put((*asked).clone());
                    session.answered(asked.key(), answer);
                }
                session.clearance = fetch.clearance;
                let id = self.cache.lock().add(session, self.slots, now);
                whole(id, told.into_iter())
            }
            Belonging::Incremental {
                id,
                session,
                following,
            } => {
                let mut session = session.lock();
                if session.epoch != following {
                    return FetchAnswer {
                        error_code: ResponseError::InvalidFetchSessionEpoch.code(),
                        session_id: id,
                        ..FetchAnswer::default()
                    };
                }
                session.clearance = fetch.clearance;
                whole(
                    id,
                    told.filter(|(asked, answer)| session.answered(asked.key(), answer)),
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

    /// Returns the new session's id, or 0 if the cache is full.
    fn add(&mut self, session: Session, slots: usize, now: Instant) -> i32 {
        let partitions = session.weight;
        let fits = self.partitions + partitions <= PARTITIONS_MAX;
        if !fits || slots == 0 || (self.by_id.len() >= slots && !self.evict(partitions, now)) {
            return 0;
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
            session: Arc::new(Mutex::new(session)),
            partitions,
            created: now,
            used: now,
        };
        self.by_id.insert(id, slot);
        id
    }

    /// Evicts a session to make space for one of this size. Prefers an idle session, and otherwise
    /// takes the smallest that is old enough, if it is smaller than the new one.
    fn evict(&mut self, partitions: usize, now: Instant) -> bool {
        let is_old = |since: Instant| now.saturating_duration_since(since) > EVICTABLE_AFTER;
        let oldest = self.by_id.iter().min_by_key(|(_, slot)| slot.used);
        let victim = match oldest {
            Some((id, slot)) if is_old(slot.used) => Some(*id),
            _ => self
                .by_id
                .iter()
                .filter(|(_, slot)| is_old(slot.created) && slot.partitions < partitions)
                .min_by_key(|(_, slot)| slot.partitions)
                .map(|(id, _)| *id),
        };
        victim.map(|id| self.remove(id)).is_some()
    }
}

/// The partitions that a request lists.
pub fn asked(request: &FetchRequest) -> impl Iterator<Item = Asked> {
    request.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| Asked::new(&topic.topic, topic.topic_id, partition))
    })
}

/// Groups consecutive partitions of a topic under one entry.
fn whole<'a>(
    session_id: i32,
    told: impl Iterator<Item = (&'a Asked, PartitionAnswer)>,
) -> FetchAnswer {
    let mut topics: Vec<TopicAnswer> = Vec::new();
    for (asked, answer) in told {
        match topics.last_mut() {
            Some(last) if last.id == asked.topic_id && last.name == asked.topic => {
                last.partitions.push(answer);
            }
            _ => topics.push(TopicAnswer {
                name: asked.topic.clone(),
                id: asked.topic_id,
                partitions: vec![answer],
            }),
        }
    }
    FetchAnswer {
        session_id,
        topics,
        ..FetchAnswer::default()
    }
}

#[cfg(test)]
mod tests;

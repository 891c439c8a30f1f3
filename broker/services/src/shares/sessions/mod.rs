//! Share sessions. A member sends its partitions to a broker once, and afterwards only the changes.
//!
//! As in Kafka, a session belongs to a group and a member id. Its first request has epoch 0, later
//! ones count from 1, and −1 closes it. It lives as long as the connection that last used it; then
//! the member's acquired records are released ([`release`]). [`poll`] waits for records.

pub mod poll;
pub(super) mod release;
#[cfg(test)]
mod tests;

use super::acquired::MemberLock;
use kafka_protocol::error::ResponseError;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use tidelog_broker_cluster::listeners::session::Session as Connection;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_budget::{Owner, Places};
use tokio::sync::watch;
use tokio::time::Instant;

pub use super::acquired::TopicIdPartition;

/// The epochs that open and close a session.
pub const FIRST_EPOCH: i32 = 0;
pub const LAST_EPOCH: i32 = -1;

/// Maximum number of partitions across all sessions. They use memory even if they do not exist.
const MAX_PARTITIONS: usize = 1_000_000;

/// Why a request cannot use a share session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    #[error("share session not found")]
    NotFound,
    #[error("invalid share session epoch")]
    WrongEpoch,
    #[error(
        "share session limit reached: too many sessions (group.share.max.share.sessions) or \
         too many partitions in them"
    )]
    LimitReached,
}

impl From<SessionError> for ApiError {
    fn from(error: SessionError) -> ApiError {
        let code = match error {
            SessionError::NotFound => ResponseError::ShareSessionNotFound,
            SessionError::WrongEpoch => ResponseError::InvalidShareSessionEpoch,
            SessionError::LimitReached => ResponseError::ShareSessionLimitReached,
        };
        ApiError::new(code, error.to_string())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    group: String,
    member: Arc<str>,
}

/// The connection of a session. Tests have their own.
pub trait Owned {
    /// The user for whom the connection's sessions count.
    fn owner(&self) -> Option<Owner>;
}

impl Owned for Connection {
    fn owner(&self) -> Option<Owner> {
        self.account.owner()
    }
}

/// One member's session.
pub struct ShareSession<C = Connection> {
    key: Key,
    /// Increases with each new session.
    number: u64,
    opened: Instant,
    state: Mutex<State<C>>,
    closed: watch::Sender<bool>,
    member_lock: Arc<MemberLock>,
    /// The number of partitions across all sessions.
    total_partitions: Arc<AtomicUsize>,
    owner: Option<Owner>,
    /// The number of partitions across the sessions of `owner`.
    owner_partitions: Arc<AtomicUsize>,
}

struct State<C> {
    /// The epoch expected in the next request.
    epoch: i32,
    /// The connection that last used the session.
    connection: Weak<C>,
    /// In fetch order.
    partitions: Vec<TopicIdPartition>,
    /// Partitions whose error has already been reported to the member.
    failed: BTreeSet<TopicIdPartition>,
}

impl<C> ShareSession<C> {
    pub fn group(&self) -> &str {
        &self.key.group
    }

    pub fn member(&self) -> &Arc<str> {
        &self.key.member
    }

    pub fn opened(&self) -> Instant {
        self.opened
    }

    /// The session's partitions, in fetch order.
    pub fn partitions(&self) -> Vec<TopicIdPartition> {
        self.state.lock().partitions.clone()
    }

    /// Moves the partitions that returned records to the end, for fairness.
    pub fn rotate(&self, served: &BTreeSet<TopicIdPartition>) {
        let partitions = &mut self.state.lock().partitions;
        partitions.sort_by_key(|partition| served.contains(partition));
    }

    /// Records the partitions whose errors are being reported. Returns whether any of them is new
    /// to the member.
    pub fn report_failed(&self, failed: BTreeSet<TopicIdPartition>) -> bool {
        let known = &mut self.state.lock().failed;
        let has_new = !failed.is_subset(known);
        *known = failed;
        has_new
    }

    fn is_connected(&self) -> bool {
        self.state.lock().connection.strong_count() > 0
    }

    pub fn is_closed(&self) -> bool {
        *self.closed.borrow()
    }

    /// Waits until the session ends.
    pub async fn ended(&self) {
        let mut closed = self.closed.subscribe();
        // Cannot fail, because `self` holds the sender.
        let _ = closed.wait_for(|closed| *closed).await;
    }

    fn end(&self) {
        self.closed.send_replace(true);
    }

    /// Adds `added`, then removes `forgotten`.
    fn update_partitions(
        &self,
        state: &mut State<C>,
        mut added: Vec<TopicIdPartition>,
        forgotten: &[TopicIdPartition],
    ) -> Result<(), SessionError> {
        if added.is_empty() && forgotten.is_empty() {
            return Ok(());
        }
        let before = state.partitions.len();
        let mut known: HashSet<TopicIdPartition> = state.partitions.iter().copied().collect();
        added.retain(|partition| known.insert(*partition));
        let places = Places {
            max: MAX_PARTITIONS,
            of_all: self.total_partitions.load(Ordering::Relaxed),
            of_user: self.owner_partitions.load(Ordering::Relaxed),
        };
        if !added.is_empty() && !places.has_room_for(added.len()) {
            return Err(SessionError::LimitReached);
        }
        state.partitions.append(&mut added);
        if !forgotten.is_empty() {
            let forgotten: HashSet<_> = forgotten.iter().collect();
            state
                .partitions
                .retain(|partition| !forgotten.contains(partition));
        }
        for count in [&self.total_partitions, &self.owner_partitions] {
            count.fetch_add(state.partitions.len(), Ordering::Relaxed);
            count.fetch_sub(before, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl<C> Drop for ShareSession<C> {
    fn drop(&mut self) {
        let partitions = self.state.get_mut().partitions.len();
        for count in [&self.total_partitions, &self.owner_partitions] {
            count.fetch_sub(partitions, Ordering::Relaxed);
        }
    }
}

/// All sessions of one broker.
pub struct Sessions<C = Connection> {
    all: Mutex<HashMap<Key, Arc<ShareSession<C>>>>,
    last_number: AtomicU64,
    partitions: Arc<AtomicUsize>,
}

impl<C> Default for Sessions<C> {
    fn default() -> Self {
        Sessions {
            all: Mutex::default(),
            last_number: AtomicU64::new(0),
            partitions: Arc::default(),
        }
    }
}

/// The group, member and connection of a request.
pub struct Requester<'a, C = Connection> {
    pub group: &'a str,
    pub member: &'a str,
    pub connection: &'a Arc<C>,
}

impl<C> Requester<'_, C> {
    fn key(&self) -> Key {
        Key {
            group: self.group.to_owned(),
            member: self.member.into(),
        }
    }
}

impl<C: Owned> Sessions<C> {
    /// The number of sessions.
    pub fn len(&self) -> usize {
        self.all.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Opens a session, replacing the member's previous one. The member's acquired records must be
    /// released before it fetches.
    ///
    /// # Errors
    /// Fails if the user has no room among `max` sessions, or there are too many partitions.
    pub fn open(
        &self,
        requester: &Requester<'_, C>,
        partitions: Vec<TopicIdPartition>,
        max: usize,
    ) -> Result<Arc<ShareSession<C>>, SessionError> {
        let key = requester.key();
        let mut all = self.all.lock();
        let owner = requester.connection.owner();
        let has_room = |all: &HashMap<Key, Arc<ShareSession<C>>>| {
            let of_user = all
                .values()
                .filter(|session| session.owner == owner)
                .count();
            Places {
                max,
                of_all: all.len(),
                of_user,
            }
            .has_room()
        };
        if !has_room(&all) && !all.contains_key(&key) {
            // Evict the sessions of connections that were dropped without cleanup.
            all.retain(|_, session| session.is_closed() || session.is_connected());
            if !has_room(&all) {
                return Err(SessionError::LimitReached);
            }
        }
        let before = all.get(&key);
        let sibling = all.values().find(|session| session.owner == owner);
        let session = Arc::new(ShareSession {
            key: key.clone(),
            number: self.last_number.fetch_add(1, Ordering::Relaxed) + 1,
            opened: Instant::now(),
            state: Mutex::new(State {
                epoch: next_epoch(FIRST_EPOCH),
                connection: Arc::downgrade(requester.connection),
                partitions: Vec::new(),
                failed: BTreeSet::new(),
            }),
            closed: watch::Sender::new(false),
            member_lock: before.map_or_else(Arc::default, |before| before.member_lock.clone()),
            total_partitions: self.partitions.clone(),
            owner,
            owner_partitions: sibling
                .map_or_else(Arc::default, |other| other.owner_partitions.clone()),
        });
        session.update_partitions(&mut session.state.lock(), partitions, &[])?;
        if let Some(before) = before {
            before.end();
        }
        all.insert(key, session.clone());
        Ok(session)
    }

    /// Returns the session for a follow-up request, after adding `added` and removing `forgotten`.
    /// `LAST_EPOCH` is always valid.
    ///
    /// # Errors
    /// Fails if there is no session, the epoch is wrong, or there are too many partitions.
    pub fn next(
        &self,
        requester: &Requester<'_, C>,
        epoch: i32,
        added: Vec<TopicIdPartition>,
        forgotten: &[TopicIdPartition],
    ) -> Result<Arc<ShareSession<C>>, SessionError> {
        let session = self.all.lock().get(&requester.key()).cloned();
        let session = session.filter(|session| !session.is_closed());
        let session = session.ok_or(SessionError::NotFound)?;
        let mut state = session.state.lock();
        if epoch != LAST_EPOCH {
            if state.epoch != epoch {
                return Err(SessionError::WrongEpoch);
            }
            session.update_partitions(&mut state, added, forgotten)?;
            state.epoch = next_epoch(epoch);
        }
        state.connection = Arc::downgrade(requester.connection);
        drop(state);
        Ok(session)
    }

    /// Ends the sessions that `connection` used last. They are removed once their records have been
    /// released.
    fn end_for_connection(&self, connection: &Arc<C>) -> Vec<Arc<ShareSession<C>>> {
        let all = self.all.lock();
        if all.is_empty() {
            return Vec::new();
        }
        let connection = Arc::downgrade(connection);
        let uses_connection = |session: &&Arc<ShareSession<C>>| {
            !session.is_closed() && session.state.lock().connection.ptr_eq(&connection)
        };
        let ended: Vec<_> = all.values().filter(uses_connection).cloned().collect();
        ended.iter().for_each(|session| session.end());
        ended
    }

    fn remove(&self, session: &ShareSession<C>) {
        let mut all = self.all.lock();
        let current = all.get(&session.key);
        if current.is_some_and(|current| current.number == session.number) {
            all.remove(&session.key);
        }
    }
}

/// The next epoch. Wraps to 1, because 0 and −1 are reserved.
fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

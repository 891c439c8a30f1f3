//! Share sessions. A member sends its partitions to a broker once, and afterwards only the changes.
//!
//! As in Kafka, a session belongs to a group and a member id. Its first request has epoch 0, later
//! ones count from 1, and −1 closes it. It lives as long as the connection that last used it; then
//! the member's acquired records are released ([`release`]). [`poll`] waits for records.

mod hands;
pub mod poll;
#[cfg(test)]
mod tests;

use super::in_hand::Hands;
use crate::listeners::session::Session as Connection;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::watch;
use tokio::time::Instant;

pub use super::in_hand::Place;

/// The epochs that open and close a session.
pub const FIRST_EPOCH: i32 = 0;
pub const LAST_EPOCH: i32 = -1;

/// Maximum number of partitions across all sessions. They use memory even if they do not exist.
const PLACES_MAX: usize = 1_000_000;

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

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    group: String,
    member: Arc<str>,
}

/// One member's session.
pub struct ShareSession<C = Connection> {
    key: Key,
    /// Increases with each new session.
    number: u64,
    opened: Instant,
    has_acknowledged: AtomicBool,
    state: Mutex<State<C>>,
    over: watch::Sender<bool>,
    hands: Arc<Hands>,
    /// The number of partitions across all sessions.
    places_of_all: Arc<AtomicUsize>,
}

struct State<C> {
    /// The epoch expected in the next request.
    epoch: i32,
    /// The connection that last used the session.
    connection: Weak<C>,
    /// In fetch order.
    places: Vec<Place>,
    /// Partitions whose error has already been reported to the member.
    failed: BTreeSet<Place>,
}

impl<C> ShareSession<C> {
    pub fn group(&self) -> &str {
        &self.key.group
    }

    pub fn member(&self) -> &Arc<str> {
        &self.key.member
    }

    /// Records that the member has processed a record in this session.
    pub fn note_acknowledgement(&self) {
        self.has_acknowledged.store(true, Ordering::Relaxed);
    }

    pub fn opened(&self) -> Instant {
        self.opened
    }

    /// The session's partitions, in fetch order.
    pub fn places(&self) -> Vec<Place> {
        self.state.lock().places.clone()
    }

    /// Moves the partitions that returned records to the end, for fairness.
    pub fn had_their_turn(&self, gave: &BTreeSet<Place>) {
        let places = &mut self.state.lock().places;
        places.sort_by_key(|place| gave.contains(place));
    }

    /// Records the partitions whose errors are being reported. Returns whether any of them is new
    /// to the member.
    pub fn hears_of_failed(&self, failed: BTreeSet<Place>) -> bool {
        let known = &mut self.state.lock().failed;
        let is_news = !failed.is_subset(known);
        *known = failed;
        is_news
    }

    fn is_connected(&self) -> bool {
        self.state.lock().connection.strong_count() > 0
    }

    pub fn is_over(&self) -> bool {
        *self.over.borrow()
    }

    /// Waits until the session ends.
    pub async fn ended(&self) {
        let mut over = self.over.subscribe();
        // Cannot fail, because `self` holds the sender.
        let _ = over.wait_for(|over| *over).await;
    }

    fn end(&self) {
        self.over.send_replace(true);
    }

    /// Adds `added`, then removes `forgotten`.
    fn change(
        &self,
        state: &mut State<C>,
        mut added: Vec<Place>,
        forgotten: &[Place],
    ) -> Result<(), SessionError> {
        if added.is_empty() && forgotten.is_empty() {
            return Ok(());
        }
        let before = state.places.len();
        let mut known: HashSet<Place> = state.places.iter().copied().collect();
        added.retain(|place| known.insert(*place));
        if self.places_of_all.load(Ordering::Relaxed) + added.len() > PLACES_MAX {
            return Err(SessionError::LimitReached);
        }
        state.places.append(&mut added);
        if !forgotten.is_empty() {
            let forgotten: HashSet<_> = forgotten.iter().collect();
            state.places.retain(|place| !forgotten.contains(place));
        }
        self.places_of_all
            .fetch_add(state.places.len(), Ordering::Relaxed);
        self.places_of_all.fetch_sub(before, Ordering::Relaxed);
        Ok(())
    }
}

impl<C> Drop for ShareSession<C> {
    fn drop(&mut self) {
        let places = self.state.get_mut().places.len();
        self.places_of_all.fetch_sub(places, Ordering::Relaxed);
    }
}

/// All sessions of one broker.
pub struct Sessions<C = Connection> {
    all: Mutex<HashMap<Key, Arc<ShareSession<C>>>>,
    last_number: AtomicU64,
    places: Arc<AtomicUsize>,
}

impl<C> Default for Sessions<C> {
    fn default() -> Self {
        Sessions {
            all: Mutex::default(),
            last_number: AtomicU64::new(0),
            places: Arc::default(),
        }
    }
}

/// The group, member and connection of a request.
pub struct Asker<'a, C = Connection> {
    pub group: &'a str,
    pub member: &'a str,
    pub connection: &'a Arc<C>,
}

impl<C> Asker<'_, C> {
    fn key(&self) -> Key {
        Key {
            group: self.group.to_owned(),
            member: self.member.into(),
        }
    }
}

impl<C> Sessions<C> {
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
    /// Fails if other members have `max` sessions, or there are too many partitions.
    pub fn open(
        &self,
        asker: &Asker<'_, C>,
        places: Vec<Place>,
        max: usize,
    ) -> Result<Arc<ShareSession<C>>, SessionError> {
        let key = asker.key();
        let mut all = self.all.lock();
        if all.len() >= max && !all.contains_key(&key) {
            // Evict the sessions of connections that were dropped without cleanup.
            all.retain(|_, session| session.is_over() || session.is_connected());
            if all.len() >= max {
                return Err(SessionError::LimitReached);
            }
        }
        let before = all.get(&key);
        let session = Arc::new(ShareSession {
            key: key.clone(),
            number: self.last_number.fetch_add(1, Ordering::Relaxed) + 1,
            opened: Instant::now(),
            has_acknowledged: AtomicBool::new(false),
            state: Mutex::new(State {
                epoch: following(FIRST_EPOCH),
                connection: Arc::downgrade(asker.connection),
                places: Vec::new(),
                failed: BTreeSet::new(),
            }),
            over: watch::Sender::new(false),
            hands: before.map_or_else(Arc::default, |before| before.hands.clone()),
            places_of_all: self.places.clone(),
        });
        session.change(&mut session.state.lock(), places, &[])?;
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
        asker: &Asker<'_, C>,
        epoch: i32,
        added: Vec<Place>,
        forgotten: &[Place],
    ) -> Result<Arc<ShareSession<C>>, SessionError> {
        let session = self.all.lock().get(&asker.key()).cloned();
        let session = session.filter(|session| !session.is_over());
        let session = session.ok_or(SessionError::NotFound)?;
        let mut state = session.state.lock();
        if epoch != LAST_EPOCH {
            if state.epoch != epoch {
                return Err(SessionError::WrongEpoch);
            }
            session.change(&mut state, added, forgotten)?;
            state.epoch = following(epoch);
        }
        state.connection = Arc::downgrade(asker.connection);
        drop(state);
        Ok(session)
    }

    /// Ends the sessions that `connection` used last. They are removed once their records have been
    /// released.
    fn end_of(&self, connection: &Arc<C>) -> Vec<Arc<ShareSession<C>>> {
        let all = self.all.lock();
        if all.is_empty() {
            return Vec::new();
        }
        let connection = Arc::downgrade(connection);
        let is_its = |session: &&Arc<ShareSession<C>>| {
            !session.is_over() && session.state.lock().connection.ptr_eq(&connection)
        };
        let ended: Vec<_> = all.values().filter(is_its).cloned().collect();
        ended.iter().for_each(|session| session.end());
        ended
    }

    fn forget(&self, session: &ShareSession<C>) {
        let mut all = self.all.lock();
        let present = all.get(&session.key);
        if present.is_some_and(|present| present.number == session.number) {
            all.remove(&session.key);
        }
    }
}

/// The next epoch. Wraps to 1, because 0 and −1 are reserved.
fn following(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

//! Share sessions: a member names its partitions at a broker once, later only what changes.
//!
//! The rules are Kafka's: a session belongs to a group and a member id, its first request has epoch
//! 0, the others count from 1, and −1 ends it. It lives as long as the connection that has used it
//! last; then all that its member has in hand goes back ([`hands`]). [`poll`] waits for records.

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

/// Epochs with a meaning of their own.
pub const FIRST_EPOCH: i32 = 0;
pub const LAST_EPOCH: i32 = -1;

/// Partitions of all sessions together: they take memory, whether they exist or not.
const PLACES_MAX: usize = 1_000_000;

/// Why a request has no session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    #[error("there is no such share session")]
    NotFound,
    #[error("that is not the next request of the share session")]
    WrongEpoch,
    #[error(
        "there are as many share sessions as group.share.max.share.sessions allows, or they have \
         too many partitions"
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
    /// Later ones have higher numbers.
    number: u64,
    opened: Instant,
    has_acknowledged: AtomicBool,
    state: Mutex<State<C>>,
    over: watch::Sender<bool>,
    hands: Arc<Hands>,
    /// How many partitions all sessions have.
    places_of_all: Arc<AtomicUsize>,
}

struct State<C> {
    /// That of the next request.
    epoch: i32,
    /// Which has used it last.
    connection: Weak<C>,
    /// In the order in which they are asked for records.
    places: Vec<Place>,
    /// Those of which the member knows that they cannot be served.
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

    /// Its partitions, in the order in which they are asked for records.
    pub fn places(&self) -> Vec<Place> {
        self.state.lock().places.clone()
    }

    /// Those that gave records go to the end, so that the others have their turn.
    pub fn had_their_turn(&self, gave: &BTreeSet<Place>) {
        let places = &mut self.state.lock().places;
        places.sort_by_key(|place| gave.contains(place));
    }

    /// Remembers that the member hears of partitions that cannot be served. Whether it did not know
    /// that of one of them.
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

    /// Waits for its end.
    pub async fn ended(&self) {
        let mut over = self.over.subscribe();
        // The sender is here.
        let _ = over.wait_for(|over| *over).await;
    }

    fn end(&self) {
        self.over.send_replace(true);
    }

    /// Partitions are added, then forgotten.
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

/// Who asks.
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
    /// How many there are.
    pub fn len(&self) -> usize {
        self.all.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// A new session, in place of the one that the member may have. What is in the member's hands
    /// has to go back before it gets records.
    ///
    /// # Errors
    /// When there are `max` of others, or too many partitions.
    pub fn open(
        &self,
        asker: &Asker<'_, C>,
        places: Vec<Place>,
        max: usize,
    ) -> Result<Arc<ShareSession<C>>, SessionError> {
        let key = asker.key();
        let mut all = self.all.lock();
        if all.len() >= max && !all.contains_key(&key) {
            // A connection that broke off in the middle of something has not said goodbye.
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

    /// The session of a request that is not its first one; `LAST_EPOCH` is right at any time.
    /// Partitions are added, then forgotten.
    ///
    /// # Errors
    /// When there is none, the request is not its next one, or there are too many partitions.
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

    /// Ends the sessions that `connection` has used last. They are forgotten once what is in hand
    /// has gone back.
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

/// The epoch after this one; 0 and −1 keep their meanings.
fn following(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

//! Tracks the partitions in which a member may have acquired records, across its sessions.
//!
//! Acquiring and releasing take the same lock, which each session of a member inherits from the
//! previous one. So a closed session never acquires records, and never releases records that a
//! later session acquired.

use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::{Mutex, MutexGuard};
use uuid::Uuid;

/// A topic id and a partition index.
pub type Place = (Uuid, i32);

/// The lock around one member's acquired partitions.
#[derive(Default)]
pub struct Hands(Mutex<InHand>);

#[derive(Default)]
pub struct InHand {
    /// The number of the latest session that took ownership.
    pub session: u64,
    /// Partitions in which the member may have acquired records.
    pub places: BTreeSet<Place>,
}

impl Hands {
    pub async fn hold(&self) -> MutexGuard<'_, InHand> {
        self.0.lock().await
    }
}

impl InHand {
    /// Notes that records of `partition` are about to be acquired. Returns whether the partition is
    /// new to this session.
    pub fn reach_into(&mut self, place: Place) -> bool {
        self.places.insert(place)
    }
}

/// Lets share partitions acquire records on behalf of a session's member while it waits.
#[derive(Clone)]
pub struct Reach {
    pub hands: Arc<Hands>,
    /// The session's number.
    pub session: u64,
}

impl Reach {
    /// Records acquired while the guard is held are released when the session ends. Returns `None`
    /// if the session has ended, has not [tracked](InHand::reach_into) `partition` yet, or the lock
    /// is busy.
    pub fn try_hold(&self, place: Place) -> Option<MutexGuard<'_, InHand>> {
        let hands = self.hands.0.try_lock().ok()?;
        let is_open = hands.session <= self.session && hands.places.contains(&place);
        is_open.then_some(hands)
    }
}

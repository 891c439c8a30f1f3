//! Releases a member's acquired records when its session ends. A session may end during an
//! acquisition, and the next one may start immediately.

use super::{Connection, Place, ShareSession};
use crate::shares::dead_letters::Source;
use crate::shares::in_hand::{InHand, Reach};
use crate::shares::{Queue, ShareError, Shares};
use futures_util::future::join_all;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::MutexGuard;

impl ShareSession {
    /// Locks the member's acquired partitions for an acquisition. Returns `None` if the session has
    /// ended. Records acquired while the guard is held are released when the session ends, provided
    /// that their partition was [tracked](InHand::reach_into) first.
    pub async fn hands(&self) -> Option<MutexGuard<'_, InHand>> {
        let hands = self.hands.hold().await;
        let is_over = self.is_over() || hands.session > self.number;
        (!is_over).then_some(hands)
    }

    /// A handle for early acquisitions while the member waits.
    pub fn reach(&self) -> Reach {
        Reach {
            hands: self.hands.clone(),
            session: self.number,
        }
    }
}

/// How a session ended.
#[derive(Clone, Copy)]
enum Ending {
    /// The member closed it after it had processed records.
    Closed,
    /// Its connection broke, the member replaced it, or closed it without acknowledging anything. A
    /// consumer does the last in a crash loop, where any of its records may be the cause.
    Lost,
}

impl Shares {
    /// Releases the records that a new session's member still holds, including those acquired from
    /// a previous leader.
    pub async fn begin_session(self: &Arc<Self>, session: &ShareSession) {
        self.take_back(session, session.places(), Ending::Lost)
            .await;
    }

    /// Ends a session at its member's request.
    pub async fn close_session(self: &Arc<Self>, session: &ShareSession) {
        let ending = match session.has_acknowledged.load(Ordering::Relaxed) {
            true => Ending::Closed,
            false => Ending::Lost,
        };
        self.end_session(session, ending).await;
    }

    async fn end_session(self: &Arc<Self>, session: &ShareSession, ending: Ending) {
        session.end();
        self.take_back(session, Vec::new(), ending).await;
        self.sessions.forget(session);
    }

    /// Ends the sessions of a closed connection.
    pub fn end_connection(self: &Arc<Self>, connection: &Arc<Connection>) {
        for session in self.sessions.end_of(connection) {
            let shares = self.clone();
            tokio::spawn(async move { shares.end_session(&session, Ending::Lost).await });
        }
    }

    async fn take_back(self: &Arc<Self>, session: &ShareSession, also: Vec<Place>, ending: Ending) {
        let mut hands = session.hands.hold().await;
        if hands.session > session.number {
            return;
        }
        hands.session = session.number;
        hands.places.extend(also);
        // Open the share partitions concurrently, because some must be taken over first.
        let places = hands.places.iter();
        let queues = join_all(places.map(|place| self.begun(*place, session.group()))).await;
        let queues = queues.into_iter().flatten().flatten();
        // The release takes effect here, before it is committed.
        let taken_back: Vec<_> = queues
            .map(|queue| match ending {
                Ending::Closed => {
                    queue.skip_undeliverable();
                    queue.close(session.member())
                }
                Ending::Lost => queue.release(session.member()),
            })
            .collect();
        hands.places.clear();
        drop(hands);
        // If this fails, another broker is the leader and lets the locks expire.
        let _ = join_all(taken_back).await;
    }

    /// The share partition of a group, or `None` if the group is not initialized there.
    ///
    /// # Errors
    /// Fails if this broker does not lead the partition.
    pub async fn begun(
        self: &Arc<Self>,
        (topic, partition): Place,
        group: &str,
    ) -> Result<Option<Arc<Queue>>, ShareError> {
        let group = group.to_owned();
        let source = Source {
            topic,
            partition,
            group,
        };
        self.known(&source).await
    }
}

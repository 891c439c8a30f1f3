//! How what members have in hand goes back at the end of a session. One may end while its member is
//! just being handed records, and the next one begin at once.

use super::{Connection, Place, ShareSession};
use crate::shares::dead_letters::Source;
use crate::shares::in_hand::{InHand, Reach};
use crate::shares::{Queue, ShareError, Shares};
use futures_util::future::join_all;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::MutexGuard;

impl ShareSession {
    /// For who hands out records; `None` when the session is over. What is decided until the guard
    /// is dropped goes back when the session ends, of partitions that were [reached
    /// into](InHand::reach_into) before.
    pub async fn hands(&self) -> Option<MutexGuard<'_, InHand>> {
        let hands = self.hands.hold().await;
        let is_over = self.is_over() || hands.session > self.number;
        (!is_over).then_some(hands)
    }

    /// For queues that give it something while it waits.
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
    /// Takes back what the member of a new session has in hand, also what another broker gave it
    /// that led before.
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

    /// Ends the sessions of a connection that is over.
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
        // Some have to be taken over first: all at once.
        let places = hands.places.iter();
        let queues = join_all(places.map(|place| self.begun(*place, session.group()))).await;
        let queues = queues.into_iter().flatten().flatten();
        // That counts from here on.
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
        // Where that fails another broker leads, and lets their locks end.
        let _ = join_all(taken_back).await;
    }

    /// The queue of a group in a partition; `None` where it has not begun.
    ///
    /// # Errors
    /// When this broker does not lead the partition.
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

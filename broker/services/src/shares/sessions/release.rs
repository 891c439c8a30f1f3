//! Releases a member's acquired records when its session ends. A session may end during an
//! acquisition, and the next one may start immediately.

use super::{Connection, ShareSession, TopicIdPartition};
use crate::shares::acquired::{AcquiredPartitions, SessionHandle};
use crate::shares::dead_letters::Source;
use crate::shares::{ShareError, SharePartition, Shares};
use futures_util::future::join_all;
use std::sync::Arc;
use tidelog_replication::tasks;
use tokio::sync::MutexGuard;

impl ShareSession {
    /// Locks the member's acquired partitions for an acquisition. Returns `None` if the session has
    /// ended. Records acquired while the guard is held are released when the session ends, provided
    /// that their partition was [tracked](AcquiredPartitions::track) first.
    pub async fn lock_acquired(&self) -> Option<MutexGuard<'_, AcquiredPartitions>> {
        let acquired = self.member_lock.lock().await;
        let is_closed = self.is_closed() || acquired.session > self.number;
        (!is_closed).then_some(acquired)
    }

    /// A handle for early acquisitions while the member waits.
    pub fn handle(&self) -> SessionHandle {
        SessionHandle {
            member_lock: self.member_lock.clone(),
            session: self.number,
        }
    }
}

/// How a session ended.
#[derive(Clone, Copy)]
pub(in crate::shares) enum EndReason {
    /// The member closed it. Unless the member says otherwise, its application may have failed on
    /// the first unacknowledged record of each partition.
    Closed { is_first_attempted: bool },
    /// Its connection broke, or the member replaced it.
    Lost,
}

impl Shares {
    /// Releases the records that a new session's member still holds, including those acquired from
    /// a previous leader.
    pub async fn begin_session(self: &Arc<Self>, session: &ShareSession) {
        self.release_acquired(session, session.partitions(), EndReason::Lost)
            .await;
    }

    /// Ends a session at its member's request. With `is_rest_unseen`, the member's application has
    /// seen none of the records that are still acquired.
    pub async fn close_session(self: &Arc<Self>, session: &ShareSession, is_rest_unseen: bool) {
        let reason = EndReason::Closed {
            is_first_attempted: !is_rest_unseen,
        };
        self.end_session(session, reason).await;
    }

    async fn end_session(self: &Arc<Self>, session: &ShareSession, reason: EndReason) {
        session.end();
        self.release_acquired(session, Vec::new(), reason).await;
        self.sessions.remove(session);
    }

    /// Ends the sessions of a closed connection.
    pub fn end_connection(self: &Arc<Self>, connection: &Arc<Connection>) {
        for session in self.sessions.end_for_connection(connection) {
            let shares = self.clone();
            tasks::spawn(async move { shares.end_session(&session, EndReason::Lost).await });
        }
    }

    async fn release_acquired(
        self: &Arc<Self>,
        session: &ShareSession,
        extra_partitions: Vec<TopicIdPartition>,
        reason: EndReason,
    ) {
        let mut acquired = session.member_lock.lock().await;
        if acquired.session > session.number {
            return;
        }
        acquired.session = session.number;
        acquired.partitions.extend(extra_partitions);
        // Open the share partitions concurrently, because some must be taken over first.
        let queue_of = |key: &TopicIdPartition| self.queue_of(session.group(), *key);
        let partitions = acquired
            .partitions
            .iter()
            .filter(|key| queue_of(key).is_none());
        let queues = join_all(
            partitions.map(|partition| self.initialized_partition(*partition, session.group())),
        )
        .await;
        let queues = queues.into_iter().flatten().flatten();
        // The release takes effect here, before it is committed.
        let mut releases: Vec<_> = queues
            .map(|queue| match reason {
                EndReason::Closed { is_first_attempted } => {
                    queue.skip_undeliverable();
                    queue.close(session.member(), is_first_attempted)
                }
                EndReason::Lost => queue.release(session.member()),
            })
            .collect();
        let queued = acquired.partitions.iter().filter_map(queue_of);
        releases.extend(queued.map(|queue| self.release_queued(session, queue, reason)));
        acquired.partitions.clear();
        drop(acquired);
        // If this fails, another broker is the leader and lets the locks expire.
        let _ = join_all(releases).await;
    }

    /// The share partition of a group, or `None` if the group is not initialized there.
    ///
    /// # Errors
    /// Fails if this broker does not lead the partition.
    pub async fn initialized_partition(
        self: &Arc<Self>,
        (topic, partition): TopicIdPartition,
        group: &str,
    ) -> Result<Option<Arc<SharePartition>>, ShareError> {
        let group = group.to_owned();
        let source = Source {
            topic,
            partition,
            group,
        };
        self.open_existing(&source).await
    }
}

//! Keeps a record that crashes its consumer from using up the delivery attempts of other records.
//!
//! A record is a *suspect* if its previous delivery ended without an acknowledgement and only one
//! delivery is left. Like every repeatedly failed record, it is alone in its fetch response. But a
//! consumer may have several fetches in progress, so two more rules apply:
//!
//! - A member that holds a suspect acquires nothing else from this broker.
//! - Brokers do not know each other's suspects, so they stagger them: after the failure, and after
//!   the start of a share session, each broker waits for a different time. A restarted consumer then
//!   receives the suspects of different brokers one after another.

use super::SharePartition;
use super::sessions::ShareSession;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tokio::time::Instant;

/// Longer than the default `fetch.max.wait.ms`, so that a consumer that is busy with one broker's
/// suspect has no fetch waiting at the next broker.
const STAGGER_STEP_MS: i64 = 1_000;
/// Bounds the wait in large clusters.
const STAGGER_STEPS: usize = 10;

/// The suspects of one partition, as they concern one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suspects {
    None,
    /// A suspect waits for its final delivery.
    Waiting,
    /// The member has acquired a suspect.
    Acquired,
}

/// How long this broker delays suspects.
pub fn stagger_ms(cluster: &Cluster) -> i64 {
    let image = cluster.metadata.load();
    let rank = image.brokers.range(..cluster.id).count();
    (rank % STAGGER_STEPS) as i64 * STAGGER_STEP_MS
}

/// Until when the session's member must not acquire records of `queues`, at most until `deadline`.
/// `None` if it may acquire records now.
pub fn blocked_until<'a>(
    cluster: &Cluster,
    session: &ShareSession,
    queues: impl Iterator<Item = &'a Arc<SharePartition>>,
    deadline: Instant,
) -> Option<Instant> {
    match queues.map(|queue| queue.suspects(session.member())).max()? {
        Suspects::None => None,
        Suspects::Waiting => {
            let stagger = Duration::from_millis(stagger_ms(cluster).unsigned_abs());
            let end = session.opened() + stagger;
            (Instant::now() < end).then(|| end.min(deadline))
        }
        Suspects::Acquired => Some(deadline),
    }
}

//! Starts and ends the sessions of brokers. The end of a session deletes the queues of its
//! connections.
//!
//! A broker starts a session when an adapter first needs one, so a cluster without adapters has
//! none. The broker's next process ends it. So does the metadata leader, after
//! `messaging.broker.timeout.ms` or soon after the broker's port has begun to refuse connections.

use super::{Proposed, change};
use crate::cluster::Cluster;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::metadata::catalog::commands::{CatalogChange, StartBrokerSession};
use tidelog_messaging::Result;
use tidelog_messaging::catalog::BrokerSessionId;
use tokio::time::Instant;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for a broker whose port refuses connections. Its session ends at the second check
/// that finds it unreachable.
const REFUSING_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the broker session of this process. Starts one if there is none, or if the cluster has
/// ended it.
///
/// # Errors
/// Returns `Unavailable` without a quorum.
pub async fn current(cluster: &Cluster) -> Result<BrokerSessionId> {
    let mut own = cluster.broker_session.lock().await;
    loop {
        let registered = cluster.metadata.load().catalog.session_of(cluster.id);
        if let Some(broker_session) = registered.filter(|_| registered == *own) {
            return Ok(broker_session);
        }
        let start = CatalogChange::StartBrokerSession(StartBrokerSession {
            broker: cluster.id.0,
            replaces: registered.map(|broker_session| broker_session.0),
        });
        if change(cluster, start, None).await? == Proposed::Changed {
            *own = cluster.metadata.load().catalog.session_of(cluster.id);
        }
    }
}

/// Ends the session of this broker's earlier process and, at the metadata leader, those of
/// unreachable brokers.
pub async fn end_stale(cluster: Arc<Cluster>) {
    let mut unreachable = BTreeMap::new();
    loop {
        tokio::time::sleep_until(cluster.node.next_tick(CHECK_INTERVAL)).await;
        let timed_out = timed_out(&cluster, &mut unreachable);
        for broker_session in earlier_session(&cluster).into_iter().chain(timed_out) {
            // An error is only logged, because the next check retries.
            if let Err(error) = change(
                &cluster,
                CatalogChange::EndBrokerSession(broker_session.0),
                None,
            )
            .await
            {
                tracing::info!("cannot end the session of a broker; will retry: {error}");
            }
        }
    }
}

fn earlier_session(cluster: &Cluster) -> Option<BrokerSessionId> {
    // A session that is being started ends the earlier one itself.
    let own = cluster.broker_session.try_lock().ok()?;
    let registered = cluster.metadata.load().catalog.session_of(cluster.id);
    registered.filter(|_| registered != *own && cluster.node.facts().is_registered)
}

/// Returns the broker sessions that have timed out. `unreachable` has, for each session, the time
/// since which this broker has not heard from it as the metadata leader.
fn timed_out(
    cluster: &Cluster,
    unreachable: &mut BTreeMap<BrokerSessionId, Instant>,
) -> Vec<BrokerSessionId> {
    let before = std::mem::take(unreachable);
    let image = cluster.metadata.load();
    if image.catalog.broker_sessions().next().is_none()
        || cluster.node.metadata_leader() != Some(cluster.id)
    {
        return Vec::new();
    }
    let alive = cluster.node.alive_brokers();
    let limit = Duration::from_millis(cluster.config.fixed.messaging_broker_timeout_ms);
    let mut timed_out = Vec::new();
    for (broker, broker_session) in image
        .catalog
        .broker_sessions()
        .filter(|broker_session| !alive.contains(&broker_session.0))
    {
        let since = before
            .get(&broker_session)
            .copied()
            .unwrap_or_else(Instant::now);
        unreachable.insert(broker_session, since);
        let is_gone = since.elapsed() >= REFUSING_TIMEOUT && cluster.node.is_refusing(broker);
        if is_gone || since.elapsed() >= limit {
            tracing::warn!("broker {broker} is unreachable; deleting its exclusive queues");
            timed_out.push(broker_session);
        }
    }
    timed_out
}

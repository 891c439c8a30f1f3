//! Logs the progress of this broker's rebuild, and records in the metadata when it has ended, and
//! which replicas can be rebuilt although they were marked as lost.

use super::changes::propose;
use crate::cluster::Cluster;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::metadata::command::{Command, FinishRebuild, RestoreReplicas};
use tokio::time::Instant;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How often the leaders of lost replicas are looked for.
const LOST_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

pub async fn run(cluster: Arc<Cluster>) {
    let mut changed = cluster.metadata_changes.clone();
    let mut reported = Instant::now();
    loop {
        changed.borrow_and_update();
        let is_recorded = cluster
            .metadata
            .load()
            .replacements
            .is_rebuilding(cluster.id);
        let is_rebuilding = cluster.node.facts().is_rebuilding;
        if is_rebuilding && reported.elapsed() >= REPORT_INTERVAL {
            reported = Instant::now();
            if let Some(progress) = cluster.rebuild_progress() {
                tracing::info!("rebuilding this broker: {progress}");
            }
        }
        if is_recorded && !is_rebuilding && cluster.node.facts().is_registered {
            finish(&cluster).await;
        }
        let has_lost_replicas = cluster.metadata.load().replacements.lost_count(cluster.id) > 0;
        if has_lost_replicas && cluster.node.facts().is_registered {
            restore_replicas(&cluster).await;
        }
        let is_new = cluster.node.facts().is_new;
        let is_polling = is_new || is_recorded || cluster.node.facts().is_rebuilding;
        tokio::select! {
            () = tokio::time::sleep(CHECK_INTERVAL), if is_polling => {}
            result = changed.changed(), if !is_polling => if result.is_err() { return },
            () = tokio::time::sleep(LOST_CHECK_INTERVAL), if has_lost_replicas => {}
        }
    }
}

/// A replica that was being reassigned from or to a single voter is marked as lost in any case.
async fn restore_replicas(cluster: &Cluster) {
    let lost = Vec::from_iter(cluster.metadata.load().replacements.lost(cluster.id));
    let mut groups = Vec::new();
    for group in lost {
        if cluster.node.leader_of(group).is_some() && cluster.node.confirm_other_leader(group).await
        {
            groups.push(group.0);
        }
    }
    if groups.is_empty() {
        return;
    }
    let command = Command::RestoreReplicas(RestoreReplicas {
        broker: cluster.id.0,
        generation: cluster.node.incarnation().generation,
        groups,
    });
    if let Err(error) = propose(cluster, command).await {
        tracing::debug!("cannot restore replicas: {}", error.message);
    }
}

async fn finish(cluster: &Cluster) {
    let command = Command::FinishRebuild(FinishRebuild {
        broker: cluster.id.0,
        generation: cluster.node.incarnation().generation,
    });
    if let Err(error) = propose(cluster, command).await {
        tracing::debug!("cannot record the end of the rebuild: {}", error.message);
    }
}

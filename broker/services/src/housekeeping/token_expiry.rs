//! Removes expired delegation tokens. Only the metadata leader does this. An expired token cannot
//! authenticate even before it is removed.

use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes::propose;
use tidelog_broker_metadata::metadata::access::tokens::AlterTokens;
use tidelog_broker_metadata::metadata::command::Command;
use tidelog_values::clock::now_ms;
use tokio::sync::watch;

/// Runs until `stop` is set.
pub async fn run(cluster: Arc<Cluster>, mut stop: watch::Receiver<bool>) {
    let fixed = &cluster.config.fixed;
    let interval = Duration::from_millis(fixed.delegation_token_expiry_check_interval_ms);
    loop {
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            _ = stop.wait_for(|s| *s) => return,
        }
        let now = now_ms();
        let image = cluster.metadata.load_full();
        let mut tokens = image.access.tokens.values();
        let is_due = tokens.any(|token| token.expires_at <= now);
        if !is_due || cluster.node.metadata_leader() != Some(cluster.id) {
            continue;
        }
        let command = Command::AlterTokens(AlterTokens {
            remove_expired_by: Some(now),
            ..AlterTokens::default()
        });
        // The next check retries.
        if let Err(rejection) = propose(&cluster, command).await {
            tracing::info!(
                "cannot remove expired delegation tokens; will retry: {}",
                rejection.message
            );
        }
    }
}

//! Removes delegation tokens whose time is over. One broker does it for all: the metadata's leader.
//! Nobody logs in with them in the meantime.

use crate::cluster::Cluster;
use crate::controller::changes::propose;
use crate::metadata::access::tokens::AlterTokens;
use crate::metadata::command::Command;
use std::sync::Arc;
use std::time::Duration;
use tidelog_values::clock::now_ms;
use tokio::sync::watch;

/// Runs until `stop`.
pub async fn run(cluster: Arc<Cluster>, mut stop: watch::Receiver<bool>) {
    let fixed = &cluster.config.fixed;
    let pause = Duration::from_millis(fixed.delegation_token_expiry_check_interval_ms);
    loop {
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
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
        // The next look tries again.
        if let Err(refused) = propose(&cluster, command).await {
            tracing::info!(
                "expired delegation tokens stay for now: {}",
                refused.message
            );
        }
    }
}

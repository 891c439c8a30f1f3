//! The formation of a new cluster by its seed brokers.

use crate::config::NodeConfig;
use crate::group::RaftGroup;
use crate::group::guard::Phase;
use crate::registry::NodeShared;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const CHECK_INTERVAL: Duration = Duration::from_millis(30);

/// Lets the `metadata` replica of a new data directory take part as a founder, if no seed broker has
/// met a cluster. Returns false if the directory is still new.
pub fn try_found(shared: &NodeShared, metadata: &RaftGroup) -> bool {
    shared.transport.formation.try_found(|| {
        metadata.guard.enter(match metadata.bootstrap_broker() {
            Some(_) => Phase::Member,
            None => Phase::FIRST_JOIN,
        });
    })
}

/// The seed broker with the lowest id forms the cluster, once all seed brokers are up and agree.
pub async fn form_cluster(shared: Arc<NodeShared>, metadata: Arc<RaftGroup>, config: NodeConfig) {
    let (transport, Some(delay_ms)) = (&shared.transport, config.formation_delay_ms) else {
        return;
    };
    if metadata.bootstrap_broker() != Some(config.broker) {
        return;
    }
    if config.awaits_formation_request && transport.status.facts().may_form {
        tracing::info!(
            "the data directory is empty: waiting for a broker of an existing cluster, or for \
             `tidelog cluster form`"
        );
    }
    // If all seed brokers have lost their disks, the other brokers of their cluster must reach them
    // first.
    let delay = Duration::from_millis(if config.seeds.len() > 1 { delay_ms } else { 0 });
    while transport.status.facts().is_new && !transport.formation.has_met_cluster() {
        let mut seeds = config.seeds.iter();
        if Instant::now() >= transport.started() + delay
            && (!config.awaits_formation_request || transport.formation.is_requested())
            && seeds.all(|seed| transport.is_connected(seed.broker))
            && try_found(&shared, &metadata)
        {
            metadata.bootstrap();
            return tracing::info!("cluster formed");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

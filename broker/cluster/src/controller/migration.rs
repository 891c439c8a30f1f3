//! Migrates a cluster that is below the floor of `metadata.version`, on its controller (decision 0067).

use super::changes::{CATCH_UP_TIMEOUT, propose};
use crate::cluster::Cluster;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::metadata::command::Command;
use tidelog_broker_metadata::metadata::command::Migrate;
use tidelog_broker_metadata::metadata::recoveries::commands::BeginRecovery;
use tidelog_broker_metadata::metadata::version::NEWEST;
use tidelog_values::clock::now_ms;
use tokio::time::Instant;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

pub async fn run(cluster: Arc<Cluster>) {
    let mut changed = cluster.metadata_changes.clone();
    let mut next_report = None;
    loop {
        changed.borrow_and_update();
        if !cluster.is_migrating() {
            next_report = None;
            match changed.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        let due = next_report.get_or_insert_with(|| Instant::now() + FIRST_REPORT_DELAY);
        if Instant::now() >= *due {
            *due = Instant::now() + REPORT_INTERVAL;
            tracing::warn!("{}", cluster.migration_state());
        }
        if cluster.node.metadata_leader() == Some(cluster.id) {
            migrate(&cluster).await;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn migrate(cluster: &Cluster) {
    // The rest of the log may raise the level, and the previous release may then go on running.
    let caught_up = cluster.node.catch_up_with_metadata(CATCH_UP_TIMEOUT).await;
    if caught_up.is_err()
        || !cluster.is_migrating()
        || !cluster.node.has_tried_all_peers()
        || cluster.peer_of_previous_release().is_some()
    {
        return;
    }
    let image = cluster.metadata.load_full();
    let agreed = (1..).zip(cluster.node.metadata_recoveries());
    let pending = agreed.skip(image.recoveries.ordered_count() as usize);
    let command = Migrate {
        level: NEWEST,
        now_ms: now_ms(),
        recoveries: Vec::from_iter(pending.map(|(n, it)| BeginRecovery::ordered(n, &it))),
    };
    match propose(cluster, Command::Migrate(command)).await {
        Ok(_) => tracing::warn!(
            "migrated the cluster from metadata.version {} to {NEWEST}; older binaries can no longer \
             open its data",
            image.metadata_version()
        ),
        Err(error) => tracing::debug!("cannot migrate the cluster yet: {}", error.message),
    }
}

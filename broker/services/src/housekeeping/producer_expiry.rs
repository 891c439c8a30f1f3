//! Expires idempotent producers that have been inactive for `producer.id.expiration.ms`, or that
//! exceed the per-partition limit. The leader decides by its own clock and writes a command to the
//! partition's Raft log, so that all replicas expire the same producers at the same log position.

use super::steady_clock::SteadyClock;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::metadata::version::FIRST_WITH_CORRECTED_TIMERS;
use tidelog_replication::tasks;
use tidelog_replication::{GroupId, Partition, Role};
use tidelog_storage::log::ProducerExpiry;
use tidelog_values::clock::now_ms;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Maximum interval between checks. The producer limit can be exceeded between two checks.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// An active partition gets a small command at least this often, which advances its expiry clock.
const MAX_TICK_MS: i64 = 600_000;

pub async fn run(cluster: Arc<Cluster>) {
    let keep_max = cluster.config.fixed.max_producer_ids_per_partition;
    let mut ticked: HashMap<GroupId, i64> = HashMap::new();
    // Each task ends with its proposal, within `request.timeout.ms`.
    let mut in_flight = JoinSet::new();
    let mut clock = SteadyClock::new(Instant::now(), now_ms());
    loop {
        let (_, tick_ms) = times_ms(&cluster);
        let pause = MAX_CHECK_INTERVAL.min(Duration::from_millis(tick_ms.unsigned_abs()));
        tokio::time::sleep(pause).await;
        let (expiration_ms, tick_ms) = times_ms(&cluster);
        let image = cluster.metadata.load_full();
        let now_ms = now_ms();
        let is_trusted = clock.is_trusted(Instant::now(), now_ms, expiration_ms);
        let expiry = ProducerExpiry {
            now_ms,
            expiration_ms,
            keep_max,
            corrects_future: is_trusted && image.metadata_version() >= FIRST_WITH_CORRECTED_TIMERS,
        };
        ticked.retain(|_, at| (0..tick_ms).contains(&(expiry.now_ms - *at)));
        let groups = image.topics.values().flat_map(|t| &t.partitions);
        for group in groups.map(|p| p.group) {
            let Some(partition) = cluster.node.partition(group) else {
                continue;
            };
            if is_due(&partition, &expiry, ticked.contains_key(&group)) {
                ticked.insert(group, expiry.now_ms);
                // Without a majority, the next check retries.
                in_flight.spawn(tasks::erased(async move {
                    partition.propose_expiry(expiry).await
                }));
            }
        }
        while in_flight.try_join_next().is_some() {}
    }
}

/// The producer expiration time, and the interval between commands for an active partition.
fn times_ms(cluster: &Cluster) -> (i64, i64) {
    let expiration_ms = cluster.settings().broker.producer_id_expiration_ms;
    (expiration_ms, (expiration_ms / 4).clamp(1, MAX_TICK_MS))
}

fn is_due(partition: &Partition, expiry: &ProducerExpiry, ticked: bool) -> bool {
    let count = partition.log().producer_count() as u64;
    // Check the count first, so that thousands of unused partitions cost nothing more.
    count > 0
        && matches!(partition.role(), Role::Leader { ready: true, .. })
        && (count > expiry.keep_max || (!ticked && partition.log().needs_expiry(expiry)))
}

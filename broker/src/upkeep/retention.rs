//! Ends segments that are old enough, and lets those go that `retention.ms` and `retention.bytes`
//! no longer keep. The leader decides and says so in the partition's Raft log, so that the log
//! starts at the same offset on all replicas.

use crate::cluster::Cluster;
use std::sync::Arc;
use std::time::Duration;
use tidelog_replication::{Partition, Role};
use tidelog_values::clock::now_ms;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// How often the disk's free space and the age of segments are looked at.
const LOOK_MAX: Duration = Duration::from_secs(5);
/// The age is looked at so much more seldom as there are times more partitions than this: a broker at
/// rest has little else to do.
const PARTITIONS_A_LOOK: usize = 2_000;
/// Close to `disk.reserve.bytes` expired segments are looked for this often, whatever
/// `log.retention.check.interval.ms` says.
const NEARLY_FULL_PAUSE: Duration = Duration::from_secs(5);

/// Runs until `stop`.
pub async fn run(cluster: Arc<Cluster>, mut stop: watch::Receiver<bool>) {
    let interval = Duration::from_millis(cluster.config.fixed.log_retention_check_interval_ms);
    let mut checked = Instant::now();
    let mut warned = false;
    // Each ends with its proposal, within `request.timeout.ms`.
    let mut under_way = JoinSet::new();
    let mut looked_at = Instant::now();
    loop {
        tokio::select! {
            () = tokio::time::sleep(interval.min(LOOK_MAX)) => {}
            _ = stop.wait_for(|s| *s) => return,
        }
        let nearly_full = is_nearly_full(&cluster);
        if nearly_full && !std::mem::replace(&mut warned, nearly_full) {
            tracing::warn!("the data disk is nearly full: looking for expired segments early");
        }
        warned &= nearly_full;
        let pause = if nearly_full {
            interval.min(NEARLY_FULL_PAUSE)
        } else {
            interval
        };
        let check = checked.elapsed() >= pause;
        if check {
            checked = Instant::now();
        }
        let partitions = {
            let image = cluster.metadata.load();
            let counts = image.topics.values().map(|topic| topic.partitions.len());
            counts.sum::<usize>()
        };
        let times = 1 + (partitions / PARTITIONS_A_LOOK) as u32;
        if !check && looked_at.elapsed() < LOOK_MAX * times {
            continue;
        }
        looked_at = Instant::now();
        let looking = cluster.clone();
        let looked = move || look(&looking, check);
        let expired = cluster.node.host().disk_work(looked).await;
        for (partition, start) in expired.unwrap_or_default() {
            // Without a majority it is tried again at the next look.
            under_way.spawn(async move { partition.propose_log_start(start).await });
        }
        while under_way.try_join_next().is_some() {}
    }
}

/// Below twice `disk.reserve.bytes`.
fn is_nearly_full(cluster: &Cluster) -> bool {
    let reserve = cluster.config.fixed.disk_reserve_bytes;
    cluster.node.disk_free_bytes() < reserve.saturating_mul(2)
}

/// Ends old segments; with `check`, gives back where logs led from here should start.
fn look(cluster: &Cluster, check: bool) -> Vec<(Arc<Partition>, i64)> {
    let image = cluster.metadata.load_full();
    let settings = cluster.settings();
    let now = now_ms();
    let mut expired = Vec::new();
    for topic in image.topics.values() {
        let config = settings.topic(topic);
        for group in topic.partitions.iter().map(|p| p.group) {
            let Some(partition) = cluster.node.partition(group) else {
                continue;
            };
            partition.log().maybe_roll(now);
            if !check || !config.delete {
                continue;
            }
            if !matches!(partition.role(), Role::Leader { ready: true, .. }) {
                continue;
            }
            let start = partition.log().retention_candidate(
                now,
                config.retention_ms,
                config.retention_bytes,
            );
            expired.extend(start.map(|start| (partition, start)));
        }
    }
    expired
}

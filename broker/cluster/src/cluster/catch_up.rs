//! The replicas that have to catch up after a start before the broker is ready.
//!
//! A rolling restart stops the next broker once this one is ready, which is safe only when this one's
//! replicas can take its place in their majorities. The list only shrinks: a replica that falls behind
//! later does not take the broker out of service.

use crate::cluster::Cluster;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_replication::GroupId;
use tokio::time::Instant;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a partition without a known leader waits for the other brokers to report which
/// partitions they lead.
const LEADER_LISTS_TIMEOUT: Duration = Duration::from_secs(2);

struct Replica {
    topic: String,
    index: usize,
    group: GroupId,
}

/// The replicas that have not caught up since the start.
#[derive(Default)]
pub struct StartupCatchUp {
    /// With the time at which they were listed; `None` until the metadata are current.
    pending: Mutex<Option<(Instant, Vec<Replica>)>>,
}

impl StartupCatchUp {
    /// The partitions that are still catching up, by name; `None` until the broker has registered and
    /// opened its replicas.
    pub fn pending(&self, cluster: &Cluster) -> Option<Vec<String>> {
        if !cluster.node.facts().is_registered || cluster.opened_index.load(Ordering::Acquire) == 0
        {
            return None;
        }
        let mut pending = self.pending.lock();
        let image = cluster.metadata.load();
        let (since, replicas) =
            pending.get_or_insert_with(|| (Instant::now(), local_replicas(cluster, &image)));
        let awaits_lists = since.elapsed() < LEADER_LISTS_TIMEOUT;
        replicas.retain(|replica| is_pending(cluster, &image, replica, awaits_lists));
        if replicas.is_empty() {
            replicas.shrink_to_fit();
        }
        let name =
            |replica: &Replica| MetadataImage::partition_dir_name(&replica.topic, replica.index);
        Some(replicas.iter().map(name).collect())
    }
}

/// Keeps the list current until it is empty, so that it does not depend on when readiness is probed.
pub async fn run(cluster: Arc<Cluster>) {
    let is_done = || {
        cluster
            .catch_up
            .pending(&cluster)
            .is_some_and(|p| p.is_empty())
    };
    while !tidelog_broker_metadata::blocking::blocking(is_done) {
        tokio::time::sleep_until(cluster.node.next_tick(CHECK_INTERVAL)).await;
    }
}

fn local_replicas(cluster: &Cluster, image: &MetadataImage) -> Vec<Replica> {
    let mut replicas = Vec::new();
    for topic in image.topics.values() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            if partition.replicas.len() > 1 && partition.replicas.contains(&cluster.id) {
                replicas.push(Replica {
                    topic: topic.name.clone(),
                    index,
                    group: partition.group,
                });
            }
        }
    }
    replicas
}

fn is_pending(
    cluster: &Cluster,
    image: &MetadataImage,
    replica: &Replica,
    awaits_lists: bool,
) -> bool {
    let node = &cluster.node;
    let topic = image.topic(&replica.topic);
    let partition = topic.and_then(|topic| topic.partitions.get(replica.index));
    let Some(partition) = partition.filter(|p| p.group == replica.group) else {
        return false;
    };
    // No majority depends on a replica that a reassignment is adding or has removed.
    if !partition.replicas.contains(&cluster.id) || partition.adding().contains(&cluster.id) {
        return false;
    }
    if image.replacements.is_lost(cluster.id, replica.group) {
        return false;
    }
    if node.leader_of(replica.group).is_none() {
        // Without a leader there is nothing to catch up with.
        let mut brokers = partition.replicas.iter();
        return awaits_lists && brokers.any(|broker| !node.knows_groups_led_by(*broker));
    }
    let local = node.partition(replica.group);
    local.is_none_or(|local| !local.is_caught_up())
}

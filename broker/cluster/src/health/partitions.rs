//! Finds unhealthy partitions in a single pass, because each pass over tens of thousands is
//! expensive.

use super::{Detail, format_names};
use crate::cluster::Cluster;
use crate::rpc::TopicIndex;
use std::collections::BTreeMap;
use tidelog_broker_metadata::metadata::{MetadataImage, PartitionMeta};
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_replication::{BrokerId, DiskFaults};

/// The most under-replicated partitions that are listed by name.
const MAX_LISTED_UNDER_REPLICATED: usize = 20;

/// The health of all partitions known to this broker.
#[derive(Debug, Default)]
pub struct Partitions {
    /// Directory names of the partitions without a leader.
    leaderless: Vec<String>,
    /// Partitions led by this broker that reject writes because too few replicas are in sync.
    unwritable: Vec<String>,
    /// Partitions led by this broker that reject writes because of its disk, or those of its followers.
    without_disk: Vec<String>,
    /// The number of under-replicated partitions that this broker leads.
    pub under_replicated: u32,
    pub first_under_replicated: Vec<TopicIndex>,
    /// The number of partitions that this broker leads with no other replica in sync.
    pub single_in_sync: u32,
}

impl Partitions {
    pub fn of(cluster: &Cluster, image: &MetadataImage) -> Partitions {
        let (node, settings) = (&cluster.node, cluster.settings());
        let mut found = Partitions::default();
        let mut faults = node.unwritable_brokers();
        // A disk that fails here and there may still take the writes.
        faults.retain(|_, faults| faults.is_full || faults.hangs);
        // Coordinators write into the reserve of a full disk.
        let mut hangs = faults.clone();
        hangs.retain(|_, faults| faults.hangs);
        // Reports name only the first few partitions, and operators know their own topics best.
        let topics = image.topics.values();
        let (own, system): (Vec<_>, Vec<_>) = topics.partition(|t| !t.name.starts_with('_'));
        for topic in own.into_iter().chain(system) {
            let faults = if is_internal(&topic.name) {
                &hangs
            } else {
                &faults
            };
            for (index, partition) in topic.partitions.iter().enumerate() {
                let Some(info) = node.leader_of(partition.group) else {
                    let name = MetadataImage::partition_dir_name(&topic.name, index);
                    found.leaderless.push(name);
                    continue;
                };
                if info.leader != cluster.id {
                    continue;
                }
                let lacks_disk = lacks_disk(cluster, partition, faults);
                if lacks_disk {
                    let name = MetadataImage::partition_dir_name(&topic.name, index);
                    found.without_disk.push(name);
                }
                let replica_count = partition.min_replica_count();
                if replica_count == 1 {
                    found.single_in_sync += 1;
                    continue;
                }
                let Some(replica) = node.partition(partition.group) else {
                    continue;
                };
                let in_sync = replica.in_sync_replicas().len();
                found.single_in_sync += u32::from(in_sync <= 1);
                if in_sync >= replica_count {
                    continue;
                }
                found.under_replicated += 1;
                if found.first_under_replicated.len() < MAX_LISTED_UNDER_REPLICATED {
                    found.first_under_replicated.push(TopicIndex {
                        topic: topic.name.clone(),
                        partition: index as i32,
                    });
                }
                let minimum = settings.topic(topic).min_insync_replicas.min(replica_count);
                if !lacks_disk && in_sync < minimum.max(cluster.majority_of(partition)) {
                    let name = MetadataImage::partition_dir_name(&topic.name, index);
                    found.unwritable.push(name);
                }
            }
        }
        found
    }

    /// The number of partitions that this broker leads and that reject writes.
    pub fn rejecting_writes(&self) -> usize {
        self.unwritable.len() + self.without_disk.len()
    }

    /// Returns one line for each kind of problem.
    pub fn notes(&self, detail: Detail) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.leaderless.is_empty() {
            let leaderless = format_names(&self.leaderless, detail);
            notes.push(format!("partitions without a leader: {leaderless}"));
        }
        if !self.unwritable.is_empty() {
            let unwritable = format_names(&self.unwritable, detail);
            notes.push(format!(
                "partitions led by this broker that reject writes because too few replicas are \
                 in sync: {unwritable}"
            ));
        }
        if !self.without_disk.is_empty() {
            let unwritable = format_names(&self.without_disk, detail);
            notes.push(format!(
                "partitions led by this broker that reject writes because disks are full or hang: \
                 {unwritable}"
            ));
        }
        notes
    }
}

/// Whether the `faults` of disks keep a partition that this broker leads from being written.
fn lacks_disk(
    cluster: &Cluster,
    partition: &PartitionMeta,
    faults: &BTreeMap<BrokerId, DiskFaults>,
) -> bool {
    if faults.get(&cluster.id).is_some_and(|own| own.is_full) {
        return true;
    }
    if !partition.replicas.iter().any(|id| faults.contains_key(id)) {
        return false;
    }
    let replica = cluster.node.partition(partition.group);
    let in_sync = replica.map_or_else(Vec::new, |replica| replica.in_sync_replicas());
    let working = in_sync.iter().filter(|id| !faults.contains_key(id));
    working.count() < cluster.majority_of(partition)
}

//! What this broker knows about a forced recovery, besides the metadata.

use super::Cluster;
use parking_lot::Mutex;
use std::sync::atomic::AtomicU64;
use tidelog_broker_metadata::metadata::image::{MetadataImage, PartitionMeta};
use tidelog_replication::{BrokerId, Node};

#[derive(Default)]
pub struct RecoveryProgress {
    /// The number of the latest recovery whose frozen replicas this broker has closed.
    pub closed_for: AtomicU64,
    /// On the controller: what keeps the running recovery from advancing.
    pub waiting_for: Mutex<String>,
    /// Held while a request of the controller is handled, because a retry may overtake it.
    pub turn: tokio::sync::Mutex<()>,
}

/// Whether the data directories were restored from copies, and `image` has not frozen the partitions
/// yet.
fn awaits_restore(node: &Node, image: &MetadataImage) -> bool {
    node.last_restore() > image.recoveries.ordered_count()
}

/// Whether the address that `broker` has in `image` may be that of the cluster which this one was
/// copied from. A restored broker registers its own address, but an absent one cannot.
pub(crate) fn has_address_of_original(
    node: &Node,
    image: &MetadataImage,
    broker: BrokerId,
) -> bool {
    awaits_restore(node, image)
        || image.recoveries.running().is_some_and(|r| r.is_restored)
        || image.replacements.is_absent(broker) && node.last_restore() > 0
}

impl Cluster {
    /// Whether a forced recovery is running, or the survivors have agreed on one that `image` lacks.
    pub fn is_recovering(&self, image: &MetadataImage) -> bool {
        image.recoveries.running().is_some() || self.awaits_recovery(image)
    }

    /// Whether the survivors have agreed on a recovery that `image` lacks. No replica is opened until
    /// then: a restored one would reuse terms, and another could drop records that are to be set aside.
    pub(crate) fn awaits_recovery(&self, image: &MetadataImage) -> bool {
        self.node.metadata_recoveries().len() as u64 > image.recoveries.ordered_count()
    }

    /// The number of replicas that every acknowledged write is on. After a forced recovery, a
    /// partition may have fewer voters than replicas.
    pub fn majority_of(&self, partition: &PartitionMeta) -> usize {
        let of_replicas = partition.min_replica_count() / 2 + 1;
        let has_recovered = self.metadata.load().recoveries.latest().is_some();
        let of_voters = has_recovered.then(|| self.node.majority_size(partition.group));
        of_voters.flatten().unwrap_or(of_replicas).min(of_replicas)
    }
}

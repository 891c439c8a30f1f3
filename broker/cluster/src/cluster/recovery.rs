//! What this broker knows about a forced recovery, besides the metadata.

use super::Cluster;
use parking_lot::Mutex;
use std::sync::atomic::AtomicU64;
use tidelog_broker_metadata::metadata::image::{MetadataImage, PartitionMeta};

#[derive(Default)]
pub struct RecoveryProgress {
    /// The number of the latest recovery whose frozen replicas this broker has closed.
    pub closed_for: AtomicU64,
    /// On the controller: what keeps the running recovery from advancing.
    pub waiting_for: Mutex<String>,
    /// Held while a request of the controller is handled, because a retry may overtake it.
    pub turn: tokio::sync::Mutex<()>,
}

impl Cluster {
    /// Whether a forced recovery is running, or the survivors have agreed on one that `image` lacks.
    pub fn is_recovering(&self, image: &MetadataImage) -> bool {
        let agreed = self.node.metadata_recoveries().len() as u64;
        image.recoveries.running().is_some() || agreed > image.recoveries.ordered_count()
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

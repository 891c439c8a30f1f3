//! Whether the cluster has reached the floor of `metadata.version`, below which no broker serves.

use super::Cluster;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::version::{FLOOR, NEWEST};
use tidelog_replication::BrokerId;

impl Cluster {
    /// Whether the cluster is below the floor, as far as this broker knows.
    pub fn is_migrating(&self) -> bool {
        self.is_below_floor(&self.metadata.load())
    }

    pub(crate) fn is_below_floor(&self, image: &MetadataImage) -> bool {
        if !image.cluster_id.is_empty() {
            return image.metadata_version() < FLOOR;
        }
        // A broker that was killed before its first checkpoint has no metadata until it has a leader.
        self.data_dir.format_version() < FLOOR && !self.data_dir.cluster_id().is_empty()
    }

    /// Waits until this broker belongs to a cluster that is at the floor or above.
    pub async fn reach_floor(&self) {
        let mut changed = self.metadata_changes.clone();
        changed.borrow_and_update();
        while self.data_dir.format_version() < FLOOR || self.is_migrating() {
            if changed.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// A running broker that would stop at the command of the migration.
    pub(crate) fn peer_of_previous_release(&self) -> Option<BrokerId> {
        let is_older = |broker: &BrokerId| {
            let supported = self.node.supported_metadata_version(*broker);
            supported.is_some_and(|supported| supported < NEWEST)
        };
        self.node.alive_brokers().into_iter().find(is_older)
    }

    /// Says what the migration is waiting for.
    pub(crate) fn migration_state(&self) -> String {
        let awaited = match self.peer_of_previous_release() {
            Some(broker) => format!(
                "broker {broker} runs the previous release. Raise the level to {FLOOR} through it, or \
                 start this broker with its old binary. To migrate with an outage, stop all brokers and \
                 start them with this binary"
            ),
            None => "that happens as soon as a majority of the brokers runs this binary".to_owned(),
        };
        format!(
            "the cluster is below metadata.version {FLOOR}, so this broker serves nothing until the \
             cluster is migrated: {awaited}; see docs/guides/scaling-and-upgrades.md"
        )
    }
}

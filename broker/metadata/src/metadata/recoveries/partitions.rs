//! Finds the partitions of the running recovery in the metadata.

use crate::metadata::image::{MetadataImage, PartitionMeta, Topic};
use std::sync::Arc;
use tidelog_proto_recovery::PartitionRecovery;
use tidelog_replication::BrokerId;

/// A partition of a recovery, with its current metadata.
#[derive(Clone, Copy)]
pub struct Recovering<'a> {
    pub part: &'a PartitionRecovery,
    pub topic: &'a Arc<Topic>,
    pub meta: &'a PartitionMeta,
}

impl MetadataImage {
    /// The partitions of the running recovery, without those that were deleted meanwhile.
    pub fn recovering(&self) -> impl Iterator<Item = Recovering<'_>> {
        let parts = self
            .recoveries
            .running()
            .into_iter()
            .flat_map(|r| &r.partitions);
        parts.filter_map(|part| {
            let topic = self.topic(&part.topic)?;
            let meta = topic.partitions.get(part.partition as usize)?;
            (meta.group.0 == part.group).then_some(Recovering { part, topic, meta })
        })
    }

    /// Whether the running recovery keeps a replica of this broker closed, other than a lost one.
    pub fn has_frozen_replica(&self, broker: BrokerId) -> bool {
        self.recovering().any(|Recovering { meta, .. }| {
            self.recoveries.is_frozen(meta.group)
                && meta.replicas.contains(&broker)
                && !self.replacements.is_lost(broker, meta.group)
        })
    }

    /// Whether a partition of this name is sealed; see [`super::Recoveries::is_sealed`].
    pub fn is_sealed(&self, topic: &str, partition: i32) -> bool {
        let meta = || {
            self.topic(topic)?
                .partitions
                .get(usize::try_from(partition).ok()?)
        };
        self.recoveries.running().is_some()
            && meta().is_some_and(|meta| self.recoveries.is_sealed(meta.group))
    }
}

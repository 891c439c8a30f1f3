//! Finds the Raft groups that could not be rebuilt if a broker's data directory were given up.

use crate::metadata::image::{MetadataImage, PartitionMeta};
use std::collections::BTreeSet;
use tidelog_replication::BrokerId;

/// The most partitions that [`Endangered::groups`] names.
const NAMED_MAX: usize = 5;

/// The Raft groups in which a majority would be without intact state. Such a majority may have
/// committed entries that no other replica has.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Endangered {
    pub has_metadata_group: bool,
    /// Each as `TOPIC-PARTITION`.
    pub partitions: Vec<String>,
    /// The other brokers of those majorities.
    pub brokers: BTreeSet<BrokerId>,
}

impl Endangered {
    /// The groups that are endangered if `broker` loses its state, and only the brokers that are
    /// `is_intact` have theirs. `None` if there is none. A sole replica is lost in any case, and
    /// does not count. Nor does a broker whose state a forced recovery has given up.
    ///
    /// Such a broker stays in the replica lists. `has_left` says whether it is known to be no voter
    /// of a partition.
    pub fn find(
        image: &MetadataImage,
        metadata_voters: &[Vec<BrokerId>],
        broker: BrokerId,
        is_intact: impl Fn(BrokerId) -> bool,
        has_left: impl Fn(BrokerId, &PartitionMeta) -> bool,
    ) -> Option<Endangered> {
        if image.replacements.is_declared_lost(broker) {
            return None;
        }
        let mut brokers = BTreeSet::new();
        let mut is_endangered = |voters: &[BrokerId]| {
            let is_missing = |other: &&BrokerId| **other != broker && !is_intact(**other);
            let missing = voters.iter().filter(is_missing);
            let is_majority = (missing.clone().count() + 1) * 2 > voters.len();
            let is_endangered = is_majority && voters.len() > 1 && voters.contains(&broker);
            if is_endangered {
                brokers.extend(missing);
            }
            is_endangered
        };
        let has_metadata_group = metadata_voters.iter().any(|set| is_endangered(set));
        let mut partitions = Vec::new();
        for topic in image.topics.values() {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let is_set_endangered = |listed: &[BrokerId]| {
                    let voters = listed.iter().copied().filter(|b| !has_left(*b, partition));
                    let voters = Vec::from_iter(voters);
                    // The only voter of several replicas would not be marked as lost.
                    is_endangered(if voters.len() > 1 { &voters } else { listed })
                };
                if partition.voter_sets().into_iter().any(is_set_endangered) {
                    partitions.push(MetadataImage::partition_dir_name(&topic.name, index));
                }
            }
        }
        (!brokers.is_empty()).then_some(Endangered {
            has_metadata_group,
            partitions,
            brokers,
        })
    }

    /// Names the groups, for example `the metadata group and the partitions a-0, a-1`.
    pub fn groups(&self) -> String {
        let (named, others) = self
            .partitions
            .split_at(self.partitions.len().min(NAMED_MAX));
        let partitions = match (named, others.len()) {
            ([], _) => None,
            ([only], _) => Some(format!("the partition {only}")),
            (_, 0) => Some(format!("the partitions {}", named.join(", "))),
            (_, more) => Some(format!(
                "the partitions {} and {more} more",
                named.join(", ")
            )),
        };
        let metadata = self
            .has_metadata_group
            .then(|| "the metadata group".to_owned());
        let all: Vec<String> = metadata.into_iter().chain(partitions).collect();
        all.join(" and ")
    }
}

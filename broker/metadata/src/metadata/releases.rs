//! What the releases of a restored cluster have left in the metadata.
//!
//! The beginning of a hold is not recorded here, because it must apply before the metadata is current.
//! A cluster is held while its brokers know a later restore than [`Releases::number`].

use super::command::Reply;
use super::image::MetadataImage;
use crate::topic_name::is_internal;
use prost::Message;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_replication::GroupId;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Releases {
    number: u64,
    /// Added to the epoch of the recoveries, because the original cluster may have had later ones.
    fence_gap: u64,
    /// The partitions for which the store may have objects of the original's later history. It
    /// includes those that are not tiered, because the original may have tiered them later.
    unmatched: Arc<BTreeSet<GroupId>>,
}

/// [`Releases`] in a snapshot.
#[derive(Clone, PartialEq, Message)]
pub struct ReleasesRecord {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(uint64, tag = "2")]
    fence_gap: u64,
    #[prost(uint64, repeated, tag = "3")]
    unmatched: Vec<u64>,
}

/// Ends the hold of a restored cluster.
#[derive(Clone, PartialEq, Message)]
pub struct ReleaseCluster {
    /// The position of the restore among the forced recoveries of the metadata group, from 1.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The fence that the proposer has found in the store's `cluster.json`.
    #[prost(uint64, tag = "2")]
    pub stored_fence: u64,
    /// The cluster takes the store back from a copy, and no hold ends. `number` is then 0.
    #[prost(bool, tag = "3")]
    pub reclaims_store: bool,
}

/// The store has no more objects of the original's later history below this partition's prefix.
#[derive(Clone, PartialEq, Message)]
pub struct FinishMatch {
    #[prost(uint64, tag = "1")]
    pub group: u64,
}

impl Releases {
    /// The [`ReleaseCluster::number`] of the latest release, or 0.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether the partition's objects must be compared with its log before any of them is changed.
    pub fn is_unmatched(&self, group: GroupId) -> bool {
        self.unmatched.contains(&group)
    }

    pub(super) fn remove_unmatched(&mut self, group: GroupId) {
        if self.is_unmatched(group) {
            Arc::make_mut(&mut self.unmatched).remove(&group);
        }
    }

    pub fn record(&self) -> Option<ReleasesRecord> {
        (self.number > 0 || self.fence_gap > 0).then(|| ReleasesRecord {
            number: self.number,
            fence_gap: self.fence_gap,
            unmatched: self.unmatched.iter().map(|group| group.0).collect(),
        })
    }

    pub fn from_record(record: Option<&ReleasesRecord>) -> Releases {
        record.map_or_else(Releases::default, |record| Releases {
            number: record.number,
            fence_gap: record.fence_gap,
            unmatched: Arc::new(record.unmatched.iter().copied().map(GroupId).collect()),
        })
    }
}

impl MetadataImage {
    /// The value for the store's `cluster.json`. Brokers of this cluster id that have a lower one
    /// belong to another history, and stop changing the store.
    pub fn store_fence(&self) -> u64 {
        self.recoveries
            .epoch()
            .saturating_add(self.releases.fence_gap)
    }
}

pub(super) fn release(image: &mut MetadataImage, command: &ReleaseCluster) -> Reply {
    let is_repeated = match command.reclaims_store {
        true => command.stored_fence <= image.store_fence(),
        false => command.number <= image.releases.number,
    };
    if is_repeated {
        return Reply::default();
    }
    let above_stored = command.stored_fence.saturating_add(1);
    let gap = above_stored.saturating_sub(image.recoveries.epoch());
    let topics = image.topics.values();
    let topics = topics.filter(|topic| !topic.is_read_only() && !is_internal(&topic.name));
    let groups = topics.flat_map(|topic| &topic.partitions).map(|p| p.group);
    image.releases = Releases {
        number: command.number.max(image.releases.number),
        fence_gap: gap.max(image.releases.fence_gap),
        unmatched: Arc::new(groups.collect()),
    };
    Reply::default()
}

pub(super) fn finish_match(image: &mut MetadataImage, command: &FinishMatch) -> Reply {
    image.releases.remove_unmatched(GroupId(command.group));
    Reply::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::command::{
        Command, DeleteTopic, Envelope, RegisterBroker, Rejection, Replicas, Snapshot, TopicRecord,
    };
    use crate::metadata::state_machine::apply;
    use crate::metadata::{features, version};
    use proptest::prelude::*;

    fn run(image: &mut MetadataImage, command: Command) -> Rejection {
        apply(image, Envelope::of(command)).refusal()
    }

    /// One broker, and a topic of two partitions.
    fn cluster(version: u32) -> (MetadataImage, Vec<GroupId>) {
        let mut image = MetadataImage::default();
        let command = Some(Command::RegisterBroker(RegisterBroker {
            id: 1,
            cluster_id: "cluster".to_owned(),
            features: features::supported(),
            ..RegisterBroker::default()
        }));
        apply(&mut image, Envelope { version, command });
        let replicas = Replicas {
            brokers: vec![1],
            ..Replicas::default()
        };
        let topic = TopicRecord {
            name: "t".to_owned(),
            id: vec![7; 16],
            partitions: vec![replicas; 2],
            ..TopicRecord::default()
        };
        run(&mut image, Command::CreateTopic(topic));
        let groups = image.topics["t"]
            .partitions
            .iter()
            .map(|p| p.group)
            .collect();
        (image, groups)
    }

    fn release_of(number: u64, stored_fence: u64) -> Command {
        Command::ReleaseCluster(ReleaseCluster {
            number,
            stored_fence,
            reclaims_store: false,
        })
    }

    #[test]
    fn reclaiming_the_store_raises_the_fence_and_ends_no_hold() {
        let (mut image, groups) = cluster(version::FLOOR);
        let command = ReleaseCluster {
            number: 0,
            stored_fence: 7,
            reclaims_store: true,
        };
        run(&mut image, Command::ReleaseCluster(command));
        image.releases = Releases::from_record(image.releases.record().as_ref());
        assert_eq!((image.store_fence(), image.releases.number()), (8, 0));
        assert!(image.releases.is_unmatched(groups[0]));
    }

    #[test]
    fn a_release_needs_its_metadata_version() {
        let (mut image, _) = cluster(8);
        assert_eq!(
            run(&mut image, release_of(1, 0)),
            Rejection::UnsupportedVersion
        );
        assert!(Snapshot::of(&image).releases.is_none());
    }

    proptest! {
        #[test]
        fn only_a_later_release_raises_the_fence_and_matches_again(
            releases in prop::collection::vec((1..4_u64, 0..1_u64 << 40), 1..6),
        ) {
            let (mut image, groups) = cluster(version::NEWEST);
            for (number, stored_fence) in releases {
                let (is_later, fence) = (number > image.releases.number(), image.store_fence());
                run(&mut image, release_of(number, stored_fence));
                let expected = if is_later { fence.max(stored_fence + 1) } else { fence };
                prop_assert_eq!(image.store_fence(), expected);
                prop_assert_eq!(image.releases.is_unmatched(groups[0]), is_later);
                run(&mut image, Command::FinishMatch(FinishMatch { group: groups[0].0 }));
                prop_assert!(image.releases.is_unmatched(groups[1]));
                let stored = Snapshot::of(&image).encode_to_vec();
                let restored = Snapshot::decode(&stored[..]).expect("a snapshot").image();
                prop_assert_eq!(&restored.releases, &image.releases);
            }
            run(&mut image, Command::DeleteTopic(DeleteTopic { id: vec![7; 16] }));
            prop_assert!(image.releases.unmatched.is_empty());
        }
    }
}

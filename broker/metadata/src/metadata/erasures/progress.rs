//! What an order still waits for in the cluster that the image describes.

use super::Pending;
use crate::metadata::image::{MetadataImage, PartitionMeta, Topic};
use crate::topic_name::KEYED_STATE;
use tidelog_proto_link::erasure::{Part, Progress};

impl Pending {
    /// The partition of one of [`Pending::parts`], unless it has been deleted or replaced.
    pub fn partition<'a>(
        &self,
        image: &'a MetadataImage,
        part: &Part,
    ) -> Option<&'a PartitionMeta> {
        let topic = match part.key_prefix {
            Some(_) => image.topic(KEYED_STATE),
            None => image.topic_by_id(self.topic_id()),
        };
        let partition = topic?.partitions.get(usize::try_from(part.partition).ok()?);
        partition.filter(|it| it.group.0 == part.group)
    }

    /// What the current round waits for, and the standbys that have not confirmed.
    pub fn progress(&self, image: &MetadataImage) -> Progress {
        let confirmed = &self.confirmations;
        let standbys = image
            .erasing_standbys()
            .filter(|it| !confirmed.standbys.contains(it));
        let mut progress = Progress {
            id: self.order.id,
            standbys: standbys.cloned().collect(),
            ..Progress::default()
        };
        if self.is_settled() {
            return progress;
        }
        // The data of an absent broker is set aside when it returns.
        let brokers = image.present(&Vec::from_iter(image.brokers.keys().copied()));
        progress.brokers.extend(brokers.iter().map(|id| id.0));
        progress
            .brokers
            .retain(|id| !confirmed.brokers.contains(id));
        let parts = self.order.parts.iter();
        let parts = parts.filter(|part| self.partition(image, part).is_some());
        progress.partitions.extend(parts.map(|part| part.partition));
        (progress.partitions).retain(|index| confirmed.partitions.binary_search(index).is_err());
        progress.awaits_retained = !confirmed.has_retained && image.topic(KEYED_STATE).is_some();
        progress.awaits_purge = image.unpurged.contains(&self.topic_id());
        progress
    }

    /// Whether the next change of the erasures would begin the next round, or forget the order.
    pub fn can_advance(&self, image: &MetadataImage) -> bool {
        let progress = self.progress(image);
        progress.is_locally_done() && (!self.is_settled() || progress.standbys.is_empty())
    }
}

impl MetadataImage {
    /// The standbys that must confirm an erasure. After a reversal, a former standby is the source.
    pub fn erasing_standbys(&self) -> impl Iterator<Item = &String> {
        let source = self.standby_link().map(|link| &link.source_cluster_id);
        (self.erasures.standbys.iter()).filter(move |id| Some(*id) != source)
    }

    /// Changes whenever an offset of the topic may have come to name another record.
    pub fn history_of(&self, topic: &Topic) -> u64 {
        let groups = topic.partitions.iter().map(|it| it.group.0);
        let numbers = Vec::from_iter(
            groups
                .chain([self.recovery_of(topic)])
                .map(u64::to_le_bytes),
        );
        tidelog_proto_link::digest([numbers.as_flattened()])
    }
}

//! What the metadata knows of remote storage: which topics may have objects, and which deleted
//! topics still have some. The objects themselves are listed in each partition's Raft group.

use super::history::Rule;
use super::image::{MetadataImage, Topic};
use crate::config::remote::REMOTE_STORAGE_ENABLE;
use prost::Message;

/// Marks a topic for which tiering has been enabled at any time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RemoteUse {
    /// The number of partitions that were recovered from remote storage. Each serves no request
    /// until it has adopted its objects.
    #[prost(uint32, tag = "1")]
    pub recovered_partitions: u32,
    /// The objects belong to another cluster. This one never changes them, and accepts no records for
    /// the topic. Needs `metadata.version` 8.
    #[prost(bool, tag = "2")]
    pub is_read_only: bool,
}

/// The store has this cluster as its owner.
#[derive(Clone, PartialEq, Message)]
pub struct ClaimStore {}

/// The objects of a deleted topic are gone.
#[derive(Clone, PartialEq, Message)]
pub struct FinishPurge {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
}

impl Topic {
    /// See [`RemoteUse::is_read_only`].
    pub fn is_read_only(&self) -> bool {
        self.remote.is_some_and(|remote| remote.is_read_only)
    }

    /// Whether the topic may have objects that are this cluster's to delete.
    pub fn owns_objects(&self) -> bool {
        self.remote.is_some_and(|remote| !remote.is_read_only)
    }

    /// Whether partition `index` begins with the objects of another cluster.
    pub fn is_recovered(&self, index: i32) -> bool {
        let count = self.remote.map_or(0, |remote| remote.recovered_partitions);
        u32::try_from(index).is_ok_and(|index| index < count)
    }
}

/// Marks `topic` if its settings enable tiering.
pub(super) fn mark_if_enabled(image: &MetadataImage, topic: &mut Topic) {
    let setting = topic.configs.get(REMOTE_STORAGE_ENABLE);
    if image.follows(Rule::Tiering) && setting.is_some_and(|v| v == "true") {
        topic.remote.get_or_insert_default();
    }
}

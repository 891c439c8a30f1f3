//! Sets of partitions, by topic id.

use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Partitions by topic. No topic has an empty set.
pub type Partitions = BTreeMap<Uuid, BTreeSet<i32>>;

/// A member's partitions, each with the epoch at which it was assigned to the member (KIP-1251).
pub type PartitionEpochs = BTreeMap<Uuid, BTreeMap<i32, i32>>;

/// Whether `epochs` contains the partition.
pub fn contains_partition(epochs: &PartitionEpochs, topic: Uuid, partition: i32) -> bool {
    epochs
        .get(&topic)
        .is_some_and(|p| p.contains_key(&partition))
}

//! Finds this broker's replica of a partition that somebody names.

use crate::cluster::Cluster;
use crate::metadata::{MetadataImage, Topic};
use std::sync::Arc;
use tidelog_replication::{Partition, Role};
use uuid::Uuid;

/// Why there is nothing to work with here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PartitionError {
    #[error("there is no such topic or partition")]
    Unknown,
    #[error("there is no topic with this id")]
    UnknownTopicId,
    /// Another broker leads it, has a replica, or may have more of it.
    #[error("this broker does not serve the partition")]
    NotHere,
    #[error("the partition has had another leader since")]
    OldEpoch,
    /// This broker has not heard of that leader yet.
    #[error("this broker knows no such leader yet")]
    NewEpoch,
}

/// A client's partition of a topic, found here.
pub struct Found {
    pub partition: Arc<Partition>,
    pub epoch: i32,
    pub leads: bool,
}

/// The topic a request names, by id where the version has ids.
pub fn find_topic(
    image: &MetadataImage,
    name: &str,
    id: Option<Uuid>,
) -> Result<Arc<Topic>, PartitionError> {
    let topic = match id {
        Some(id) => image.topic_by_id(id).ok_or(PartitionError::UnknownTopicId),
        None => image.topic(name).ok_or(PartitionError::Unknown),
    };
    topic.cloned()
}

/// This broker's replica of a partition, whatever it is.
pub fn find_replica(
    cluster: &Cluster,
    topic: &Topic,
    index: i32,
) -> Result<Arc<Partition>, PartitionError> {
    let partition = usize::try_from(index)
        .ok()
        .and_then(|i| topic.partitions.get(i))
        .ok_or(PartitionError::Unknown)?;
    cluster
        .node
        .partition(partition.group)
        .ok_or(PartitionError::NotHere)
}

/// This broker's replica of a partition, ready to serve; `expected_epoch` is the client's idea of
/// the leader epoch, −1 when it has none (KIP-320).
pub fn find_partition(
    cluster: &Cluster,
    topic: &Topic,
    index: i32,
    expected_epoch: i32,
) -> Result<Found, PartitionError> {
    let partition = find_replica(cluster, topic, index)?;
    let (leads, epoch) = match partition.role() {
        Role::Leader { epoch, ready } => {
            if !ready {
                return Err(PartitionError::NotHere);
            }
            (true, epoch)
        }
        Role::Follower { epoch, .. } => (false, epoch),
    };
    if expected_epoch >= 0 && expected_epoch < epoch {
        return Err(PartitionError::OldEpoch);
    }
    if expected_epoch > epoch {
        return Err(PartitionError::NewEpoch);
    }
    Ok(Found {
        partition,
        epoch,
        leads,
    })
}

/// As [`find_partition`], but only on the leader.
pub fn find_led(
    cluster: &Cluster,
    topic: &Topic,
    index: i32,
    expected_epoch: i32,
) -> Result<Found, PartitionError> {
    let found = find_partition(cluster, topic, index, expected_epoch)?;
    if found.leads {
        Ok(found)
    } else {
        Err(PartitionError::NotHere)
    }
}

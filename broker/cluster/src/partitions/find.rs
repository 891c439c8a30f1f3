//! Finds this broker's replica of a partition named in a request.

use crate::cluster::Cluster;
use kafka_protocol::error::ResponseError;
use std::sync::Arc;
use tidelog_broker_metadata::metadata::{MetadataImage, Topic};
use tidelog_replication::{Partition, Role};
use uuid::Uuid;

/// Why this broker cannot serve a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PartitionError {
    #[error("unknown topic or partition")]
    Unknown,
    #[error("unknown topic id")]
    UnknownTopicId,
    /// Another broker is the leader, has the replica, or may have more of the log.
    #[error("this broker does not serve the partition")]
    NotLeaderOrFollower,
    #[error("stale leader epoch")]
    FencedEpoch,
    /// This broker has not learned of that leader epoch yet.
    #[error("unknown leader epoch")]
    UnknownEpoch,
}

impl From<PartitionError> for ResponseError {
    fn from(error: PartitionError) -> ResponseError {
        match error {
            PartitionError::Unknown => ResponseError::UnknownTopicOrPartition,
            PartitionError::UnknownTopicId => ResponseError::UnknownTopicId,
            PartitionError::NotLeaderOrFollower => ResponseError::NotLeaderOrFollower,
            PartitionError::FencedEpoch => ResponseError::FencedLeaderEpoch,
            PartitionError::UnknownEpoch => ResponseError::UnknownLeaderEpoch,
        }
    }
}

/// A local replica, with its leader epoch and role.
pub struct LocalReplica {
    pub partition: Arc<Partition>,
    pub epoch: i32,
    pub is_leader: bool,
}

/// Finds the topic that a request names, by id if the request version has topic ids.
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

/// This broker's replica of a partition, in any role.
pub fn find_replica(
    cluster: &Cluster,
    topic: &Topic,
    index: i32,
) -> Result<Arc<Partition>, PartitionError> {
    let partition = usize::try_from(index)
        .ok()
        .and_then(|i| topic.partitions.get(i))
        .ok_or(PartitionError::Unknown)?;
    // A recovered partition must not be read or written before it knows its offsets.
    let has_offsets = |replica: &Arc<Partition>| {
        !topic.is_recovered(index) || replica.log().has_completed_adoption()
    };
    let is_sealed = cluster
        .metadata
        .load()
        .recoveries
        .is_sealed(partition.group);
    cluster
        .node
        .partition(partition.group)
        .filter(|replica| !is_sealed && has_offsets(replica) && replica.may_serve())
        .ok_or(PartitionError::NotLeaderOrFollower)
}

/// This broker's replica of a partition, ready to serve. `expected_epoch` is the client's current
/// leader epoch, or −1 if it has none (KIP-320).
pub fn find_partition(
    cluster: &Cluster,
    topic: &Topic,
    index: i32,
    expected_epoch: i32,
) -> Result<LocalReplica, PartitionError> {
    let partition = find_replica(cluster, topic, index)?;
    let (is_leader, epoch) = match partition.role() {
        Role::Leader { epoch, ready } => {
            if !ready {
                return Err(PartitionError::NotLeaderOrFollower);
            }
            (true, epoch)
        }
        Role::Follower { epoch, .. } => (false, epoch),
    };
    if expected_epoch >= 0 && expected_epoch < epoch {
        return Err(PartitionError::FencedEpoch);
    }
    if expected_epoch > epoch {
        return Err(PartitionError::UnknownEpoch);
    }
    Ok(LocalReplica {
        partition,
        epoch,
        is_leader,
    })
}

/// As [`find_partition`], but only on the leader.
pub fn find_leader(
    cluster: &Cluster,
    topic: &Topic,
    index: i32,
    expected_epoch: i32,
) -> Result<LocalReplica, PartitionError> {
    let found = find_partition(cluster, topic, index, expected_epoch)?;
    if found.is_leader {
        Ok(found)
    } else {
        Err(PartitionError::NotLeaderOrFollower)
    }
}

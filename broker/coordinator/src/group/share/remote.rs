//! Requests to a share group's coordinator, which may be on another broker.

use super::topics::{TopicsOperation, UsedTopic};
use crate::Coordinator;
use crate::group::{GroupResponse, GroupShard, Request};
use crate::topic::partition_for;
use crate::transaction::remote::Retry;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{self, PeerCall, UseTopic, UseTopicResponse};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::topic_name::CONSUMER_OFFSETS;
use tokio::time::Instant;
use uuid::Uuid;

/// Timeout for one call to another broker.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Total time to retry while the coordinator is moving.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a partition in which `group` has no state yet was created after the group subscribed to
/// its topic. If so, the group starts at offset 0, so that it also receives the records written
/// before its first fetch. Also records that the group uses the topic.
///
/// # Errors
/// `GROUP_ID_NOT_FOUND` if the id belongs to another type of group. Other errors are transient.
pub async fn starts_at_zero(
    groups: &Coordinator<GroupShard>,
    group: &str,
    topic: Uuid,
    partition: i32,
) -> Result<bool, ResponseError> {
    let mut retry = Retry::until(Instant::now() + TOTAL_TIMEOUT);
    loop {
        match use_topic(groups, group, topic).await {
            Ok(first_partitions) => return Ok(partition >= first_partitions),
            Err(error) if retry.after(error).await => {}
            Err(error) => return Err(error),
        }
    }
}

/// The topic's partition count when the group first used it, which may be now.
async fn use_topic(
    groups: &Coordinator<GroupShard>,
    group: &str,
    topic: Uuid,
) -> Result<i32, ResponseError> {
    let cluster = &groups.cluster;
    let leader = {
        let image = cluster.metadata.load();
        let offsets = image.topic(CONSUMER_OFFSETS);
        let offsets = offsets.ok_or(ResponseError::CoordinatorNotAvailable)?;
        let index = partition_for(group, offsets.partitions.len());
        let leader = cluster.node.leader_of(offsets.partitions[index].group);
        leader.ok_or(ResponseError::CoordinatorNotAvailable)?.leader
    };
    if leader == cluster.id {
        return use_topic_locally(groups, group, topic).await;
    }
    let call = PeerCall::UseTopic(UseTopic {
        group: group.to_owned(),
        topic: topic.as_bytes().to_vec(),
    });
    let reply = rpc::send(cluster, leader, call, CALL_TIMEOUT).await?;
    let result = reply.topic.ok_or(ResponseError::NetworkException)?;
    rpc::outcome(result.code)?;
    Ok(result.first_partitions)
}

/// Like [`use_topic`], when this broker is the coordinator.
async fn use_topic_locally(
    groups: &Coordinator<GroupShard>,
    group: &str,
    topic: Uuid,
) -> Result<i32, ResponseError> {
    let operation = TopicsOperation::Read(vec![topic]);
    let topics = call_local(groups, group, operation).await;
    let topics = topics.map_err(|rejection| rejection.error)?;
    // The caller retries if the coordinator does not know the topic yet.
    let used = topics.get(&topic);
    Ok(used
        .ok_or(ResponseError::CoordinatorNotAvailable)?
        .first_partitions)
}

/// Performs a topic operation on a share group that this broker coordinates.
///
/// # Errors
/// Fails if the group rejects the operation, or if this broker is not its coordinator.
pub async fn call_local(
    groups: &Coordinator<GroupShard>,
    group: &str,
    operation: TopicsOperation,
) -> Result<BTreeMap<Uuid, UsedTopic>, ApiError> {
    let request = Request::ShareTopics {
        group: group.to_owned(),
        operation,
    };
    let error = match groups.call(group, request).await {
        Ok(GroupResponse::ShareTopics(topics)) => return topics,
        Ok(_) => ResponseError::UnknownServerError,
        Err(unavailable) => unavailable.error(),
    };
    Err(ApiError::new(error, error.to_string()))
}

/// Handles a call from another broker.
pub async fn handle(groups: &Coordinator<GroupShard>, used: UseTopic) -> UseTopicResponse {
    let result = match Uuid::from_slice(&used.topic) {
        Ok(topic) => use_topic_locally(groups, &used.group, topic).await,
        Err(_) => Err(ResponseError::InvalidRequest),
    };
    match result {
        Ok(first_partitions) => UseTopicResponse {
            code: 0,
            first_partitions,
        },
        Err(error) => UseTopicResponse {
            code: i32::from(error.code()),
            first_partitions: 0,
        },
    }
}

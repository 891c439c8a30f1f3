//! Deletes a share group's state in its topics.
//!
//! The coordinator first marks the topics as being deleted, then the partition leaders delete their
//! state, and finally the coordinator removes the topics from its list. A repeated call therefore
//! completes an interrupted one.

use super::Shares;
use super::leaders;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::{QueueOperation, SharePartitionRequest};
use tidelog_broker_coordinator::group::share::remote::call_local;
use tidelog_broker_coordinator::group::share::topics::TopicsOperation;
use tidelog_broker_metadata::api_error::ApiError;
use uuid::Uuid;

/// Deletes the state of `group` in `topics`, or in all topics that it uses, and returns the outcome
/// for each. Topics that the group does not use are omitted.
///
/// # Errors
/// `GROUP_ID_NOT_FOUND`, `NON_EMPTY_GROUP`, or an error if this broker is not the coordinator.
pub async fn delete_share_offsets(
    shares: &Arc<Shares>,
    group: &str,
    topics: Option<Vec<Uuid>>,
) -> Result<BTreeMap<Uuid, Result<(), ApiError>>, ApiError> {
    let topics = call_local(&shares.groups, group, TopicsOperation::Delete(topics)).await?;
    let image = shares.cluster.metadata.load_full();
    let mut topic_ids = Vec::new();
    let mut partitions = Vec::new();
    for id in topics.keys() {
        // The state of a deleted topic was deleted with it.
        let Some(topic) = image.topic_by_id(*id) else {
            continue;
        };
        for partition in 0..topic.partitions.len() as i32 {
            topic_ids.push(*id);
            partitions.push(SharePartitionRequest {
                topic: topic.name.clone(),
                partition,
                operation: Some(QueueOperation::Delete(())),
            });
        }
    }
    let response = leaders::call_leaders(shares, group, partitions).await;
    let mut outcomes: BTreeMap<_, _> = topics.into_keys().map(|id| (id, Ok(()))).collect();
    for (id, response) in topic_ids.into_iter().zip(response) {
        if let Err(rejection) = response
            && rejection.error != ResponseError::UnknownTopicOrPartition
        {
            outcomes.insert(id, Err(rejection));
        }
    }
    let done = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
    let done: Vec<Uuid> = done.map(|(id, _)| *id).collect();
    if !done.is_empty() {
        call_local(&shares.groups, group, TopicsOperation::Deleted(done)).await?;
    }
    Ok(outcomes)
}

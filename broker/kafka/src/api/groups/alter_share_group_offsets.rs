//! AlterShareGroupOffsets (version 0): resets the start offsets of an empty share group (KIP-932).
//! A Tidelog extension field redelivers records, also to a group with members.

use super::share_version;
use crate::api::context::RequestContext;
use crate::api::entries::CONCURRENT_MAX;
use crate::wire::layout::{Layout, Shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_cluster::rpc::{Offsets, QueueOperation, SharePartitionRequest};
use tidelog_broker_coordinator::group::share::remote::call_local;
use tidelog_broker_coordinator::group::share::topics::TopicsOperation;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_services::shares::leaders;
use tidelog_broker_services::shares::leaders::LeaderResult;
use tidelog_proto_kafka::alter_share_group_offsets::{
    RequestPartition, RequestTopic, ResponsePartition, ResponseTopic,
};
use tidelog_proto_kafka::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use uuid::Uuid;

impl Layout for AlterShareGroupOffsetsRequest {
    const LAYOUT: Shape = Self::TABLE.shape;
}

pub async fn handle(
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
    _version: i16,
) -> AlterShareGroupOffsetsResponse {
    match alter(context, request).await {
        Ok(responses) => AlterShareGroupOffsetsResponse {
            responses,
            ..AlterShareGroupOffsetsResponse::default()
        },
        Err(rejection) => AlterShareGroupOffsetsResponse {
            error_code: rejection.error.code(),
            error_message: Some(text(rejection.message)),
            ..AlterShareGroupOffsetsResponse::default()
        },
    }
}

async fn alter(
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> Result<Vec<ResponseTopic>, ApiError> {
    share_version::require_enabled(context)?;
    let group = request.group_id.as_str();
    context.authorize(Operation::Read, ResourceType::Group, group)?;
    if group.is_empty() {
        let error = ResponseError::InvalidGroupId;
        return Err(ApiError::new(error, "The group id is empty."));
    }
    let image = context.broker.cluster.metadata.load_full();
    // A subscriber's Read must not let it skip the messages of all other subscriptions.
    if image
        .catalog
        .queue_of_group(group)
        .is_some_and(|queue| queue.is_service_bus_topic())
    {
        context.authorize(Operation::Write, ResourceType::Topic, group)?;
    }
    let mut ids: BTreeMap<&str, Result<Uuid, ApiError>> = BTreeMap::new();
    for topic in &request.topics {
        let name = topic.topic_name.as_str();
        let allowed = context.authorize(Operation::Read, ResourceType::Topic, name);
        let id = allowed.and_then(|()| {
            let error = ResponseError::UnknownTopicOrPartition;
            let topic = image.topic(name);
            topic
                .map(|topic| topic.id)
                .ok_or_else(|| ApiError::new(error, error.to_string()))
        });
        ids.insert(name, id);
    }
    let known = |topic: &&RequestTopic| {
        ids.get(topic.topic_name.as_str())
            .is_some_and(Result::is_ok)
    };
    let requests: Vec<SharePartitionRequest> = request
        .topics
        .iter()
        .filter(known)
        .flat_map(partition_requests)
        .collect();
    check_group(context, group, &request.topics, &ids).await?;
    let mut results = Vec::with_capacity(requests.len());
    for chunk in requests.chunks(CONCURRENT_MAX) {
        results.extend(leaders::call_leaders(&context.broker.shares, group, chunk.to_vec()).await);
    }
    let mut results = results.into_iter();
    let responses = request.topics.iter().map(|topic| {
        let id = &ids[topic.topic_name.as_str()];
        let partitions = topic.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            match id {
                Ok(_) => response(index, results.next()),
                Err(rejection) => response(index, Some(Err(rejection.clone()))),
            }
        });
        ResponseTopic {
            topic_name: topic.topic_name.clone(),
            partitions: partitions.collect(),
            // As in Kafka, returned even if the client may not read the topic.
            topic_id: image
                .topic(&topic.topic_name)
                .map_or(Uuid::nil(), |topic| topic.id),
        }
    });
    Ok(responses.collect())
}

fn is_reset(partition: &RequestPartition) -> bool {
    partition.redeliver.is_empty()
}

fn partition_requests(topic: &RequestTopic) -> impl Iterator<Item = SharePartitionRequest> {
    topic
        .partitions
        .iter()
        .map(|partition| SharePartitionRequest {
            topic: topic.topic_name.to_string(),
            partition: partition.partition_index,
            operation: Some(match partition.start_offset {
                _ if !is_reset(partition) => QueueOperation::Redeliver(Offsets {
                    offsets: partition.redeliver.clone(),
                }),
                // Kafka's value for an uninitialized start offset.
                ..0 => QueueOperation::Delete(()),
                start => QueueOperation::ResetTo(start),
            }),
        })
}

/// Only an empty group can be reset. Redelivery is allowed for any group, in the topics that it has
/// used.
async fn check_group(
    context: &RequestContext,
    group: &str,
    topics: &[RequestTopic],
    ids: &BTreeMap<&str, Result<Uuid, ApiError>>,
) -> Result<(), ApiError> {
    let topic_ids = |predicate: fn(&RequestPartition) -> bool| {
        let topics = topics.iter();
        let topics = topics.filter(|topic| topic.partitions.iter().any(predicate));
        let ids = topics.filter_map(|topic| ids.get(topic.topic_name.as_str())?.as_ref().ok());
        ids.copied().collect::<BTreeSet<Uuid>>()
    };
    let (to_reset, to_redeliver) = (
        topic_ids(is_reset),
        topic_ids(|partition| !is_reset(partition)),
    );
    let groups = &context.broker.groups;
    if !to_reset.is_empty() {
        let requests = TopicsOperation::Reset(to_reset.into_iter().collect());
        call_local(groups, group, requests).await?;
    }
    if !to_redeliver.is_empty() {
        let used = call_local(groups, group, TopicsOperation::List).await?;
        if !to_redeliver.iter().all(|id| used.contains_key(id)) {
            return Err(ApiError::new(
                ResponseError::GroupIdNotFound,
                format!("There is no share group {group} that has read all of these topics."),
            ));
        }
    }
    Ok(())
}

fn response(
    partition_index: i32,
    results: Option<Result<LeaderResult, ApiError>>,
) -> ResponsePartition {
    match results {
        Some(Ok(results)) => ResponsePartition {
            partition_index,
            deleted: results.missing_offsets,
            ..ResponsePartition::default()
        },
        Some(Err(rejection)) => ResponsePartition {
            partition_index,
            error_code: rejection.error.code(),
            error_message: Some(text(rejection.message)),
            ..ResponsePartition::default()
        },
        None => ResponsePartition {
            partition_index,
            error_code: ResponseError::UnknownServerError.code(),
            ..ResponsePartition::default()
        },
    }
}

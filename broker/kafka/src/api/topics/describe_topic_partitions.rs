//! DescribeTopicPartitions (KIP-966): describes topics with pagination.

use super::view::{ClusterView, wait_after_pause};
use crate::api::context::RequestContext;
use crate::wire::layout::{INT32, Layout, STRING, Shape, optional, shape, structs};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName,
};
use tidelog_broker_metadata::acl::{Operation, ResourceType};

impl Layout for DescribeTopicPartitionsRequest {
    const LAYOUT: Shape = shape(0, &[structs(&[STRING]), INT32, optional(&[STRING, INT32])]);
}

pub async fn handle(
    context: &RequestContext,
    request: DescribeTopicPartitionsRequest,
    _version: i16,
) -> DescribeTopicPartitionsResponse {
    wait_after_pause(&context.broker.cluster).await;
    let mut denied = Vec::new();
    let mut response = page(context, request, &mut denied);
    // Denied topics are not paginated.
    response.topics.extend(denied.into_iter().map(|name| {
        DescribeTopicPartitionsResponseTopic::default()
            .with_name(Some(TopicName(text(name))))
            .with_error_code(ResponseError::TopicAuthorizationFailed.code())
    }));
    response
}

/// Returns the next page, and adds requested topics that the client may not describe to `denied`.
fn page(
    context: &RequestContext,
    request: DescribeTopicPartitionsRequest,
    denied: &mut Vec<String>,
) -> DescribeTopicPartitionsResponse {
    let cluster = &context.broker.cluster;
    let image = cluster.metadata.load_full();
    let view = ClusterView::of(context, &image);
    let limit = cluster.config.fixed.max_request_partition_size_limit;
    let mut left = request.response_partition_limit.clamp(1, limit) as usize;
    let mut names: Vec<String> = if request.topics.is_empty() {
        image.topics.keys().cloned().collect()
    } else {
        request.topics.iter().map(|t| t.name.to_string()).collect()
    };
    names.sort();
    names.dedup();
    let is_invalid_cursor = request.cursor.as_ref().is_some_and(|c| {
        let named = c.topic_name.as_str();
        let unknown = !request.topics.is_empty() && !names.iter().any(|name| name == named);
        c.partition_index < 0 || unknown
    });
    if is_invalid_cursor {
        let rejected = request.topics.into_iter().map(|requested| {
            DescribeTopicPartitionsResponseTopic::default()
                .with_name(Some(requested.name))
                .with_error_code(ResponseError::InvalidRequest.code())
        });
        return DescribeTopicPartitionsResponse::default().with_topics(rejected.collect());
    }
    let from = request
        .cursor
        .map(|c| (c.topic_name.to_string(), c.partition_index as usize));
    if let Some((topic, _)) = &from {
        names.retain(|name| name >= topic);
    }
    let describe = Operation::Describe;
    if request.topics.is_empty() {
        names.retain(|name| context.is_authorized_unaudited(describe, ResourceType::Topic, name));
    } else {
        let is_denied =
            |name: &mut String| !context.is_authorized(describe, ResourceType::Topic, name);
        denied.extend(names.extract_if(.., is_denied));
    }
    let alive = view.alive();
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names {
        let first = match &from {
            Some((topic, partition)) if name == *topic => *partition,
            _ => 0,
        };
        let shown = Some(TopicName(text(name.clone())));
        let mut described =
            DescribeTopicPartitionsResponseTopic::default().with_name(shown.clone());
        // This API always includes the authorized operations.
        described.topic_authorized_operations =
            context.authorized_operations(ResourceType::Topic, &name);
        let Some(topic) = image.topic(&name) else {
            response
                .topics
                .push(described.with_error_code(ResponseError::UnknownTopicOrPartition.code()));
            continue;
        };
        let end = topic.partitions.len().min(first + left);
        if left == 0 || (end < topic.partitions.len() && first >= end) {
            response.next_cursor = Some(
                Cursor::default()
                    .with_topic_name(TopicName(text(name)))
                    .with_partition_index(first as i32),
            );
            return response;
        }
        let partitions = (first..end)
            .map(|index| {
                let state = view.partition(&topic.partitions[index], &alive);
                DescribeTopicPartitionsResponsePartition::default()
                    .with_error_code(state.error_code)
                    .with_partition_index(index as i32)
                    .with_leader_id(state.leader)
                    .with_leader_epoch(state.epoch)
                    .with_replica_nodes(state.replicas)
                    .with_isr_nodes(state.in_sync)
                    .with_eligible_leader_replicas(Some(Vec::new()))
                    .with_last_known_elr(Some(Vec::new()))
                    .with_offline_replicas(state.offline)
            })
            .collect();
        left -= end.saturating_sub(first);
        response.topics.push(
            described
                .with_topic_id(topic.id)
                .with_is_internal(tidelog_broker_metadata::topic_name::is_internal(
                    &topic.name,
                ))
                .with_partitions(partitions),
        );
        if end < topic.partitions.len() {
            response.next_cursor = Some(
                Cursor::default()
                    .with_topic_name(TopicName(text(name)))
                    .with_partition_index(end as i32),
            );
            return response;
        }
    }
    response
}

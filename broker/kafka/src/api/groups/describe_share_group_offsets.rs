//! DescribeShareGroupOffsets (versions 0 and 1): the progress of share groups in their partitions
//! (KIP-932, KIP-1226). An extension field, which other clients skip, adds the state of each share
//! partition.

use super::share_version;
use crate::api::context::RequestContext;
use crate::api::entries::{describe_all, handle_all};
use crate::wire::layout::{Layout, Shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use std::collections::HashSet;
use tidelog_broker_cluster::rpc::{QueueOperation, SharePartitionRequest};
use tidelog_broker_coordinator::group::share::remote::call_local;
use tidelog_broker_coordinator::group::share::topics::TopicsOperation;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_services::shares::leaders;
use tidelog_proto_kafka::codec::encoded_size;
use tidelog_proto_kafka::describe_share_group_offsets::{
    RequestGroup, RequestTopic, ResponseGroup, ResponsePartition, ResponseTopic,
};
use tidelog_proto_kafka::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};

impl Layout for DescribeShareGroupOffsetsRequest {
    const LAYOUT: Shape = Self::TABLE.shape;
}

pub async fn try_handle(
    context: &RequestContext,
    request: DescribeShareGroupOffsetsRequest,
    version: i16,
) -> anyhow::Result<DescribeShareGroupOffsetsResponse> {
    let describe_one = |requested: RequestGroup| async move {
        let group_id = requested.group_id.clone();
        match describe(context, requested).await {
            Ok(topics) => ResponseGroup {
                group_id,
                topics,
                ..ResponseGroup::default()
            },
            Err(rejection) => ResponseGroup {
                group_id,
                error_code: rejection.error.code(),
                error_message: Some(text(rejection.message)),
                ..ResponseGroup::default()
            },
        }
    };
    let key = |requested: &RequestGroup| requested.group_id.clone();
    let table = &DescribeShareGroupOffsetsResponse::TABLE;
    let size = |group: &_| Ok(encoded_size(table, group, version)?);
    Ok(DescribeShareGroupOffsetsResponse {
        groups: describe_all(context, request.groups, key, describe_one, size).await?,
        ..DescribeShareGroupOffsetsResponse::default()
    })
}

async fn describe(
    context: &RequestContext,
    requested: RequestGroup,
) -> Result<Vec<ResponseTopic>, ApiError> {
    share_version::require_enabled(context)?;
    let group = requested.group_id.as_str();
    context.authorize(Operation::Describe, ResourceType::Group, group)?;
    let mut topics = match requested.topics {
        Some(topics) => topics,
        None => all_topics(context, group).await?,
    };
    // A share partition's description can be large, so each is described only once.
    let mut seen = HashSet::new();
    for topic in &mut topics {
        let name = &topic.topic_name;
        topic
            .partitions
            .retain(|index| seen.insert((name.clone(), *index)));
    }
    Ok(handle_all(topics, |topic| describe_topic(context, group, topic)).await)
}

/// All partitions of the topics that the group uses and the client may describe.
async fn all_topics(context: &RequestContext, group: &str) -> Result<Vec<RequestTopic>, ApiError> {
    let broker = &context.broker;
    let used = call_local(&broker.groups, group, TopicsOperation::List).await?;
    let image = broker.cluster.metadata.load_full();
    // The coordinator does not know a declared queue that no Kafka consumer has joined.
    let declared = image.catalog.queue_of_group(group);
    let declared = declared.and_then(|queue| image.topic(queue.topic()));
    let declared = declared.filter(|topic| !used.contains_key(&topic.id));
    let topics = used.keys().filter_map(|id| image.topic_by_id(*id));
    let topics = topics.chain(declared);
    let seen = topics.filter(|t| {
        context.is_authorized_unaudited(Operation::Describe, ResourceType::Topic, &t.name)
    });
    let topics = seen.map(|topic| RequestTopic {
        topic_name: text(topic.name.as_str()),
        partitions: (0..topic.partitions.len() as i32).collect(),
    });
    Ok(topics.collect())
}

async fn describe_topic(
    context: &RequestContext,
    group: &str,
    topic: RequestTopic,
) -> ResponseTopic {
    let name = topic.topic_name.to_string();
    let image = context.broker.cluster.metadata.load_full();
    let failed = |partition_index, rejection: &ApiError| ResponsePartition {
        partition_index,
        start_offset: -1,
        error_code: rejection.error.code(),
        error_message: Some(text(rejection.message.as_str())),
        ..ResponsePartition::default()
    };
    let partitions = match context.authorize(Operation::Describe, ResourceType::Topic, &name) {
        Err(rejection) => {
            let partitions = topic.partitions.iter();
            partitions.map(|index| failed(*index, &rejection)).collect()
        }
        Ok(()) => {
            let requested = topic
                .partitions
                .iter()
                .map(|partition| SharePartitionRequest {
                    topic: name.clone(),
                    partition: *partition,
                    operation: Some(QueueOperation::Describe(())),
                });
            let result =
                leaders::call_leaders(&context.broker.shares, group, requested.collect()).await;
            let each = topic.partitions.iter().zip(result);
            let each = each.map(
                |(index, result)| match result.map(|result| result.description) {
                    Ok(Some(partition)) => partition,
                    // As in Kafka, an unknown partition has start offset -1 and no error.
                    Err(rejection) if rejection.error != ResponseError::UnknownTopicOrPartition => {
                        failed(*index, &rejection)
                    }
                    Ok(None) | Err(_) => ResponsePartition {
                        partition_index: *index,
                        start_offset: -1,
                        ..ResponsePartition::default()
                    },
                },
            );
            each.collect()
        }
    };
    // A client that may not describe the topic does not learn its id.
    let can_describe =
        context.is_authorized_unaudited(Operation::Describe, ResourceType::Topic, &name);
    let known = image.topic(&name).filter(|_| can_describe);
    ResponseTopic {
        topic_name: topic.topic_name,
        topic_id: known.map(|topic| topic.id).unwrap_or_default(),
        partitions,
    }
}

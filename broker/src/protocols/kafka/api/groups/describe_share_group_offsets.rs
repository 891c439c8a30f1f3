//! DescribeShareGroupOffsets (versions 0 and 1): the progress of share groups in their partitions
//! (KIP-932, KIP-1226). An extension field, which other clients skip, adds the state of each share
//! partition.

use super::share_version;
use crate::acl::{Operation, ResourceType};
use crate::api_error::Refused;
use crate::coordinator::group::share::remote::ask_here;
use crate::coordinator::group::share::topics::TopicsAsked;
use crate::peer_calls::{AskQueue, QueueAsked};
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::api::entries::{describe_all, handle_all};
use crate::protocols::kafka::wire::layout::{Layout, Shape};
use crate::protocols::kafka::wire::text::text;
use crate::shares::leaders;
use kafka_protocol::error::ResponseError;
use std::collections::HashSet;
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
    let one = |asked: RequestGroup| async move {
        let group_id = asked.group_id.clone();
        match describe(context, asked).await {
            Ok(topics) => ResponseGroup {
                group_id,
                topics,
                ..ResponseGroup::default()
            },
            Err(refused) => ResponseGroup {
                group_id,
                error_code: refused.error.code(),
                error_message: Some(text(refused.message)),
                ..ResponseGroup::default()
            },
        }
    };
    let key = |asked: &RequestGroup| asked.group_id.clone();
    let table = &DescribeShareGroupOffsetsResponse::TABLE;
    let size = |group: &_| Ok(encoded_size(table, group, version)?);
    Ok(DescribeShareGroupOffsetsResponse {
        groups: describe_all(context, request.groups, key, one, size).await?,
        ..DescribeShareGroupOffsetsResponse::default()
    })
}

async fn describe(
    context: &RequestContext,
    asked: RequestGroup,
) -> Result<Vec<ResponseTopic>, Refused> {
    share_version::demand(context)?;
    let group = asked.group_id.as_str();
    context.demand(Operation::Describe, ResourceType::Group, group)?;
    let mut topics = match asked.topics {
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
async fn all_topics(context: &RequestContext, group: &str) -> Result<Vec<RequestTopic>, Refused> {
    let broker = &context.broker;
    let used = ask_here(&broker.groups, group, TopicsAsked::Used).await?;
    let image = broker.cluster.metadata.load_full();
    let topics = used.keys().filter_map(|id| image.topic_by_id(*id));
    let seen = topics.filter(|t| context.sees(Operation::Describe, ResourceType::Topic, &t.name));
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
    let failed = |partition_index, refused: &Refused| ResponsePartition {
        partition_index,
        start_offset: -1,
        error_code: refused.error.code(),
        error_message: Some(text(refused.message.as_str())),
        ..ResponsePartition::default()
    };
    let partitions = match context.demand(Operation::Describe, ResourceType::Topic, &name) {
        Err(refused) => {
            let partitions = topic.partitions.iter();
            partitions.map(|index| failed(*index, &refused)).collect()
        }
        Ok(()) => {
            let asked = topic.partitions.iter().map(|partition| AskQueue {
                topic: name.clone(),
                partition: *partition,
                asked: Some(QueueAsked::Describe(())),
            });
            let told = leaders::ask(&context.broker.shares, group, asked.collect()).await;
            let each = topic.partitions.iter().zip(told);
            let each = each.map(|(index, told)| match told.map(|told| told.description) {
                Ok(Some(partition)) => partition,
                // As in Kafka, an unknown partition has start offset -1 and no error.
                Err(refused) if refused.error != ResponseError::UnknownTopicOrPartition => {
                    failed(*index, &refused)
                }
                Ok(None) | Err(_) => ResponsePartition {
                    partition_index: *index,
                    start_offset: -1,
                    ..ResponsePartition::default()
                },
            });
            each.collect()
        }
    };
    // A client that may not describe the topic does not learn its id.
    let may_know = context.sees(Operation::Describe, ResourceType::Topic, &name);
    let known = image.topic(&name).filter(|_| may_know);
    ResponseTopic {
        topic_name: topic.topic_name,
        topic_id: known.map(|topic| topic.id).unwrap_or_default(),
        partitions,
    }
}

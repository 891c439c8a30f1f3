//! AlterShareGroupOffsets (version 0): resets the start offsets of an empty share group (KIP-932).
//! A Tidelog extension field redelivers records, also to a group with members.

use super::share_version;
use crate::acl::{Operation, ResourceType};
use crate::api_error::Refused;
use crate::coordinator::group::share::remote::ask_here;
use crate::coordinator::group::share::topics::TopicsAsked;
use crate::peer_calls::{AskQueue, Offsets, QueueAsked};
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::api::entries::CONCURRENT_MAX;
use crate::protocols::kafka::wire::layout::{Layout, Shape};
use crate::protocols::kafka::wire::text::text;
use crate::shares::leaders;
use crate::shares::leaders::Told;
use kafka_protocol::error::ResponseError;
use std::collections::{BTreeMap, BTreeSet};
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
        Err(refused) => AlterShareGroupOffsetsResponse {
            error_code: refused.error.code(),
            error_message: Some(text(refused.message)),
            ..AlterShareGroupOffsetsResponse::default()
        },
    }
}

async fn alter(
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> Result<Vec<ResponseTopic>, Refused> {
    share_version::demand(context)?;
    let group = request.group_id.as_str();
    context.demand(Operation::Read, ResourceType::Group, group)?;
    if group.is_empty() {
        let error = ResponseError::InvalidGroupId;
        return Err(Refused::new(error, "The group id is empty."));
    }
    let image = context.broker.cluster.metadata.load_full();
    let mut ids: BTreeMap<&str, Result<Uuid, Refused>> = BTreeMap::new();
    for topic in &request.topics {
        let name = topic.topic_name.as_str();
        let allowed = context.demand(Operation::Read, ResourceType::Topic, name);
        let id = allowed.and_then(|()| {
            let error = ResponseError::UnknownTopicOrPartition;
            let topic = image.topic(name);
            topic
                .map(|topic| topic.id)
                .ok_or_else(|| Refused::new(error, error.to_string()))
        });
        ids.insert(name, id);
    }
    let known = |topic: &&RequestTopic| {
        ids.get(topic.topic_name.as_str())
            .is_some_and(Result::is_ok)
    };
    let asked: Vec<AskQueue> = request.topics.iter().filter(known).flat_map(asks).collect();
    admit(context, group, &request.topics, &ids).await?;
    let mut told = Vec::with_capacity(asked.len());
    for some in asked.chunks(CONCURRENT_MAX) {
        told.extend(leaders::ask(&context.broker.shares, group, some.to_vec()).await);
    }
    let mut told = told.into_iter();
    let responses = request.topics.iter().map(|topic| {
        let id = &ids[topic.topic_name.as_str()];
        let partitions = topic.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            match id {
                Ok(_) => response(index, told.next()),
                Err(refused) => response(index, Some(Err(refused.clone()))),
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

fn is_move(partition: &RequestPartition) -> bool {
    partition.offer_again.is_empty()
}

fn asks(topic: &RequestTopic) -> impl Iterator<Item = AskQueue> {
    topic.partitions.iter().map(|partition| AskQueue {
        topic: topic.topic_name.to_string(),
        partition: partition.partition_index,
        asked: Some(match partition.start_offset {
            _ if !is_move(partition) => QueueAsked::OfferAgain(Offsets {
                offsets: partition.offer_again.clone(),
            }),
            // Kafka's value for an uninitialized start offset.
            ..0 => QueueAsked::Forget(()),
            start => QueueAsked::BeginAt(start),
        }),
    })
}

/// Only an empty group can be reset. Redelivery is allowed for any group, in the topics that it has
/// used.
async fn admit(
    context: &RequestContext,
    group: &str,
    topics: &[RequestTopic],
    ids: &BTreeMap<&str, Result<Uuid, Refused>>,
) -> Result<(), Refused> {
    let of = |is_wanted: fn(&RequestPartition) -> bool| {
        let topics = topics.iter();
        let topics = topics.filter(|topic| topic.partitions.iter().any(is_wanted));
        let ids = topics.filter_map(|topic| ids.get(topic.topic_name.as_str())?.as_ref().ok());
        ids.copied().collect::<BTreeSet<Uuid>>()
    };
    let (moved, offered) = (of(is_move), of(|partition| !is_move(partition)));
    let groups = &context.broker.groups;
    if !moved.is_empty() {
        let asked = TopicsAsked::Move(moved.into_iter().collect());
        ask_here(groups, group, asked).await?;
    }
    if !offered.is_empty() {
        let used = ask_here(groups, group, TopicsAsked::Used).await?;
        if !offered.iter().all(|id| used.contains_key(id)) {
            return Err(Refused::new(
                ResponseError::GroupIdNotFound,
                format!("There is no share group {group} that has read all of these topics."),
            ));
        }
    }
    Ok(())
}

fn response(partition_index: i32, told: Option<Result<Told, Refused>>) -> ResponsePartition {
    match told {
        Some(Ok(told)) => ResponsePartition {
            partition_index,
            gone: told.gone,
            ..ResponsePartition::default()
        },
        Some(Err(refused)) => ResponsePartition {
            partition_index,
            error_code: refused.error.code(),
            error_message: Some(text(refused.message)),
            ..ResponsePartition::default()
        },
        None => ResponsePartition {
            partition_index,
            error_code: ResponseError::UnknownServerError.code(),
            ..ResponsePartition::default()
        },
    }
}

//! OffsetDelete (version 0).

use crate::api::context::RequestContext;
use crate::wire::layout::{INT32, Layout, STRING, Shape, shape, structs};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse, TopicName};
use std::collections::HashMap;
use tidelog_broker_coordinator::group::{GroupResponse, Request};
use tidelog_broker_metadata::acl::{Operation, ResourceType};

impl Layout for OffsetDeleteRequest {
    const LAYOUT: Shape = shape(1, &[STRING, structs(&[STRING, structs(&[INT32])])]);
}

pub async fn handle(
    context: &RequestContext,
    request: OffsetDeleteRequest,
    _version: i16,
) -> OffsetDeleteResponse {
    let error_response =
        |error: ResponseError| OffsetDeleteResponse::default().with_error_code(error.code());
    if !context.is_authorized(Operation::Delete, ResourceType::Group, &request.group_id) {
        return error_response(ResponseError::GroupAuthorizationFailed);
    }
    if request.group_id.is_empty() {
        return error_response(ResponseError::InvalidGroupId);
    }
    let broker = &context.broker;
    let image = broker.cluster.metadata.load_full();
    let mut known = Vec::new();
    let mut unknown = Vec::new();
    for topic in &request.topics {
        let (count, error) =
            match context.is_authorized(Operation::Read, ResourceType::Topic, &topic.name) {
                true => {
                    let count = image.topic(&topic.name).map_or(0, |t| t.partitions.len());
                    (count, ResponseError::UnknownTopicOrPartition)
                }
                false => (0, ResponseError::TopicAuthorizationFailed),
            };
        let requested = topic.partitions.iter().map(|p| p.partition_index);
        let (existing, missing): (Vec<i32>, Vec<i32>) =
            requested.partition(|p| usize::try_from(*p).is_ok_and(|p| p < count));
        known.push((topic.name.to_string(), existing));
        let name = || topic.name.to_string();
        unknown.extend(missing.into_iter().map(|p| (name(), p, Err(error))));
    }
    let requested = Request::DeleteOffsets {
        group: request.group_id.to_string(),
        topics: known,
    };
    let mut results = match broker.groups.call(&request.group_id, requested).await {
        Ok(GroupResponse::Committed(Ok(results))) => results,
        Ok(GroupResponse::Committed(Err(error))) => return error_response(error),
        Ok(_) => return error_response(ResponseError::UnknownServerError),
        Err(unavailable) => return error_response(unavailable.error()),
    };
    let names = results.iter().map(|(name, _)| name.clone());
    let positions: HashMap<String, usize> = names.zip(0..).collect();
    for (topic, partition, error) in unknown {
        let position = positions
            .get(&topic)
            .and_then(|position| results.get_mut(*position));
        if let Some((_, partitions)) = position {
            partitions.push((partition, error));
        }
    }
    let topics = results.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(index, result)| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(result.err().map_or(0, |e| e.code()))
        });
        OffsetDeleteResponseTopic::default()
            .with_name(TopicName(text(name)))
            .with_partitions(partitions.collect())
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}

//! DeleteShareGroupOffsets (version 0): deletes an empty share group's state in the given topics
//! (KIP-932).

use super::share_version;
use crate::api::context::RequestContext;
use crate::wire::layout::{Layout, STRING, Shape, shape, structs};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use kafka_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_services::shares::delete_offsets::delete_share_offsets;
use uuid::Uuid;

impl Layout for DeleteShareGroupOffsetsRequest {
    const LAYOUT: Shape = shape(0, &[STRING, structs(&[STRING])]);
}

pub async fn handle(
    context: &RequestContext,
    request: DeleteShareGroupOffsetsRequest,
    _version: i16,
) -> DeleteShareGroupOffsetsResponse {
    match delete(context, request).await {
        Ok(topics) => DeleteShareGroupOffsetsResponse::default().with_responses(topics),
        Err(rejection) => DeleteShareGroupOffsetsResponse::default()
            .with_error_code(rejection.error.code())
            .with_error_message(Some(text(rejection.message))),
    }
}

async fn delete(
    context: &RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeleteShareGroupOffsetsResponseTopic>, ApiError> {
    share_version::require_enabled(context)?;
    let group = request.group_id.as_str();
    context.authorize(Operation::Delete, ResourceType::Group, group)?;
    if group.is_empty() {
        let error = ResponseError::InvalidGroupId;
        return Err(ApiError::new(error, "The group id is empty."));
    }
    let image = context.broker.cluster.metadata.load_full();
    let ids = request.topics.iter().map(|topic| {
        let name = topic.topic_name.as_str();
        context.authorize(Operation::Read, ResourceType::Topic, name)?;
        let error = ResponseError::UnknownTopicOrPartition;
        let topic = image.topic(name).map(|topic| topic.id);
        topic.ok_or_else(|| ApiError::new(error, error.to_string()))
    });
    let ids: Vec<Result<Uuid, ApiError>> = ids.collect();
    let known = ids.iter().filter_map(|id| id.as_ref().ok().copied());
    let outcomes =
        delete_share_offsets(&context.broker.shares, group, Some(known.collect())).await?;
    let topics = request.topics.into_iter().zip(ids).map(|(topic, id)| {
        let response =
            DeleteShareGroupOffsetsResponseTopic::default().with_topic_name(topic.topic_name);
        let topic_id = id.as_ref().copied().unwrap_or_default();
        let outcome = id.and_then(|id| match outcomes.get(&id) {
            Some(outcome) => outcome.clone(),
            None => Err(ApiError::new(
                ResponseError::UnknownTopicOrPartition,
                "There is no offset information to delete.",
            )),
        });
        match outcome {
            Ok(()) => response.with_topic_id(topic_id),
            Err(rejection) => response
                .with_error_code(rejection.error.code())
                .with_error_message(Some(text(rejection.message))),
        }
    });
    Ok(topics.collect())
}

//! DeleteGroups (versions 0 to 3): deletes empty groups, with their committed offsets or share
//! state.

use crate::api::context::RequestContext;
use crate::api::entries::handle_all;
use crate::wire::layout::{Layout, Shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use tidelog_broker_coordinator::group::{GroupResponse, Request};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_services::shares::delete_offsets::delete_share_offsets;
use tidelog_proto_kafka::delete_groups::DeletableGroupResult;
use tidelog_proto_kafka::{DeleteGroupsRequest, DeleteGroupsResponse};

impl Layout for DeleteGroupsRequest {
    const LAYOUT: Shape = Self::TABLE.shape;
}

pub async fn handle(
    context: &RequestContext,
    request: DeleteGroupsRequest,
    _version: i16,
) -> DeleteGroupsResponse {
    let delete_one = |id: StrBytes| async move { delete(context, &id).await };
    let results = handle_all(request.groups_names.clone(), delete_one).await;
    let results = request.groups_names.into_iter().zip(results);
    let results = results.map(|(group_id, result)| match result {
        Ok(()) => DeletableGroupResult {
            group_id,
            ..DeletableGroupResult::default()
        },
        Err(rejection) => DeletableGroupResult {
            group_id,
            error_code: rejection.error.code(),
            // As in Kafka, most errors have no message.
            error_message: Some(text(rejection.message)).filter(|message| !message.is_empty()),
        },
    });
    DeleteGroupsResponse {
        results: results.collect(),
        ..DeleteGroupsResponse::default()
    }
}

async fn delete(context: &RequestContext, id: &StrBytes) -> Result<(), ApiError> {
    context.authorize(Operation::Delete, ResourceType::Group, id)?;
    let broker = &context.broker;
    match delete_share_offsets(&broker.shares, id, None).await {
        Ok(topics) => topics.into_values().collect::<Result<(), ApiError>>()?,
        // The group does not exist, or is not a share group.
        Err(rejection) if rejection.error == ResponseError::GroupIdNotFound => {}
        Err(rejection) => return Err(ApiError::new(rejection.error, "")),
    }
    let shard_request = Request::DeleteGroups(vec![id.to_string()]);
    let deleted = match broker.groups.call(id, shard_request).await {
        Ok(GroupResponse::Left(results)) => results.first().copied().unwrap_or(Ok(())),
        Ok(_) => Err(ResponseError::UnknownServerError),
        Err(unavailable) => Err(unavailable.error()),
    };
    deleted.map_err(|error| ApiError::new(error, ""))
}

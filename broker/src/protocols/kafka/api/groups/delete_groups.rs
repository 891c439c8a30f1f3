//! DeleteGroups (versions 0 to 3): deletes empty groups, with their committed offsets or share
//! state.

use crate::acl::{Operation, ResourceType};
use crate::api_error::Refused;
use crate::coordinator::group::{Answer, Request};
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::api::entries::handle_all;
use crate::protocols::kafka::wire::layout::{Layout, Shape};
use crate::protocols::kafka::wire::text::text;
use crate::shares::forget::forget;
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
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
    let one = |id: StrBytes| async move { delete(context, &id).await };
    let results = handle_all(request.groups_names.clone(), one).await;
    let results = request.groups_names.into_iter().zip(results);
    let results = results.map(|(group_id, result)| match result {
        Ok(()) => DeletableGroupResult {
            group_id,
            ..DeletableGroupResult::default()
        },
        Err(refused) => DeletableGroupResult {
            group_id,
            error_code: refused.error.code(),
            // As in Kafka, most errors have no message.
            error_message: Some(text(refused.message)).filter(|message| !message.is_empty()),
        },
    });
    DeleteGroupsResponse {
        results: results.collect(),
        ..DeleteGroupsResponse::default()
    }
}

async fn delete(context: &RequestContext, id: &StrBytes) -> Result<(), Refused> {
    context.demand(Operation::Delete, ResourceType::Group, id)?;
    let broker = &context.broker;
    match forget(&broker.shares, id, None).await {
        Ok(topics) => topics.into_values().collect::<Result<(), Refused>>()?,
        // The group does not exist, or is not a share group.
        Err(refused) if refused.error == ResponseError::GroupIdNotFound => {}
        Err(refused) => return Err(Refused::new(refused.error, "")),
    }
    let asked = Request::DeleteGroups(vec![id.to_string()]);
    let deleted = match broker.groups.call(id, asked).await {
        Ok(Answer::Left(results)) => results.first().copied().unwrap_or(Ok(())),
        Ok(_) => Err(ResponseError::UnknownServerError),
        Err(unavailable) => Err(unavailable.error()),
    };
    deleted.map_err(|error| Refused::new(error, ""))
}

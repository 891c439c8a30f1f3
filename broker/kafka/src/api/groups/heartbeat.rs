//! Heartbeat (versions 0 to 4).

use crate::api::context::RequestContext;
use crate::wire::layout::{INT32, Layout, STRING, Shape, shape};
use crate::wire::text::owned;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use tidelog_broker_coordinator::Unavailable;
use tidelog_broker_coordinator::group::{GroupResponse, Request};
use tidelog_broker_metadata::acl::{Operation, ResourceType};

impl Layout for HeartbeatRequest {
    const LAYOUT: Shape = shape(4, &[STRING, INT32, STRING, STRING.since(3)]);
}

pub async fn handle(
    context: &RequestContext,
    request: HeartbeatRequest,
    _version: i16,
) -> HeartbeatResponse {
    if !context.is_authorized(Operation::Read, ResourceType::Group, &request.group_id) {
        let error = ResponseError::GroupAuthorizationFailed;
        return HeartbeatResponse::default().with_error_code(error.code());
    }
    if request.group_id.is_empty() {
        let error = ResponseError::InvalidGroupId;
        return HeartbeatResponse::default().with_error_code(error.code());
    }
    let shard_request = Request::Heartbeat {
        group: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id.as_ref()),
        generation: request.generation_id,
    };
    let broker = &context.broker;
    let result = match broker.groups.call(&request.group_id, shard_request).await {
        Ok(GroupResponse::Done(result)) => result,
        Ok(_) => Err(ResponseError::UnknownServerError),
        // As in Kafka, succeed while loading. Members get a full session timeout afterwards.
        Err(Unavailable::Loading) => Ok(()),
        Err(unavailable) => Err(unavailable.error()),
    };
    let code = result.err().map_or(0, |e| e.code());
    HeartbeatResponse::default().with_error_code(code)
}

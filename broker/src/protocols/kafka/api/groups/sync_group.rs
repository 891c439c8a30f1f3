//! SyncGroup (versions 0 to 5): the group leader submits the assignments, and each member fetches
//! its own.

use crate::acl::{Operation, ResourceType};
use crate::coordinator::group::{Answer, Request, SyncRequest};
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::wire::layout::{BYTES, INT32, Layout, STRING, Shape, shape, structs};
use crate::protocols::kafka::wire::text::owned;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};

/// First version in which the member sends the protocol type and name that it expects.
const FIRST_WITH_PROTOCOL: i16 = 5;

impl Layout for SyncGroupRequest {
    const LAYOUT: Shape = shape(
        4,
        &[
            STRING,
            INT32,
            STRING,
            STRING.since(3),
            STRING.since(5),
            STRING.since(5),
            structs(&[STRING, BYTES]),
        ],
    );
}

pub async fn handle(
    context: &RequestContext,
    request: SyncGroupRequest,
    version: i16,
) -> SyncGroupResponse {
    let refuse = |error: ResponseError| SyncGroupResponse::default().with_error_code(error.code());
    let unsaid = request.protocol_type.is_none() || request.protocol_name.is_none();
    if version >= FIRST_WITH_PROTOCOL && unsaid {
        return refuse(ResponseError::InconsistentGroupProtocol);
    }
    if !context.may(Operation::Read, ResourceType::Group, &request.group_id) {
        return refuse(ResponseError::GroupAuthorizationFailed);
    }
    if request.group_id.is_empty() {
        return refuse(ResponseError::InvalidGroupId);
    }
    let asked = SyncRequest {
        group: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id.as_ref()),
        generation: request.generation_id,
        protocol_type: owned(request.protocol_type.as_ref()),
        protocol: owned(request.protocol_name.as_ref()),
        assignments: request
            .assignments
            .iter()
            .map(|a| (a.member_id.to_string(), a.assignment.to_vec().into()))
            .collect(),
    };
    let broker = &context.broker;
    let answer = broker
        .groups
        .call(&request.group_id, Request::Sync(asked))
        .await;
    match answer {
        Ok(Answer::Sync(response)) => response,
        Ok(_) => refuse(ResponseError::UnknownServerError),
        Err(unavailable) => refuse(unavailable.error()),
    }
}

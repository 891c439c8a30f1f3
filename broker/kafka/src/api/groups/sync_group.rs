//! SyncGroup (versions 0 to 5): the group leader submits the assignments, and each member fetches
//! its own.

use crate::api::context::RequestContext;
use crate::wire::layout::{BYTES, INT32, Layout, STRING, Shape, shape, structs};
use crate::wire::text::owned;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use tidelog_broker_coordinator::group::{GroupResponse, Request, SyncRequest};
use tidelog_broker_metadata::acl::{Operation, ResourceType};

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
    let error_response =
        |error: ResponseError| SyncGroupResponse::default().with_error_code(error.code());
    let lacks_protocol = request.protocol_type.is_none() || request.protocol_name.is_none();
    if version >= FIRST_WITH_PROTOCOL && lacks_protocol {
        return error_response(ResponseError::InconsistentGroupProtocol);
    }
    if !context.is_authorized(Operation::Read, ResourceType::Group, &request.group_id) {
        return error_response(ResponseError::GroupAuthorizationFailed);
    }
    if request.group_id.is_empty() {
        return error_response(ResponseError::InvalidGroupId);
    }
    let sync_request = SyncRequest {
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
    let result = broker
        .groups
        .call(&request.group_id, Request::Sync(sync_request))
        .await;
    match result {
        Ok(GroupResponse::Sync(response)) => response,
        Ok(_) => error_response(ResponseError::UnknownServerError),
        Err(unavailable) => error_response(unavailable.error()),
    }
}

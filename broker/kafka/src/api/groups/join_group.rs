//! JoinGroup (versions 0 to 9): the response is delayed until the group's members have joined.

use crate::api::context::RequestContext;
use crate::wire::layout::{BYTES, INT32, Layout, STRING, Shape, shape, structs};
use crate::wire::text::{owned, text};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use tidelog_broker_coordinator::group::{GroupResponse, JoinRequest, Request};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use uuid::Uuid;

/// First version in which the protocol's name may be null.
const NULLABLE_PROTOCOL: i16 = 7;

impl Layout for JoinGroupRequest {
    const LAYOUT: Shape = shape(
        6,
        &[
            STRING,
            INT32,
            INT32.since(1),
            STRING,
            STRING.since(5),
            STRING,
            structs(&[STRING, BYTES]),
            STRING.since(8),
        ],
    );
}

pub async fn handle(
    context: &RequestContext,
    request: JoinGroupRequest,
    version: i16,
) -> JoinGroupResponse {
    let failed = |error: ResponseError| {
        JoinGroupResponse::default()
            .with_error_code(error.code())
            .with_generation_id(-1)
            .with_protocol_name(None)
    };
    let mut response =
        if context.is_authorized(Operation::Read, ResourceType::Group, &request.group_id) {
            let joined = join(context, &request, version).await;
            joined.unwrap_or_else(|error| failed(error).with_member_id(request.member_id.clone()))
        } else {
            failed(ResponseError::GroupAuthorizationFailed)
        };
    if version < NULLABLE_PROTOCOL && response.protocol_name.is_none() {
        response.protocol_name = Some(text(""));
    }
    response
}

async fn join(
    context: &RequestContext,
    request: &JoinGroupRequest,
    version: i16,
) -> Result<JoinGroupResponse, ResponseError> {
    let broker = &context.broker;
    if request.group_id.is_empty() {
        return Err(ResponseError::InvalidGroupId);
    }
    let fixed = &broker.cluster.config.fixed;
    let allowed = fixed.group_min_session_timeout_ms..=fixed.group_max_session_timeout_ms;
    if !allowed.contains(&request.session_timeout_ms) {
        return Err(ResponseError::InvalidSessionTimeout);
    }
    let client_id = context.client_id.as_deref().unwrap_or_default();
    // Member ids have Kafka's format.
    let prefix = request.group_instance_id.as_deref().unwrap_or(client_id);
    let join_request = JoinRequest {
        group: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        new_member_id: format!("{prefix}-{}", Uuid::new_v4()),
        instance_id: owned(request.group_instance_id.as_ref()),
        client_id: client_id.to_owned(),
        // Java's format for addresses.
        client_host: format!("/{}", context.session.peer.ip()),
        version,
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: if version >= 1 {
            request.rebalance_timeout_ms
        } else {
            request.session_timeout_ms
        },
        protocol_type: request.protocol_type.to_string(),
        // Copy the metadata, so that storing it does not keep the whole request in memory.
        protocols: request
            .protocols
            .iter()
            .map(|p| (p.name.to_string(), p.metadata.to_vec().into()))
            .collect(),
    };
    let response = broker
        .groups
        .call(&request.group_id, Request::Join(join_request))
        .await;
    match response {
        Ok(GroupResponse::Join(response)) => Ok(response),
        Ok(_) => Err(ResponseError::UnknownServerError),
        Err(unavailable) => Err(unavailable.error()),
    }
}

//! ConsumerGroupHeartbeat (versions 0 and 1): a member of a consumer group (KIP-848).

use crate::api::context::RequestContext;
use crate::wire::layout::{INT32, INT32S, Layout, STRING, STRINGS, Shape, UUID, shape, structs};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use std::collections::BTreeSet;
use tidelog_broker_coordinator::group::consumer::heartbeat::Heartbeat;
use tidelog_broker_coordinator::group::consumer::visibility::Visibility;
use tidelog_broker_coordinator::group::{GroupResponse, Request};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::features::GROUP_VERSION;
use uuid::Uuid;

impl Layout for ConsumerGroupHeartbeatRequest {
    const LAYOUT: Shape = shape(
        0,
        &[
            STRING,
            STRING,
            INT32,
            STRING,
            STRING,
            INT32,
            STRINGS,
            STRING.since(1),
            STRING,
            structs(&[UUID, INT32S]),
        ],
    );
}

pub async fn handle(
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
    version: i16,
) -> ConsumerGroupHeartbeatResponse {
    if context
        .broker
        .cluster
        .metadata
        .load()
        .feature_level(GROUP_VERSION)
        == 0
    {
        return ConsumerGroupHeartbeatResponse::default()
            .with_error_code(ResponseError::UnsupportedVersion.code())
            .with_error_message(Some(text("The feature group.version is at level 0.")));
    }
    if let Err(rejection) = authorize(context, &request) {
        return ConsumerGroupHeartbeatResponse::default()
            .with_error_code(rejection.error.code())
            .with_error_message(Some(text(rejection.message)));
    }
    let group = request.group_id.clone();
    if group.is_empty() {
        return ConsumerGroupHeartbeatResponse::default()
            .with_error_code(ResponseError::InvalidRequest.code())
            .with_error_message(Some(text("GroupId can't be empty.")));
    }
    let heartbeat = Heartbeat {
        request,
        version,
        new_member_id: Uuid::new_v4().to_string(),
        client_id: context.client_id.as_deref().unwrap_or_default().to_owned(),
        // Java's format for addresses.
        client_host: format!("/{}", context.session.peer.ip()),
        visibility: Visibility::of(
            &context.broker.access,
            (&context.session.principal, context.session.peer.ip()),
        ),
    };
    let broker = &context.broker;
    let shard_request = Request::ConsumerHeartbeat(Box::new(heartbeat));
    let error = match broker.groups.call(&group, shard_request).await {
        Ok(GroupResponse::ConsumerHeartbeat(response)) => return response,
        Ok(_) => ResponseError::UnknownServerError,
        Err(unavailable) => unavailable.error(),
    };
    ConsumerGroupHeartbeatResponse::default().with_error_code(error.code())
}

/// Rejects the whole heartbeat if the member subscribes to a topic that it may not describe.
fn authorize(
    context: &RequestContext,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), ApiError> {
    context.authorize(Operation::Read, ResourceType::Group, &request.group_id)?;
    let subscribed = request.subscribed_topic_names.iter().flatten();
    let subscribed: BTreeSet<&str> = subscribed.map(|topic| topic.as_str()).collect();
    let mut subscribed = subscribed.into_iter();
    subscribed
        .try_for_each(|topic| context.authorize(Operation::Describe, ResourceType::Topic, topic))
}

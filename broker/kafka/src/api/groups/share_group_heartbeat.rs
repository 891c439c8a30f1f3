//! ShareGroupHeartbeat (version 1): a member of a share group (KIP-932).

use super::share_version;
use crate::api::context::RequestContext;
use crate::wire::layout::{INT32, Layout, STRING, STRINGS, Shape, shape};
use crate::wire::text::{owned, text};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use std::collections::BTreeSet;
use tidelog_broker_coordinator::group::share::heartbeat::{Heartbeat, Reply};
use tidelog_broker_coordinator::group::{GroupResponse, Request};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;

impl Layout for ShareGroupHeartbeatRequest {
    const LAYOUT: Shape = shape(0, &[STRING, STRING, INT32, STRING, STRINGS]);
}

pub async fn handle(
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
    _version: i16,
) -> ShareGroupHeartbeatResponse {
    let member_id = request.member_id.clone();
    match process(context, request).await {
        Ok(reply) => {
            let assignment = reply.partitions.map(|topics| {
                let topics = topics.into_iter().map(|(id, partitions)| {
                    TopicPartitions::default()
                        .with_topic_id(id)
                        .with_partitions(partitions.into_iter().collect())
                });
                Assignment::default().with_topic_partitions(topics.collect())
            });
            ShareGroupHeartbeatResponse::default()
                .with_member_id(Some(member_id))
                .with_member_epoch(reply.epoch)
                .with_heartbeat_interval_ms(reply.heartbeat_interval_ms)
                .with_assignment(assignment)
        }
        Err(rejection) => ShareGroupHeartbeatResponse::default()
            .with_error_code(rejection.error.code())
            .with_error_message(Some(text(rejection.message))),
    }
}

async fn process(
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> Result<Reply, ApiError> {
    share_version::require_enabled(context)?;
    let group = request.group_id.to_string();
    context.authorize(Operation::Read, ResourceType::Group, &group)?;
    let topics = request.subscribed_topic_names;
    let topics: Option<BTreeSet<String>> =
        topics.map(|topics| topics.iter().map(|topic| topic.to_string()).collect());
    // Reject the whole heartbeat if the member subscribes to a topic that it may not describe.
    for topic in topics.iter().flatten() {
        context.authorize(Operation::Describe, ResourceType::Topic, topic)?;
    }
    let heartbeat = Heartbeat {
        group: group.clone(),
        member_id: request.member_id.to_string(),
        epoch: request.member_epoch,
        rack_id: owned(request.rack_id.as_ref()),
        topics,
        client_id: context.client_id.as_deref().unwrap_or_default().to_owned(),
        // Java's format for addresses.
        client_host: format!("/{}", context.session.peer.ip()),
    };
    heartbeat.validate()?;
    let shard_request = Request::ShareHeartbeat(Box::new(heartbeat));
    let error = match context.broker.groups.call(&group, shard_request).await {
        Ok(GroupResponse::ShareHeartbeat(reply)) => return reply,
        Ok(_) => ResponseError::UnknownServerError,
        Err(unavailable) => unavailable.error(),
    };
    Err(ApiError::new(error, error.to_string()))
}

//! ShareGroupDescribe (version 1): share groups and their members (KIP-932).

use super::share_version;
use crate::api::cluster::operations;
use crate::api::context::RequestContext;
use crate::api::entries::describe_all;
use crate::wire::layout::{BOOL, Layout, STRINGS, Shape, shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use kafka_protocol::protocol::Encodable;
use std::collections::BTreeSet;
use tidelog_broker_coordinator::group::{GroupResponse, Request};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;

impl Layout for ShareGroupDescribeRequest {
    const LAYOUT: Shape = shape(0, &[STRINGS, BOOL]);
}

pub async fn try_handle(
    context: &RequestContext,
    request: ShareGroupDescribeRequest,
    version: i16,
) -> anyhow::Result<ShareGroupDescribeResponse> {
    let describe_one = |id: GroupId| async move {
        let id = &id;
        let described = describe(context, id).await;
        let group = described.unwrap_or_else(|rejection| {
            DescribedGroup::default()
                .with_group_id(id.clone())
                .with_error_code(rejection.error.code())
                .with_error_message(Some(text(rejection.message)))
        });
        let requested = request.include_authorized_operations && group.error_code == 0;
        group.with_authorized_operations(operations::if_requested(
            context,
            requested,
            ResourceType::Group,
            id,
        ))
    };
    let size = |group: &DescribedGroup| group.compute_size(version);
    let groups = describe_all(context, request.group_ids, Clone::clone, describe_one, size).await?;
    Ok(ShareGroupDescribeResponse::default().with_groups(groups))
}

async fn describe(context: &RequestContext, id: &GroupId) -> Result<DescribedGroup, ApiError> {
    share_version::require_enabled(context)?;
    context.authorize(Operation::Describe, ResourceType::Group, id)?;
    if id.is_empty() {
        let error = ResponseError::InvalidGroupId;
        return Err(ApiError::new(error, "The group id is empty."));
    }
    let requested = Request::ShareDescribe(id.to_string());
    match context.broker.groups.call(id, requested).await {
        Ok(GroupResponse::ShareDescribed(described)) => {
            let described = described?;
            if can_describe_topics(context, &described) {
                return Ok(described);
            }
            Err(ApiError::new(
                ResponseError::TopicAuthorizationFailed,
                "The group has described topic(s) that the client is not authorized to describe.",
            ))
        }
        Ok(_) => Err(ApiError::new(ResponseError::UnknownServerError, "")),
        Err(unavailable) => Err(ApiError::new(
            unavailable.error(),
            "The group coordinator is not available.",
        )),
    }
}

/// Whether the client may describe all topics that the members are assigned or subscribe to.
fn can_describe_topics(context: &RequestContext, group: &DescribedGroup) -> bool {
    let members = group.members.iter();
    let topics = members.flat_map(|member| {
        let assigned = member.assignment.topic_partitions.iter();
        let assigned = assigned.map(|topic| topic.topic_name.as_str());
        let subscribed = member.subscribed_topic_names.iter();
        assigned.chain(subscribed.map(|topic| topic.as_str()))
    });
    let topics: BTreeSet<&str> = topics.collect();
    let mut topics = topics.into_iter();
    topics.all(|topic| context.is_authorized(Operation::Describe, ResourceType::Topic, topic))
}

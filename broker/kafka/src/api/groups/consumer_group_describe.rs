//! ConsumerGroupDescribe (versions 0 and 1): consumer groups (KIP-848).

use crate::api::cluster::operations;
use crate::api::context::RequestContext;
use crate::api::entries::describe_all;
use crate::wire::layout::{BOOL, Layout, STRINGS, Shape, shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId,
};
use kafka_protocol::protocol::Encodable;
use std::collections::BTreeSet;
use tidelog_broker_coordinator::group::{GroupResponse, Request};
use tidelog_broker_metadata::acl::{Operation, ResourceType};

impl Layout for ConsumerGroupDescribeRequest {
    const LAYOUT: Shape = shape(0, &[STRINGS, BOOL]);
}

pub async fn try_handle(
    context: &RequestContext,
    request: ConsumerGroupDescribeRequest,
    version: i16,
) -> anyhow::Result<ConsumerGroupDescribeResponse> {
    let describe_one = |id: GroupId| async move {
        let group = describe(context, &id).await;
        let requested = request.include_authorized_operations && group.error_code == 0;
        group.with_authorized_operations(operations::if_requested(
            context,
            requested,
            ResourceType::Group,
            &id,
        ))
    };
    let size = |group: &DescribedGroup| group.compute_size(version);
    let groups = describe_all(context, request.group_ids, Clone::clone, describe_one, size).await?;
    Ok(ConsumerGroupDescribeResponse::default().with_groups(groups))
}

async fn describe(context: &RequestContext, id: &GroupId) -> DescribedGroup {
    let failed = |error: ResponseError, message: String| {
        DescribedGroup::default()
            .with_group_id(id.clone())
            .with_error_code(error.code())
            .with_error_message(Some(text(message)))
    };
    if let Err(rejection) = context.authorize(Operation::Describe, ResourceType::Group, id) {
        return failed(rejection.error, rejection.message);
    }
    if id.is_empty() {
        let message = "The group id is empty.".to_owned();
        return failed(ResponseError::InvalidGroupId, message);
    }
    let broker = &context.broker;
    let requested = Request::ConsumerDescribe(vec![id.to_string()]);
    let error = match broker.groups.call(id, requested).await {
        Ok(GroupResponse::ConsumerDescribed(mut described)) if !described.is_empty() => {
            let group = described.swap_remove(0);
            if can_describe_topics(context, &group) {
                return group;
            }
            let message = "The group has described topic(s) that the client is not authorized to \
                           describe.";
            return failed(ResponseError::TopicAuthorizationFailed, message.to_owned());
        }
        Ok(_) => ResponseError::UnknownServerError,
        Err(unavailable) => unavailable.error(),
    };
    let message = "The group coordinator is not available.".to_owned();
    failed(error, message)
}

/// Whether the client may describe all topics assigned to the members.
fn can_describe_topics(context: &RequestContext, group: &DescribedGroup) -> bool {
    let members = group.members.iter();
    let assigned = members.flat_map(|member| [&member.assignment, &member.target_assignment]);
    let topics = assigned.flat_map(|assignment| &assignment.topic_partitions);
    let topics: BTreeSet<&str> = topics.map(|topic| topic.topic_name.as_str()).collect();
    let mut topics = topics.into_iter();
    topics.all(|topic| context.is_authorized(Operation::Describe, ResourceType::Topic, topic))
}

//! ShareGroupDescribe (version 1): share groups and their members (KIP-932).

use super::share_version;
use crate::acl::{Operation, ResourceType};
use crate::api_error::Refused;
use crate::coordinator::group::{Answer, Request};
use crate::protocols::kafka::api::cluster::operations;
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::api::entries::describe_all;
use crate::protocols::kafka::wire::layout::{BOOL, Layout, STRINGS, Shape, shape};
use crate::protocols::kafka::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use kafka_protocol::protocol::Encodable;
use std::collections::BTreeSet;

impl Layout for ShareGroupDescribeRequest {
    const LAYOUT: Shape = shape(0, &[STRINGS, BOOL]);
}

pub async fn try_handle(
    context: &RequestContext,
    request: ShareGroupDescribeRequest,
    version: i16,
) -> anyhow::Result<ShareGroupDescribeResponse> {
    let one = |id: GroupId| async move {
        let id = &id;
        let described = describe(context, id).await;
        let group = described.unwrap_or_else(|refused| {
            DescribedGroup::default()
                .with_group_id(id.clone())
                .with_error_code(refused.error.code())
                .with_error_message(Some(text(refused.message)))
        });
        let asked = request.include_authorized_operations && group.error_code == 0;
        group.with_authorized_operations(operations::if_asked(
            context,
            asked,
            ResourceType::Group,
            id,
        ))
    };
    let size = |group: &DescribedGroup| group.compute_size(version);
    let groups = describe_all(context, request.group_ids, Clone::clone, one, size).await?;
    Ok(ShareGroupDescribeResponse::default().with_groups(groups))
}

async fn describe(context: &RequestContext, id: &GroupId) -> Result<DescribedGroup, Refused> {
    share_version::demand(context)?;
    context.demand(Operation::Describe, ResourceType::Group, id)?;
    if id.is_empty() {
        let error = ResponseError::InvalidGroupId;
        return Err(Refused::new(error, "The group id is empty."));
    }
    let asked = Request::ShareDescribe(id.to_string());
    match context.broker.groups.call(id, asked).await {
        Ok(Answer::ShareDescribed(described)) => {
            let described = described?;
            if may_know_topics(context, &described) {
                return Ok(described);
            }
            Err(Refused::new(
                ResponseError::TopicAuthorizationFailed,
                "The group has described topic(s) that the client is not authorized to describe.",
            ))
        }
        Ok(_) => Err(Refused::new(ResponseError::UnknownServerError, "")),
        Err(unavailable) => Err(Refused::new(
            unavailable.error(),
            "The group coordinator is not available.",
        )),
    }
}

/// Whether the client may describe all topics that the members are assigned or subscribe to.
fn may_know_topics(context: &RequestContext, group: &DescribedGroup) -> bool {
    let members = group.members.iter();
    let topics = members.flat_map(|member| {
        let assigned = member.assignment.topic_partitions.iter();
        let assigned = assigned.map(|topic| topic.topic_name.as_str());
        let wanted = member.subscribed_topic_names.iter();
        assigned.chain(wanted.map(|topic| topic.as_str()))
    });
    let topics: BTreeSet<&str> = topics.collect();
    let mut topics = topics.into_iter();
    topics.all(|topic| context.may(Operation::Describe, ResourceType::Topic, topic))
}

//! DescribeGroups (versions 0 to 6).

use crate::api::cluster::operations;
use crate::api::context::RequestContext;
use crate::api::entries::describe_all;
use crate::wire::layout::{BOOL, Layout, STRINGS, Shape, shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId};
use kafka_protocol::protocol::Encodable;
use tidelog_broker_coordinator::group::{GroupResponse, Request};
use tidelog_broker_metadata::acl::{Operation, ResourceType};

/// The first version that has error messages and reports a missing group as not found instead of
/// dead.
const FIRST_WITH_NOT_FOUND: i16 = 6;

impl Layout for DescribeGroupsRequest {
    const LAYOUT: Shape = shape(5, &[STRINGS, BOOL.since(3)]);
}

pub async fn try_handle(
    context: &RequestContext,
    request: DescribeGroupsRequest,
    version: i16,
) -> anyhow::Result<DescribeGroupsResponse> {
    let describe_one = |id: GroupId| async move {
        let mut group = describe(context, &id, version).await;
        if version >= FIRST_WITH_NOT_FOUND && group.error_code == 0 && &*group.group_state == "Dead"
        {
            group.error_code = ResponseError::GroupIdNotFound.code();
            let message = format!("Group {} not found.", group.group_id.0);
            group.error_message = Some(text(message));
        }
        let requested = request.include_authorized_operations && group.error_code == 0;
        group.authorized_operations =
            operations::if_requested(context, requested, ResourceType::Group, &id);
        group
    };
    let size = |group: &DescribedGroup| group.compute_size(version);
    let groups = describe_all(context, request.groups, Clone::clone, describe_one, size).await?;
    Ok(DescribeGroupsResponse::default().with_groups(groups))
}

async fn describe(context: &RequestContext, id: &GroupId, version: i16) -> DescribedGroup {
    let failed = |error: ResponseError| {
        DescribedGroup::default()
            .with_group_id(id.clone())
            .with_error_code(error.code())
    };
    if let Err(rejection) = context.authorize(Operation::Describe, ResourceType::Group, id) {
        let message = (version >= FIRST_WITH_NOT_FOUND).then(|| text(rejection.message));
        return failed(rejection.error).with_error_message(message);
    }
    let broker = &context.broker;
    let requested = Request::Describe(vec![id.to_string()]);
    let error = match broker.groups.call(id, requested).await {
        Ok(GroupResponse::Described(mut described)) if described.len() == 1 => {
            return described.remove(0);
        }
        Ok(_) => ResponseError::UnknownServerError,
        Err(unavailable) => unavailable.error(),
    };
    failed(error)
}

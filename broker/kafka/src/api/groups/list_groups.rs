//! ListGroups (versions 0 to 5): the groups that this broker coordinates and the client may
//! describe. A client with Describe on the cluster sees all of them.

use crate::api::context::RequestContext;
use crate::wire::layout::{Layout, STRINGS, Shape, shape};
use crate::wire::text::text;
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{GroupId, ListGroupsRequest, ListGroupsResponse};
use kafka_protocol::protocol::StrBytes;
use std::collections::HashSet;
use tidelog_broker_coordinator::Unavailable;
use tidelog_broker_coordinator::group::{GroupResponse, Request};
use tidelog_broker_metadata::acl::{CLUSTER, Operation, ResourceType};

impl Layout for ListGroupsRequest {
    const LAYOUT: Shape = shape(3, &[STRINGS.since(4), STRINGS.since(5)]);
}

pub async fn handle(
    context: &RequestContext,
    request: ListGroupsRequest,
    _version: i16,
) -> ListGroupsResponse {
    let partitions = match context.broker.groups.wait_for_active_partitions().await {
        Ok(partitions) => partitions,
        Err(unavailable) => {
            return ListGroupsResponse::default().with_error_code(unavailable.error().code());
        }
    };
    // Filter here, because each shard would otherwise need its own copy of the filters.
    let lower = |all: &[StrBytes]| -> HashSet<String> {
        all.iter().map(|s| s.trim().to_lowercase()).collect()
    };
    let (states, types) = (lower(&request.states_filter), lower(&request.types_filter));
    let matches_filter = |filter: &HashSet<String>, value: &str| {
        filter.is_empty() || filter.contains(&value.to_lowercase())
    };
    let shard_request = Request::List {
        states: Vec::new(),
        types: Vec::new(),
    };
    let groups = &context.broker.groups;
    let each = partitions
        .into_iter()
        .map(|partition| groups.call_partition(partition, shard_request.clone()));
    let mut listed = Vec::new();
    for response in join_all(each).await {
        match response {
            Ok(GroupResponse::Listed(more)) => listed.extend(more),
            // The shard has moved meanwhile. Its new coordinator lists its groups.
            Err(Unavailable::NotCoordinator) => {}
            Err(Unavailable::Loading) => {
                let error = ResponseError::CoordinatorLoadInProgress;
                return ListGroupsResponse::default().with_error_code(error.code());
            }
            Ok(_) => {
                let error = ResponseError::UnknownServerError;
                return ListGroupsResponse::default().with_error_code(error.code());
            }
        }
    }
    listed
        .retain(|group| matches_filter(&states, group.state) && matches_filter(&types, group.kind));
    let can_describe_all =
        context.is_authorized_unaudited(Operation::Describe, ResourceType::Cluster, CLUSTER);
    let can_describe = |id: &str| {
        can_describe_all
            || context.is_authorized_unaudited(Operation::Describe, ResourceType::Group, id)
    };
    let groups = listed.into_iter().filter(|group| can_describe(&group.id));
    let groups = groups.map(|group| {
        ListedGroup::default()
            .with_group_id(GroupId(text(group.id)))
            .with_protocol_type(text(group.protocol_type))
            .with_group_state(text(group.state))
            .with_group_type(text(group.kind))
    });
    ListGroupsResponse::default().with_groups(groups.collect())
}

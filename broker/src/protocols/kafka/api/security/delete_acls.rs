//! DeleteAcls (versions 1 to 3): deletes the ACLs that match the filters, and lists them.

use super::acls::{ACL, check_enabled, filter, pattern_type, permission_type};
use crate::acl::{Operation, Rule};
use crate::api_error::Refused;
use crate::controller::changes::CATCH_UP_LIMIT;
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::api::entries::ResponseSize;
use crate::protocols::kafka::wire::layout::{Layout, Shape, shape, structs};
use crate::protocols::kafka::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use kafka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use std::sync::Arc;

impl Layout for DeleteAclsRequest {
    const LAYOUT: Shape = shape(2, &[structs(ACL)]);
}

pub async fn handle(
    context: &RequestContext,
    request: DeleteAclsRequest,
    _version: i16,
) -> DeleteAclsResponse {
    let deleted = match delete(context, &request.filters).await {
        Ok(deleted) => deleted,
        Err(refused) => vec![Err(refused); request.filters.len()],
    };
    let results = deleted.into_iter().map(|deleted| match deleted {
        Ok(rules) => DeleteAclsFilterResult::default()
            .with_error_message(None)
            .with_matching_acls(rules.into_iter().map(matching).collect()),
        Err(refused) => DeleteAclsFilterResult::default()
            .with_error_code(refused.error.code())
            .with_error_message(Some(text(refused.message))),
    });
    DeleteAclsResponse::default().with_filter_results(results.collect())
}

type Deleted = Vec<(Arc<Rule>, Result<(), Refused>)>;

/// Returns the ACLs that each filter matched, with the result of deleting each.
async fn delete(
    context: &RequestContext,
    asked: &[DeleteAclsFilter],
) -> Result<Vec<Result<Deleted, Refused>>, Refused> {
    context.demand_of_cluster(Operation::Alter)?;
    check_enabled(context, "No Authorizer is configured.")?;
    let cluster = &context.broker.cluster;
    let current = cluster.node.catch_up_with_metadata(CATCH_UP_LIMIT).await;
    current.map_err(|_| {
        let message = "The controller could not be reached to list the current ACLs; try again.";
        Refused::new(ResponseError::NotController, message)
    })?;
    let known = cluster.metadata.load().access.rules.clone();
    // Each filter's matches are listed, so overlapping filters multiply the response.
    let mut size = ResponseSize::new(context);
    let mut found: Vec<Result<Vec<Arc<Rule>>, Refused>> = Vec::with_capacity(asked.len());
    for asked in asked {
        let matches = filter(asked).map(|filter| filter.among(&known));
        let bytes = matches.iter().flatten().map(|rule| encoded_size(rule));
        size.add(bytes.sum()).map_err(|_| {
            let message = "The filters match too many ACLs for one request.";
            Refused::new(ResponseError::InvalidRequest, message)
        })?;
        found.push(matches);
    }
    let all = found.iter().flatten().flatten().cloned();
    let removed = crate::controller::acls::remove(cluster, all.collect()).await;
    let each = found.into_iter().map(|found| {
        let found = found?.into_iter();
        // Omit ACLs that a concurrent request has already deleted.
        let own = found.filter_map(|rule| Some((rule.clone(), removed.get(&rule)?.clone())));
        Ok(own.collect())
    });
    Ok(each.collect())
}

/// An upper bound on the size of [`matching`] in the response.
fn encoded_size(rule: &Rule) -> usize {
    16 + rule.pattern.name().len() + rule.principal.len() + rule.host.len()
}

fn matching((rule, removed): (Arc<Rule>, Result<(), Refused>)) -> DeleteAclsMatchingAcl {
    let matching = DeleteAclsMatchingAcl::default()
        .with_resource_type(rule.resource.number())
        .with_resource_name(text(rule.pattern.name()))
        .with_pattern_type(pattern_type(&rule.pattern))
        .with_principal(text(&rule.principal))
        .with_host(text(&rule.host))
        .with_operation(rule.operation.number())
        .with_permission_type(permission_type(rule.denies));
    match removed {
        Ok(()) => matching.with_error_message(None),
        Err(refused) => matching
            .with_error_code(refused.error.code())
            .with_error_message(Some(text(refused.message))),
    }
}

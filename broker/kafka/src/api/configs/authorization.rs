//! Authorization of config requests.

use super::broker_loggers;
use super::describe_configs::{
    RESOURCE_BROKER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP, RESOURCE_TOPIC,
};
use crate::api::context::RequestContext;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;

/// Authorizes `operation` on the configs of a resource. Brokers, their loggers and metrics
/// subscriptions belong to the cluster resource.
///
/// # Errors
/// Returns the authorization error for the resource type, naming the missing permission.
pub fn authorize(
    context: &RequestContext,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<(), ApiError> {
    match resource_type {
        RESOURCE_TOPIC => context.authorize(operation, ResourceType::Topic, name),
        RESOURCE_GROUP => context.authorize(operation, ResourceType::Group, name),
        RESOURCE_BROKER | RESOURCE_CLIENT_METRICS | broker_loggers::RESOURCE => {
            context.authorize_cluster(operation)
        }
        // The handler rejects an unknown resource type for every principal.
        _ => Ok(()),
    }
}

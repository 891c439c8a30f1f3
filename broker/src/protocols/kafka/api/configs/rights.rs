//! Whose settings somebody may see or change.

use super::broker_loggers;
use super::describe_configs::{
    RESOURCE_BROKER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP, RESOURCE_TOPIC,
};
use crate::acl::{Operation, ResourceType};
use crate::api_error::Refused;
use crate::protocols::kafka::api::context::RequestContext;

/// Asks for the right to do `operation` to settings of that resource. Those of brokers, their
/// loggers and subscriptions to metrics are the cluster's.
///
/// # Errors
/// The code for the kind of resource, and which right is missing.
pub fn demand(
    context: &RequestContext,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<(), Refused> {
    match resource_type {
        RESOURCE_TOPIC => context.demand(operation, ResourceType::Topic, name),
        RESOURCE_GROUP => context.demand(operation, ResourceType::Group, name),
        RESOURCE_BROKER | RESOURCE_CLIENT_METRICS | broker_loggers::RESOURCE => {
            context.demand_of_cluster(operation)
        }
        // There is no such thing, whoever asks.
        _ => Ok(()),
    }
}

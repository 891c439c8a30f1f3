//! AlterConfigs (versions 0 to 2): replaces all configs of a resource.

use super::describe_configs::{
    RESOURCE_BROKER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP, RESOURCE_TOPIC,
};
use super::incremental_alter_configs::{Changes, apply, null_value};
use super::{authorization, broker_loggers};
use crate::api::context::RequestContext;
use crate::wire::layout::{BOOL, INT8, Layout, STRING, Shape, shape, structs};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsRequest, AlterConfigsResource};
use kafka_protocol::messages::alter_configs_response::{
    AlterConfigsResourceResponse, AlterConfigsResponse,
};
use tidelog_broker_metadata::acl::Operation;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_replication::BrokerId;
use tidelog_values::cold::CollectMap as _;

impl Layout for AlterConfigsRequest {
    const LAYOUT: Shape = shape(
        2,
        &[structs(&[INT8, STRING, structs(&[STRING, STRING])]), BOOL],
    );
}

pub async fn handle(
    context: &RequestContext,
    request: AlterConfigsRequest,
    _version: i16,
) -> AlterConfigsResponse {
    let mut responses = Vec::with_capacity(request.resources.len());
    for resource in &request.resources {
        let name = resource.resource_name.as_str();
        let result = match whole_replacement(context, resource) {
            Ok(changes) => {
                apply(
                    context,
                    resource.resource_type,
                    name,
                    changes,
                    request.validate_only,
                )
                .await
            }
            Err(rejection) => Err(rejection),
        };
        let response = AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        responses.push(match result {
            Ok(()) => response.with_error_message(None),
            Err(rejection) => response
                .with_error_code(rejection.error.code())
                .with_error_message(Some(text(rejection.message))),
        });
    }
    AlterConfigsResponse::default().with_responses(responses)
}

/// Configs that are set but missing from the request revert to their defaults.
fn whole_replacement(
    context: &RequestContext,
    resource: &AlterConfigsResource,
) -> Result<Changes, ApiError> {
    if resource.resource_type == broker_loggers::RESOURCE {
        return Err(ApiError::new(
            ResponseError::InvalidRequest,
            "Logger levels can only be changed with IncrementalAlterConfigs.",
        ));
    }
    let (kind, name) = (resource.resource_type, resource.resource_name.as_str());
    authorization::authorize(context, Operation::AlterConfigs, kind, name)?;
    let image = context.broker.cluster.metadata.load();
    let current = match kind {
        RESOURCE_TOPIC => image
            .topic(&resource.resource_name)
            .map(|t| t.configs.clone()),
        RESOURCE_BROKER => {
            let id = resource.resource_name.parse().ok().map(BrokerId);
            image.broker_configs.get(&id).cloned()
        }
        RESOURCE_CLIENT_METRICS => image
            .client_metrics()
            .remove(resource.resource_name.as_str()),
        RESOURCE_GROUP => image
            .group_configs
            .get(resource.resource_name.as_str())
            .cloned(),
        _ => None,
    };
    let mut changes: Changes = current
        .unwrap_or_default()
        .into_keys()
        .map(|name| (name, None))
        .collect_map();
    for config in &resource.configs {
        let value = config.value.as_ref();
        let value = value.ok_or_else(|| null_value(&config.name))?;
        let earlier = changes.insert(config.name.to_string(), Some(value.to_string()));
        if let Some(Some(_)) = earlier {
            return Err(ApiError::new(
                ResponseError::InvalidRequest,
                format!(
                    "Error due to duplicate config keys: {}",
                    config.name.as_str()
                ),
            ));
        }
    }
    Ok(changes)
}

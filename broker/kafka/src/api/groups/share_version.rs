//! Checks whether share groups are enabled in the cluster.

use crate::api::context::RequestContext;
use kafka_protocol::error::ResponseError;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::features::SHARE_VERSION;

/// Checks that share groups are enabled.
///
/// # Errors
/// UNSUPPORTED_VERSION, as in Kafka, with a message that names the feature.
pub fn require_enabled(context: &RequestContext) -> Result<(), ApiError> {
    let image = context.broker.cluster.metadata.load();
    if image.feature_level(SHARE_VERSION) > 0 {
        return Ok(());
    }
    Err(ApiError::new(
        ResponseError::UnsupportedVersion,
        "The feature share.version is at level 0.",
    ))
}

//! Charges the creation and deletion of partitions to a client's quota.

use crate::api::context::RequestContext;
use kafka_protocol::error::ResponseError;
use tidelog_broker_cluster::controller::changes::{NewTopic, plan_topic, with_current_metadata};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::placement::PlannedReplicas;
use tidelog_broker_metadata::topic_name::is_internal;

/// Charges a number of partitions. `strict` is false for request versions that lack the quota
/// error, whose clients are only throttled.
///
/// # Errors
/// THROTTLING_QUOTA_EXCEEDED if the quota is exhausted and `strict` is set.
pub fn charge(context: &RequestContext, partitions: usize, strict: bool) -> Result<(), ApiError> {
    let usage = context.usage.as_ref();
    match usage.is_none_or(|usage| usage.record_mutation(partitions, strict)) {
        true => Ok(()),
        false => Err(ApiError::new(
            ResponseError::ThrottlingQuotaExceeded,
            "The quota controller_mutation_rate has been exceeded.",
        )),
    }
}

/// Charges the partitions of a new topic.
///
/// # Errors
/// As [`charge`]. Also fails if the topic is invalid.
pub async fn charge_topic(
    context: &RequestContext,
    new: &NewTopic,
    strict: bool,
) -> Result<(), ApiError> {
    if context.usage.is_none() {
        return Ok(());
    }
    let cluster = &context.broker.cluster;
    let plan = with_current_metadata(cluster, async || {
        plan_topic(cluster, new, &PlannedReplicas::default())
    });
    let plan = plan.await?;
    charge(context, plan.partitions.len(), strict)
}

/// Charges the partitions that growing a topic to `count` adds.
///
/// # Errors
/// As [`charge`].
pub fn charge_added_partitions(
    context: &RequestContext,
    (topic, count): (&str, i32),
    strict: bool,
) -> Result<(), ApiError> {
    let image = context.broker.cluster.metadata.load();
    let known = image.topic(topic).filter(|_| !is_internal(topic));
    let current = known.map(|topic| topic.partitions.len());
    let count = usize::try_from(count).unwrap_or(0);
    match current.and_then(|current| count.checked_sub(current)) {
        // The handler rejects such a request with its own error.
        None | Some(0) => Ok(()),
        Some(new) => charge(context, new, strict),
    }
}

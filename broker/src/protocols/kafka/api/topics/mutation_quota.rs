//! Charges the creation and deletion of partitions to a client's quota.

use crate::api_error::Refused;
use crate::controller::changes::{NewTopic, judged_by_current, plan_topic};
use crate::metadata::placement::Ahead;
use crate::protocols::kafka::api::context::RequestContext;
use crate::topic_name::is_internal;
use kafka_protocol::error::ResponseError;

/// Charges a number of partitions. `strict` is false for request versions that lack the quota
/// error, whose clients are only throttled.
///
/// # Errors
/// THROTTLING_QUOTA_EXCEEDED if the quota is exhausted and `strict` is set.
pub fn charge(context: &RequestContext, partitions: usize, refused: bool) -> Result<(), Refused> {
    let bill = context.bill.as_ref();
    match bill.is_none_or(|bill| bill.change_partitions(partitions, refused)) {
        true => Ok(()),
        false => Err(Refused::new(
            ResponseError::ThrottlingQuotaExceeded,
            "The throttling quota has been exceeded.",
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
    refused: bool,
) -> Result<(), Refused> {
    if context.bill.is_none() {
        return Ok(());
    }
    let cluster = &context.broker.cluster;
    let plan = judged_by_current(cluster, async || {
        plan_topic(cluster, new, &Ahead::default())
    });
    let plan = plan.await?;
    charge(context, plan.partitions.len(), refused)
}

/// Charges the partitions that growing a topic to `count` adds.
///
/// # Errors
/// As [`charge`].
pub fn charge_new(
    context: &RequestContext,
    (topic, count): (&str, i32),
    refused: bool,
) -> Result<(), Refused> {
    let image = context.broker.cluster.metadata.load();
    let known = image.topic(topic).filter(|_| !is_internal(topic));
    let present = known.map(|topic| topic.partitions.len());
    let count = usize::try_from(count).unwrap_or(0);
    match present.and_then(|present| count.checked_sub(present)) {
        // The handler rejects such a request with its own error.
        None | Some(0) => Ok(()),
        Some(new) => charge(context, new, refused),
    }
}

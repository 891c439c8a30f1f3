//! What making and deleting partitions takes of a client's quota.

use crate::api_error::Refused;
use crate::controller::changes::{NewTopic, judged_by_current, plan_topic};
use crate::metadata::placement::Ahead;
use crate::protocols::kafka::api::context::RequestContext;
use crate::topic_name::is_internal;
use kafka_protocol::error::ResponseError;

/// Charges so many partitions. Clients of versions without an error for it are never `refused`:
/// they only pause.
///
/// # Errors
/// THROTTLING_QUOTA_EXCEEDED where the quota is used up, and the client may be told.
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

/// The same for those of a topic that is to be made.
///
/// # Errors
/// As [`charge`], and when there can be no such topic.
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

/// The same for those that a topic gets if it is to have `count`.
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
        // What else is wrong with it has errors of its own.
        None | Some(0) => Ok(()),
        Some(new) => charge(context, new, refused),
    }
}

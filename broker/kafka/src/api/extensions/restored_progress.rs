//! The tagged field that sets the progress of a restored queue
//! ([`tidelog_proto_link::restored_progress`]).

use crate::api::context::RequestContext;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use tidelog_broker_cluster::rpc::{Offsets, QueueOperation, SharePartitionRequest};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::topic_name::{check_topic_name, is_internal};
use tidelog_broker_services::shares::leaders::call_leaders;
use tidelog_proto_link::restored_progress::{Response, RestoredProgress};

pub async fn respond(
    context: &RequestContext,
    field: Bytes,
    _is_read: bool,
) -> Result<Response, ApiError> {
    let invalid = |reason: String| ApiError::new(ResponseError::InvalidRequest, reason);
    let progress = RestoredProgress::decode(field).map_err(|error| invalid(error.to_string()))?;
    let group = &progress.group;
    // The derived name of a queue follows the rules for topics.
    check_topic_name(group)?;
    if progress.next < 0 || is_internal(&progress.topic) {
        return Err(invalid("no queue can have this progress".to_owned()));
    }
    let offsets = progress.unfinished;
    let redelivery =
        (!offsets.is_empty()).then_some(QueueOperation::Redeliver(Offsets { offsets }));
    for operation in [QueueOperation::ResetTo(progress.next)]
        .into_iter()
        .chain(redelivery)
    {
        let request = SharePartitionRequest {
            topic: progress.topic.clone(),
            partition: progress.partition,
            operation: Some(operation),
        };
        for result in call_leaders(&context.broker.shares, group, vec![request]).await {
            result?;
        }
    }
    Ok(Response::default())
}

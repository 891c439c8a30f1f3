//! DeleteRecords (versions 0 to 2): advances the log start offset on all replicas.

use crate::api::context::RequestContext;
use crate::wire::layout::{INT32, INT64, Layout, STRING, Shape, shape, structs};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use std::time::Duration;
use tidelog_broker_cluster::partitions::find::{find_leader, find_topic};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_replication::ProposeError;

/// The minimum wait for a majority, however short the client's timeout. Kafka's leader advances its
/// own log start offset regardless of the timeout, and reports success.
const MIN_TIMEOUT_MS: i32 = 5_000;
const MAX_TIMEOUT_MS: i32 = 60_000;
/// The offset that means the high watermark.
const HIGH_WATERMARK: i64 = -1;

impl Layout for DeleteRecordsRequest {
    const LAYOUT: Shape = shape(2, &[structs(&[STRING, structs(&[INT32, INT64])]), INT32]);
}

pub async fn handle(
    context: &RequestContext,
    request: DeleteRecordsRequest,
    _version: i16,
) -> DeleteRecordsResponse {
    let timeout_ms = request.timeout_ms.clamp(MIN_TIMEOUT_MS, MAX_TIMEOUT_MS);
    let timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());
    let mut topics = Vec::with_capacity(request.topics.len());
    for requested in request.topics {
        let mut partitions = Vec::with_capacity(requested.partitions.len());
        let is_allowed =
            context.is_authorized(Operation::Delete, ResourceType::Topic, &requested.name);
        for partition in &requested.partitions {
            let (index, offset) = (partition.partition_index, partition.offset);
            let result = match is_allowed {
                true => delete(context, &requested.name, index, offset, timeout).await,
                false => Err(ResponseError::TopicAuthorizationFailed),
            };
            let response = DeleteRecordsPartitionResult::default()
                .with_partition_index(partition.partition_index);
            partitions.push(match result {
                Ok(low_watermark) => response.with_low_watermark(low_watermark),
                Err(error) => response
                    .with_low_watermark(-1)
                    .with_error_code(error.code()),
            });
        }
        topics.push(
            DeleteRecordsTopicResult::default()
                .with_name(requested.name)
                .with_partitions(partitions),
        );
    }
    DeleteRecordsResponse::default().with_topics(topics)
}

/// Checks that records can be deleted from the topic. The caller must have authorized that.
pub fn check_record_deletion(context: &RequestContext, name: &str) -> Result<(), ApiError> {
    let refused = |reason: &str| Err(ApiError::new(ResponseError::PolicyViolation, reason));
    if is_internal(name) {
        let reason = "the records of an internal topic cannot be deleted";
        return Err(ApiError::new(ResponseError::InvalidTopicException, reason));
    }
    let image = context.broker.cluster.metadata.load();
    let topic = find_topic(&image, name, None);
    let topic = topic.map_err(|error| ApiError::new(error.into(), error.to_string()))?;
    if image.following_mirror(name).is_some() {
        return refused("the topic is a mirror, which deletes records only when its source does");
    }
    // A topic that is only compacted keeps the last record of each key.
    let config = context.broker.cluster.settings().topic(&topic);
    if !config.delete && config.retention_consumed_ms.is_none() {
        return refused(
            "records can be deleted only from a topic whose cleanup.policy has delete or consumed",
        );
    }
    Ok(())
}

async fn delete(
    context: &RequestContext,
    topic: &str,
    index: i32,
    offset: i64,
    timeout: Duration,
) -> Result<i64, ResponseError> {
    if is_internal(topic) {
        return Err(ResponseError::InvalidTopicException);
    }
    let partition = {
        let image = context.broker.cluster.metadata.load();
        let topic = find_topic(&image, topic, None)?;
        find_leader(&context.broker.cluster, &topic, index, -1)?.partition
    };
    check_record_deletion(context, topic).map_err(|refusal| refusal.error)?;
    let log = partition.log();
    let offset = if offset == HIGH_WATERMARK {
        log.log_end_offset()
    } else {
        offset
    };
    if offset < 0 || offset > log.log_end_offset() {
        return Err(ResponseError::OffsetOutOfRange);
    }
    match tokio::time::timeout(timeout, partition.propose_log_start(offset)).await {
        Ok(Ok(moved)) => Ok(moved.log_start_offset),
        Ok(Err(ProposeError::Timeout)) | Err(_) => Err(ResponseError::RequestTimedOut),
        Ok(Err(ProposeError::Rejected(_))) => Err(ResponseError::PolicyViolation),
        Ok(Err(_)) => Err(ResponseError::NotLeaderOrFollower),
    }
}

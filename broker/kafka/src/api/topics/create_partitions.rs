//! CreatePartitions (versions 0 to 3).

use super::create_topics::CONCURRENT_TOPICS;
use super::mutation_quota::charge_added_partitions;
use crate::api::context::RequestContext;
use crate::api::repeated::take_repeated;
use crate::wire::layout::{BOOL, INT32, INT32S, Layout, STRING, Shape, shape, structs};
use crate::wire::text::text;
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use std::time::Duration;
use tidelog_broker_cluster::controller::changes::{create_partitions, leader_wait_limit};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::placement::PlannedReplicas;
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_replication::BrokerId;

/// First version whose clients understand THROTTLING_QUOTA_EXCEEDED (KIP-599).
const FIRST_WITH_QUOTA_ERROR: i16 = 3;

impl Layout for CreatePartitionsRequest {
    const LAYOUT: Shape = shape(
        2,
        &[structs(&[STRING, INT32, structs(&[INT32S])]), INT32, BOOL],
    );
}

pub async fn handle(
    context: &RequestContext,
    mut request: CreatePartitionsRequest,
    version: i16,
) -> CreatePartitionsResponse {
    let repeated = take_repeated(&mut request.topics, |t| t.name.clone());
    let strict_quota = version >= FIRST_WITH_QUOTA_ERROR;
    let options = (request.validate_only, leader_wait_limit(request.timeout_ms));
    let mut results = Vec::with_capacity(request.topics.len() + repeated.len());
    for chunk in request.topics.chunks(CONCURRENT_TOPICS) {
        let planned = PlannedReplicas::default();
        // Run concurrently, because each waits for the leaders of its new partitions.
        let each = chunk
            .iter()
            .map(|requested| grow(context, requested, strict_quota, options, &planned));
        for (requested, result) in chunk.iter().zip(join_all(each).await) {
            let response = CreatePartitionsTopicResult::default().with_name(requested.name.clone());
            results.push(match result {
                Ok(()) => response.with_error_message(None),
                Err(rejection) => response
                    .with_error_code(rejection.error.code())
                    .with_error_message(Some(text(rejection.message))),
            });
        }
    }
    results.extend(repeated.into_iter().map(|requested| {
        CreatePartitionsTopicResult::default()
            .with_name(requested.name)
            .with_error_code(ResponseError::InvalidRequest.code())
            .with_error_message(Some(text("Duplicate topic name.")))
    }));
    CreatePartitionsResponse::default().with_results(results)
}

async fn grow(
    context: &RequestContext,
    requested: &CreatePartitionsTopic,
    strict_quota: bool,
    (validate_only, limit): (bool, Duration),
    planned: &PlannedReplicas,
) -> Result<(), ApiError> {
    context.authorize(Operation::Alter, ResourceType::Topic, &requested.name)?;
    charge_added_partitions(context, (&requested.name, requested.count), strict_quota)?;
    if is_internal(&requested.name) {
        return Err(ApiError::new(
            ResponseError::InvalidTopicException,
            "Partitions cannot be added to an internal topic, because its partition count \
             determines the coordinator of each key.",
        ));
    }
    let assignments = requested.assignments.as_ref().map(|all| {
        let each = all.iter();
        each.map(|a| a.broker_ids.iter().map(|b| BrokerId(b.0)).collect())
            .collect()
    });
    let cluster = &context.broker.cluster;
    let (name, count) = (&requested.name, requested.count);
    create_partitions(
        cluster,
        name,
        count,
        assignments,
        validate_only,
        limit,
        planned,
    )
    .await
}

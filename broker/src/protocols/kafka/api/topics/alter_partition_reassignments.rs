//! AlterPartitionReassignments (versions 0 and 1): starts, changes and cancels reassignments.
//! Responds once the change is committed, without waiting for the data to be copied.

use crate::acl::Operation;
use crate::api_error::Refused;
use crate::controller::changes::alter_reassignments;
use crate::metadata::command::ReassignmentChange;
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::wire::layout::{
    BOOL, INT32, INT32S, Layout, STRING, Shape, shape, structs,
};
use crate::protocols::kafka::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};

impl Layout for AlterPartitionReassignmentsRequest {
    const LAYOUT: Shape = shape(
        0,
        &[
            INT32,
            BOOL.since(1),
            structs(&[STRING, structs(&[INT32, INT32S])]),
        ],
    );
}

pub async fn handle(
    context: &RequestContext,
    request: AlterPartitionReassignmentsRequest,
    version: i16,
) -> AlterPartitionReassignmentsResponse {
    if let Err(refused) = context.demand_of_cluster(Operation::Alter) {
        return refuse(request, refused);
    }
    // Before version 1 the replication factor could always be changed.
    let factor_may_change = version < 1 || request.allow_replication_factor_change;
    let mut changes = Vec::new();
    let image = context.broker.cluster.metadata.load_full();
    let mut topics: Vec<ReassignableTopicResponse> = Vec::new();
    // The position of each change's outcome in the response.
    let mut places = Vec::new();
    for asked in request.topics {
        let topic = image.topic(&asked.name);
        let mut partitions = Vec::new();
        for partition in asked.partitions {
            let mut response = ReassignablePartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_message(None);
            let target = partition
                .replicas
                .map(|r| r.iter().map(|b| b.0).collect::<Vec<i32>>());
            match (topic, target) {
                (None, _) => {
                    response.error_code = ResponseError::UnknownTopicOrPartition.code();
                    response.error_message = Some(text("Unable to find a topic of that name."));
                }
                // A cancellation is null, not an empty list.
                (Some(_), Some(target)) if target.is_empty() => {
                    response.error_code = ResponseError::InvalidReplicaAssignment.code();
                    response.error_message = Some(text(
                        "The manual partition assignment includes an empty replica list.",
                    ));
                }
                (Some(topic), target) => {
                    places.push((topics.len(), partitions.len()));
                    changes.push(ReassignmentChange {
                        topic_id: topic.id.as_bytes().to_vec(),
                        partition: partition.partition_index,
                        target: target.unwrap_or_default(),
                    });
                }
            }
            partitions.push(response);
        }
        let answered = ReassignableTopicResponse::default()
            .with_name(asked.name)
            .with_partitions(partitions);
        topics.push(answered);
    }
    let response = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(factor_may_change)
        .with_error_message(None);
    if !changes.is_empty() {
        match alter_reassignments(&context.broker.cluster, changes, factor_may_change).await {
            Ok(outcomes) => {
                for ((topic, partition), outcome) in places.into_iter().zip(outcomes) {
                    if let Err(Refused { error, message }) = outcome {
                        let answer = &mut topics[topic].partitions[partition];
                        answer.error_code = error.code();
                        answer.error_message = Some(text(message));
                    }
                }
            }
            Err(Refused { error, message }) => {
                return response
                    .with_error_code(error.code())
                    .with_error_message(Some(text(message)));
            }
        }
    }
    response.with_responses(topics)
}

/// Returns the same error for the request and all its partitions.
fn refuse(
    request: AlterPartitionReassignmentsRequest,
    refused: Refused,
) -> AlterPartitionReassignmentsResponse {
    let (code, message) = (refused.error.code(), Some(text(refused.message)));
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            ReassignablePartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code)
                .with_error_message(message.clone())
        });
        let partitions = partitions.collect();
        ReassignableTopicResponse::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    AlterPartitionReassignmentsResponse::default()
        .with_responses(topics.collect())
        .with_error_code(code)
        .with_error_message(message)
}

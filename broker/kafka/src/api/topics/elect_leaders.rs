//! ElectLeaders (versions 0 to 2): elects preferred leaders. Tidelog never performs an unclean
//! election.

use crate::api::context::RequestContext;
use crate::wire::layout::{INT8, INT32, INT32S, Layout, STRING, Shape, shape, structs};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{Outcome, TopicIndex};
use tidelog_broker_metadata::acl::Operation;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_services::housekeeping::preferred;

/// Kafka's `ElectionType`. Version 0 has only the first.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// First version with a top-level error code.
const FIRST_WITH_ERROR: i16 = 1;
/// The longest wait for an election, regardless of the request.
const WAIT_MAX_MS: i32 = 60_000;

impl Layout for ElectLeadersRequest {
    const LAYOUT: Shape = shape(2, &[INT8.since(1), structs(&[STRING, INT32S]), INT32]);
}

pub async fn handle(
    context: &RequestContext,
    request: ElectLeadersRequest,
    version: i16,
) -> ElectLeadersResponse {
    if let Err(rejection) = context.authorize_cluster(Operation::Alter) {
        return error_response(request, rejection, version);
    }
    if !matches!(request.election_type, PREFERRED | UNCLEAN) {
        return ElectLeadersResponse::default()
            .with_error_code(ResponseError::InvalidRequest.code());
    }
    let all = request.topic_partitions.is_none();
    let requested = partitions(context, &request);
    let outcomes = if request.election_type == UNCLEAN {
        requested.iter().map(|p| unclean(context, p)).collect()
    } else {
        let limit = Duration::from_millis(request.timeout_ms.clamp(0, WAIT_MAX_MS) as u64);
        preferred::elect(&context.broker.cluster, &requested, limit).await
    };
    let mut by_topic: BTreeMap<String, Vec<PartitionResult>> = BTreeMap::new();
    for (partition, outcome) in requested.into_iter().zip(outcomes) {
        // A request for all partitions reports only those that needed an election.
        if all && outcome == Err(ResponseError::ElectionNotNeeded) {
            continue;
        }
        let results = by_topic.entry(partition.topic).or_default();
        results.push(result(partition.partition, outcome));
    }
    ElectLeadersResponse::default().with_replica_election_results(
        by_topic
            .into_iter()
            .map(|(topic, results)| {
                ReplicaElectionResult::default()
                    .with_topic(TopicName(text(topic)))
                    .with_partition_result(results)
            })
            .collect(),
    )
}

/// Returns the same error for all requested partitions.
fn error_response(
    request: ElectLeadersRequest,
    rejection: ApiError,
    version: i16,
) -> ElectLeadersResponse {
    let code = rejection.error.code();
    let message = text(rejection.message);
    let topics = request.topic_partitions.into_iter().flatten().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            PartitionResult::default()
                .with_partition_id(*partition)
                .with_error_code(code)
                .with_error_message(Some(message.clone()))
        });
        let partitions = partitions.collect();
        ReplicaElectionResult::default()
            .with_topic(topic.topic)
            .with_partition_result(partitions)
    });
    ElectLeadersResponse::default()
        .with_error_code(if version >= FIRST_WITH_ERROR { code } else { 0 })
        .with_replica_election_results(topics.collect())
}

/// The requested partitions, or all partitions.
fn partitions(context: &RequestContext, request: &ElectLeadersRequest) -> Vec<TopicIndex> {
    let topic_index = |topic: &str, partition| TopicIndex {
        topic: topic.to_owned(),
        partition,
    };
    match &request.topic_partitions {
        Some(topics) => topics
            .iter()
            .flat_map(|t| t.partitions.iter().map(move |p| topic_index(&t.topic, *p)))
            .collect(),
        None => {
            let image = context.broker.cluster.metadata.load();
            let topics = image.topics.values();
            topics
                .flat_map(|t| (0..t.partitions.len()).map(move |p| topic_index(&t.name, p as i32)))
                .collect()
        }
    }
}

/// Always fails. With a leader no election is needed, and without one any candidate might lack
/// acknowledged records.
fn unclean(context: &RequestContext, requested: &TopicIndex) -> Outcome {
    let image = context.broker.cluster.metadata.load();
    let meta = image
        .topic(&requested.topic)
        .and_then(|topic| {
            topic
                .partitions
                .get(usize::try_from(requested.partition).ok()?)
        })
        .ok_or(ResponseError::UnknownTopicOrPartition)?;
    Err(match context.broker.cluster.node.leader_of(meta.group) {
        Some(_) => ResponseError::ElectionNotNeeded,
        None => ResponseError::EligibleLeadersNotAvailable,
    })
}

fn result(partition: i32, outcome: Outcome) -> PartitionResult {
    let result = PartitionResult::default().with_partition_id(partition);
    let Err(error) = outcome else {
        return result.with_error_message(None);
    };
    let message = match error {
        ResponseError::UnknownTopicOrPartition => "No such topic or partition.",
        ResponseError::ElectionNotNeeded => "Leader election not needed for topic partition.",
        ResponseError::PreferredLeaderNotAvailable => {
            "The preferred replica is not alive, or has not caught up."
        }
        ResponseError::EligibleLeadersNotAvailable => {
            "A majority of the replicas is needed: unclean elections are not supported."
        }
        _ => "The preferred replica is not the leader yet.",
    };
    result
        .with_error_code(error.code())
        .with_error_message(Some(text(message)))
}

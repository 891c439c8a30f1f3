//! ListPartitionReassignments (version 0): lists the reassignments in progress.

use crate::api::context::RequestContext;
use crate::wire::layout::{INT32, INT32S, Layout, STRING, Shape, shape, structs};
use crate::wire::text::text;
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    BrokerId, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};
use std::collections::HashSet;
use tidelog_broker_metadata::acl::Operation;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::PartitionMeta;

impl Layout for ListPartitionReassignmentsRequest {
    const LAYOUT: Shape = shape(0, &[INT32, structs(&[STRING, INT32S])]);
}

pub async fn handle(
    context: &RequestContext,
    request: ListPartitionReassignmentsRequest,
    _version: i16,
) -> ListPartitionReassignmentsResponse {
    if let Err(rejection) = context.authorize_cluster(Operation::Describe) {
        return error_response(request, rejection);
    }
    let image = context.broker.cluster.metadata.load_full();
    let mut topics = Vec::new();
    let requested = request.topics.as_ref().map(|topics| {
        let each = topics.iter().flat_map(|topic| {
            let indexes = topic.partition_indexes.iter();
            indexes.map(|index| (topic.name.as_str(), *index))
        });
        each.collect::<HashSet<_>>()
    });
    for topic in image.topics.values() {
        let ongoing: Vec<_> = topic
            .partitions
            .iter()
            .enumerate()
            .map(|(index, partition)| (index as i32, partition))
            .filter(|(index, partition)| {
                partition.reassignment.is_some()
                    && requested
                        .as_ref()
                        .is_none_or(|requested| requested.contains(&(&*topic.name, *index)))
            })
            .map(|(index, partition)| describe(index, partition))
            .collect();
        if !ongoing.is_empty() {
            let named = OngoingTopicReassignment::default()
                .with_name(TopicName(text(topic.name.clone())))
                .with_partitions(ongoing);
            topics.push(named);
        }
    }
    ListPartitionReassignmentsResponse::default()
        .with_error_message(None)
        .with_topics(topics)
}

/// An error response. As in Kafka, it lists the requested partitions without replicas.
fn error_response(
    request: ListPartitionReassignmentsRequest,
    rejection: ApiError,
) -> ListPartitionReassignmentsResponse {
    let topics = request.topics.into_iter().flatten().map(|topic| {
        let partitions = topic.partition_indexes.iter();
        let partitions =
            partitions.map(|p| OngoingPartitionReassignment::default().with_partition_index(*p));
        let partitions = partitions.collect();
        OngoingTopicReassignment::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    ListPartitionReassignmentsResponse::default()
        .with_topics(topics.collect())
        .with_error_code(rejection.error.code())
        .with_error_message(Some(text(rejection.message)))
}

fn describe(index: i32, partition: &PartitionMeta) -> OngoingPartitionReassignment {
    let ids = |brokers: &[tidelog_replication::BrokerId]| -> Vec<BrokerId> {
        brokers.iter().map(|b| BrokerId(b.0)).collect()
    };
    OngoingPartitionReassignment::default()
        .with_partition_index(index)
        .with_replicas(ids(&partition.replicas))
        .with_adding_replicas(ids(&partition.adding()))
        .with_removing_replicas(ids(&partition.removing()))
}

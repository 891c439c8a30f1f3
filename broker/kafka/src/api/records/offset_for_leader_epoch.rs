//! OffsetForLeaderEpoch (KIP-320): returns the end offset of an epoch, so that a client can detect
//! truncation.

use crate::api::context::RequestContext;
use crate::wire::layout::{INT32, Layout, STRING, Shape, shape, structs};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use tidelog_broker_cluster::partitions::find::{LocalReplica, find_leader, find_topic};
use tidelog_broker_metadata::acl::{CLUSTER, Operation, ResourceType};

/// An unknown epoch, which has no end offset.
const NO_EPOCH: i32 = -1;

type Replica = Result<LocalReplica, ResponseError>;

impl Layout for OffsetForLeaderEpochRequest {
    const LAYOUT: Shape = shape(
        4,
        &[
            INT32.since(3),
            structs(&[STRING, structs(&[INT32, INT32, INT32])]),
        ],
    );
}

pub async fn handle(
    context: &RequestContext,
    request: OffsetForLeaderEpochRequest,
    _version: i16,
) -> OffsetForLeaderEpochResponse {
    let mut replicas = find_replicas(context, &request);
    confirm_leaders(context, &request, &mut replicas).await;
    let mut replicas = replicas.into_iter();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(replicas.by_ref());
        let partitions = partitions.map(|(requested, replica)| epoch_end(requested, replica));
        OffsetForLeaderTopicResult::default()
            .with_partitions(partitions.collect())
            .with_topic(topic.topic)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

/// Returns the leader's replica of each requested partition, in the order of the request.
fn find_replicas(context: &RequestContext, request: &OffsetForLeaderEpochRequest) -> Vec<Replica> {
    let cluster = &context.broker.cluster;
    let image = cluster.metadata.load();
    // ClusterAction suffices, because in Kafka only brokers originally used this API.
    let is_broker =
        context.is_authorized_unaudited(Operation::ClusterAction, ResourceType::Cluster, CLUSTER);
    let mut replicas = Vec::new();
    for requested in &request.topics {
        let name = &requested.topic;
        let is_allowed =
            is_broker || context.is_authorized(Operation::Describe, ResourceType::Topic, name);
        replicas.extend(requested.partitions.iter().map(|partition| {
            if !is_allowed {
                return Err(ResponseError::TopicAuthorizationFailed);
            }
            let topic = find_topic(&image, name, None)?;
            let epoch = partition.current_leader_epoch;
            Ok(find_leader(cluster, &topic, partition.partition, epoch)?)
        }));
    }
    replicas
}

/// Rejects the requests for the current or a later epoch unless this broker still leads. A leader
/// that was replaced may not have applied all records of its own epoch, and a consumer that has read
/// them from the successor would take the lower end offset for a truncation.
async fn confirm_leaders(
    context: &RequestContext,
    request: &OffsetForLeaderEpochRequest,
    replicas: &mut [Replica],
) {
    let requested = request.topics.iter().flat_map(|topic| &topic.partitions);
    let (mut positions, mut led) = (Vec::new(), Vec::new());
    for (position, (requested, replica)) in requested.zip(&*replicas).enumerate() {
        if let Ok(replica) = replica
            && requested.leader_epoch >= replica.epoch
            && !replica.partition.holds_lease(replica.epoch)
        {
            positions.push(position);
            led.push((&*replica.partition, replica.epoch));
        }
    }
    if led.is_empty() {
        return;
    }
    let confirmed = context.broker.cluster.node.confirm_leaders(&led).await;
    for (position, is_confirmed) in positions.into_iter().zip(confirmed) {
        if !is_confirmed {
            replicas[position] = Err(ResponseError::NotLeaderOrFollower);
        }
    }
}

fn epoch_end(requested: &OffsetForLeaderPartition, replica: Replica) -> EpochEndOffset {
    let unknown = EpochEndOffset::default()
        .with_partition(requested.partition)
        .with_leader_epoch(NO_EPOCH)
        .with_end_offset(-1);
    let replica = match replica {
        Ok(_) if requested.leader_epoch == NO_EPOCH => return unknown,
        Ok(replica) => replica,
        Err(error) => return unknown.with_error_code(error.code()),
    };
    let log = replica.partition.log();
    match log.epoch_end_offset(requested.leader_epoch, replica.epoch) {
        Some((epoch, offset)) => unknown.with_leader_epoch(epoch).with_end_offset(offset),
        None => unknown,
    }
}

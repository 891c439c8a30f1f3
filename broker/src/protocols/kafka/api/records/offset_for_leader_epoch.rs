//! OffsetForLeaderEpoch (KIP-320): returns the end offset of an epoch, so that a client can detect
//! truncation.

use crate::acl::{CLUSTER, Operation, ResourceType};
use crate::partitions::find::{find_leader, find_topic};
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::wire::layout::{INT32, Layout, STRING, Shape, shape, structs};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};

/// An unknown epoch, which has no end offset.
const NO_EPOCH: i32 = -1;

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
    let image = context.broker.cluster.metadata.load();
    // ClusterAction suffices, because in Kafka only brokers originally used this API.
    let is_broker =
        context.is_authorized_unaudited(Operation::ClusterAction, ResourceType::Cluster, CLUSTER);
    let topics = request
        .topics
        .into_iter()
        .map(|requested| {
            let is_allowed = is_broker
                || context.is_authorized(
                    Operation::Describe,
                    ResourceType::Topic,
                    &requested.topic,
                );
            let partitions = requested
                .partitions
                .iter()
                .map(|p| {
                    let end = EpochEndOffset::default()
                        .with_partition(p.partition)
                        .with_leader_epoch(NO_EPOCH)
                        .with_end_offset(-1);
                    if !is_allowed {
                        let denied = ResponseError::TopicAuthorizationFailed;
                        return end.with_error_code(denied.code());
                    }
                    let found = find_topic(&image, &requested.topic, None).and_then(|t| {
                        find_leader(
                            &context.broker.cluster,
                            &t,
                            p.partition,
                            p.current_leader_epoch,
                        )
                    });
                    match found {
                        Ok(_) if p.leader_epoch == NO_EPOCH => end,
                        Ok(found) => {
                            let log = found.partition.log();
                            match log.epoch_end_offset(p.leader_epoch, found.epoch) {
                                Some((epoch, offset)) => {
                                    end.with_leader_epoch(epoch).with_end_offset(offset)
                                }
                                None => end,
                            }
                        }
                        Err(error) => end.with_error_code(ResponseError::from(error).code()),
                    }
                })
                .collect();
            OffsetForLeaderTopicResult::default()
                .with_topic(requested.topic)
                .with_partitions(partitions)
        })
        .collect();
    OffsetForLeaderEpochResponse::default().with_topics(topics)
}

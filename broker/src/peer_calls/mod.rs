//! What brokers ask each other besides replication, over the stream that replication keeps to each
//! peer ([`tidelog_replication::Calls`]).
//!
//! Not over the Kafka protocol: that stream is there, reconnects by itself, knows who is at its
//! other end, and needs no rights that clients could have as well.

mod figures;
mod messages;
mod queues;

pub use figures::{
    AskFigures, FiguresAsked, ReplicasAsked, ToldFigures, ToldLag, ToldReplica, ToldSeries,
    ToldStuck, ToldTraffic,
};
pub use messages::{
    AddPartitions, AppendLetters, AskAsClient, AskRest, DescribeQuorum, ElectPreferred, GroupSize,
    PeerCall, PeerReply, PeerRequest, QuorumRecord, ReplicaRecord, ReplicaSizes, Told, TopicIndex,
    WriteMarkers,
};
pub use queues::{AskQueue, AskQueues, Offsets, QueueAsked, ToldQueue, ToldTopic, UseTopic};

use crate::cluster::Cluster;
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use std::time::Duration;
use tidelog_replication::BrokerId;

pub type Outcome = Result<(), ResponseError>;

/// Asks `to`.
///
/// # Errors
/// `NETWORK_EXCEPTION` when there is no reply that can be understood.
pub async fn call(
    cluster: &Cluster,
    to: BrokerId,
    call: PeerCall,
    count: usize,
    limit: Duration,
) -> Result<Vec<Outcome>, ResponseError> {
    let reply = ask(cluster, to, call, limit).await?;
    if reply.codes.len() != count {
        return Err(ResponseError::NetworkException);
    }
    Ok(reply.codes.into_iter().map(outcome).collect())
}

/// Asks `to`, for the whole reply.
///
/// # Errors
/// `NETWORK_EXCEPTION` when there is no reply that can be understood.
pub async fn ask(
    cluster: &Cluster,
    to: BrokerId,
    call: PeerCall,
    limit: Duration,
) -> Result<PeerReply, ResponseError> {
    let request = PeerRequest { call: Some(call) };
    let reply = cluster
        .node
        .call(to, request.encode_to_vec().into(), limit)
        .await
        .map_err(|error| {
            tracing::debug!("call to another broker: {error}");
            ResponseError::NetworkException
        })?;
    PeerReply::decode(reply).map_err(|_| ResponseError::NetworkException)
}

/// What a code of Kafka's means; 0 is success.
///
/// # Errors
/// What it stands for.
pub fn outcome(code: i32) -> Outcome {
    match i16::try_from(code).ok().map(ResponseError::try_from_code) {
        Some(None) if code == 0 => Ok(()),
        Some(Some(error)) => Err(error),
        _ => Err(ResponseError::UnknownServerError),
    }
}

//! Asks a leader where leader epochs end in its log (OffsetForLeaderEpoch, KIP-320).

use super::partition::Position;
use crate::TopicPartition;
use crate::cluster::{Cluster, Lane};
use crate::error::{Error, Result};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{BrokerId, OffsetForLeaderEpochRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, HashMap};

/// Earlier versions need the permissions of a broker.
const FIRST_VERSION_FOR_CONSUMERS: i16 = 3;

#[derive(Debug)]
pub(super) struct EpochQuery {
    /// The partition's ID in the fetcher.
    pub id: u64,
    pub topic_partition: TopicPartition,
    /// The epoch of the leader that is asked.
    pub leader_epoch: i32,
    /// The epoch whose end is requested.
    pub epoch: i32,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum EpochEnd {
    /// The leader's log continues with a later epoch, or ends, at this position.
    At(Position),
    /// The leader has never reached the epoch.
    Unknown,
    /// The broker is older than Kafka 2.3.
    Unsupported,
}

/// Sends one request, without retries. Returns a result for each query.
pub(super) async fn find(
    cluster: &Cluster,
    leader: i32,
    queries: Vec<EpochQuery>,
) -> Vec<(EpochQuery, Result<EpochEnd>)> {
    let ends = match request(cluster, leader, &queries).await {
        Ok(ends) => ends,
        Err(Error::Unsupported { .. }) => vec![Ok(EpochEnd::Unsupported); queries.len()],
        Err(error) => vec![Err(error); queries.len()],
    };
    queries.into_iter().zip(ends).collect()
}

async fn request(
    cluster: &Cluster,
    leader: i32,
    queries: &[EpochQuery],
) -> Result<Vec<Result<EpochEnd>>> {
    // As with metadata, a hung broker must be noticed quickly, because the partitions may have moved.
    let connection = cluster.broker(leader, Lane::Metadata).await?;
    let version = connection.version::<OffsetForLeaderEpochRequest>(i16::MAX)?;
    if version < FIRST_VERSION_FOR_CONSUMERS {
        return Ok(vec![Ok(EpochEnd::Unsupported); queries.len()]);
    }
    let mut topics: BTreeMap<&str, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
    for query in queries {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(query.topic_partition.partition)
            .with_current_leader_epoch(query.leader_epoch)
            .with_leader_epoch(query.epoch);
        topics
            .entry(&query.topic_partition.topic)
            .or_default()
            .push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        OffsetForLeaderTopic::default()
            .with_topic(TopicName(StrBytes::from_string(name.to_owned())))
            .with_partitions(partitions)
    });
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(topics.collect());
    let limit = cluster.config().metadata_timeout;
    let response = connection.send(version, &request, limit).await?;
    let mut ends = HashMap::new();
    for topic in &response.topics {
        let partitions = topic.partitions.iter();
        ends.extend(partitions.map(|end| ((topic.topic.as_str(), end.partition), end)));
    }
    let results = queries.iter().map(|query| {
        let partition = &query.topic_partition;
        let end = ends.get(&(&*partition.topic, partition.partition));
        let end = end.ok_or_else(|| Error::Malformed {
            address: connection.address().clone(),
            reason: format!("received no end of the leader epoch for {partition}"),
        })?;
        Error::check(
            format!("validate the position in {partition}"),
            end.error_code,
            None,
        )?;
        Ok(if end.end_offset < 0 || end.leader_epoch < 0 {
            EpochEnd::Unknown
        } else {
            EpochEnd::At(Position {
                offset: end.end_offset,
                epoch: end.leader_epoch,
            })
        })
    });
    Ok(results.collect())
}

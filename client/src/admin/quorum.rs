//! Describes the metadata quorum: its voters and their replication progress.

use super::{Admin, missing_from_response, text};
use crate::attempt::DESCRIBE_QUORUM;
use crate::boxed;
use crate::error::{Error, Result};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_quorum_response::ReplicaState;
use kafka_protocol::messages::{DescribeQuorumRequest, TopicName};

const METADATA_TOPIC: &str = "__cluster_metadata";

/// A replica of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumReplica {
    /// The ID of the broker that hosts the replica.
    pub id: i32,
    /// The log end offset, or `None` until the leader has heard from the replica.
    pub log_end: Option<i64>,
    /// When the replica last responded to the leader, in milliseconds since the Unix epoch.
    pub last_fetch_ms: Option<i64>,
    /// When the replica was last caught up with the leader, in milliseconds since the Unix epoch.
    pub last_caught_up_ms: Option<i64>,
}

/// The metadata quorum as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MetadataQuorum {
    /// The leader's broker ID.
    pub leader: i32,
    /// The Raft term, which increases with every election.
    pub leader_epoch: i32,
    /// Records below this offset are committed.
    pub high_watermark: i64,
    /// The voters. Commits and elections require a majority of them.
    pub voters: Vec<QuorumReplica>,
    /// The non-voting replicas.
    pub observers: Vec<QuorumReplica>,
}

fn non_negative(value: i64) -> Option<i64> {
    (value >= 0).then_some(value)
}

fn replicas(states: Vec<ReplicaState>) -> Vec<QuorumReplica> {
    let convert = |state: ReplicaState| QuorumReplica {
        id: state.replica_id.0,
        log_end: non_negative(state.log_end_offset),
        last_fetch_ms: non_negative(state.last_fetch_timestamp),
        last_caught_up_ms: non_negative(state.last_caught_up_timestamp),
    };
    states.into_iter().map(convert).collect()
}

impl Admin {
    /// Describes the metadata quorum and each replica's progress.
    ///
    /// # Errors
    /// Fails if no leader can be reached before the call's deadline.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_quorum(&self) -> Result<MetadataQuorum> {
        let topic = TopicData::default()
            .with_topic_name(TopicName(text(METADATA_TOPIC)))
            .with_partitions(vec![PartitionData::default().with_partition_index(0)]);
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        let operation = DESCRIBE_QUORUM;
        let mut retry = self.cluster.retry(operation);
        loop {
            let attempt = async {
                let connection = self.cluster.any().await?;
                let deadline = retry.deadline();
                let response = self.cluster.send(&connection, &request, deadline).await?;
                Error::check(
                    operation,
                    response.error_code,
                    response.error_message.as_deref(),
                )?;
                let mut topics = response.topics.into_iter();
                let partition = topics.next().and_then(|t| t.partitions.into_iter().next());
                let partition =
                    partition.ok_or_else(|| missing_from_response(&connection, METADATA_TOPIC))?;
                let message = partition.error_message.as_deref();
                Error::check(operation, partition.error_code, message)?;
                Ok(partition)
            };
            match attempt.await {
                Ok(partition) => {
                    return Ok(MetadataQuorum {
                        leader: partition.leader_id.0,
                        leader_epoch: partition.leader_epoch,
                        high_watermark: partition.high_watermark,
                        voters: replicas(partition.current_voters),
                        observers: replicas(partition.observers),
                    });
                }
                Err(error) => retry.pause(error).await?,
            }
        }
    }
}

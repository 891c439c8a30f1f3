//! The state of the metadata quorum, as reported by its leader.

use crate::cluster::Cluster;
use crate::rpc::{self, DescribeQuorum, PeerCall, QuorumRecord, ReplicaRecord};
use kafka_protocol::error::ResponseError;
use std::time::Duration;
use tidelog_replication::{Quorum, QuorumReplica};

const RPC_TIMEOUT: Duration = Duration::from_secs(2);

impl ReplicaRecord {
    fn of(replica: &QuorumReplica) -> ReplicaRecord {
        ReplicaRecord {
            broker: replica.broker.0,
            log_end: replica.log_end,
            heard_ms: replica.last_response_ms,
            caught_up_ms: replica.caught_up_ms,
        }
    }
}

impl QuorumRecord {
    fn of(quorum: &Quorum) -> QuorumRecord {
        QuorumRecord {
            leader: quorum.leader.0,
            epoch: quorum.epoch,
            high_watermark: quorum.high_watermark,
            voters: quorum.voters.iter().map(ReplicaRecord::of).collect(),
            observers: quorum.observers.iter().map(ReplicaRecord::of).collect(),
        }
    }
}

/// The quorum state. `None` unless this broker is the metadata leader.
pub async fn describe_local(cluster: &Cluster) -> Option<QuorumRecord> {
    let quorum = cluster.node.quorum().await?;
    Some(QuorumRecord::of(&quorum))
}

/// Gets the quorum state from the metadata leader.
///
/// # Errors
/// `NOT_LEADER_OR_FOLLOWER` while no leader is backed by a majority.
pub async fn describe(cluster: &Cluster) -> Result<QuorumRecord, ResponseError> {
    let no_leader = ResponseError::NotLeaderOrFollower;
    let leader = cluster.node.metadata_leader().ok_or(no_leader)?;
    if leader == cluster.id {
        return describe_local(cluster).await.ok_or(no_leader);
    }
    let call = PeerCall::DescribeQuorum(DescribeQuorum {});
    let reply = rpc::send(cluster, leader, call, RPC_TIMEOUT).await;
    reply.ok().and_then(|reply| reply.quorum).ok_or(no_leader)
}

//! Preferred leader election, for partitions led by any broker.

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::rpc::{self, ElectPreferred, Outcome, PeerCall, TopicIndex};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_replication::{BrokerId, GroupId, LeaderTransferError};

/// Extra time for a leader's response, beyond the time that its replicas get to catch up.
const RPC_MARGIN: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The action for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// No election, with Kafka's error code for the reason.
    Rejected(ResponseError),
    /// `leader` transfers leadership to `preferred`.
    Transfer {
        group: GroupId,
        leader: BrokerId,
        preferred: BrokerId,
    },
}

/// Chooses the action for one partition, following Kafka's `ReplicationControlManager.electLeader`.
pub fn plan(
    image: &MetadataImage,
    topic: &str,
    partition: i32,
    leader_of: impl Fn(GroupId) -> Option<BrokerId>,
    is_alive: impl Fn(BrokerId) -> bool,
) -> Step {
    let found = image.topic(topic).and_then(|topic| {
        let index = usize::try_from(partition).ok()?;
        topic.partitions.get(index)
    });
    let Some(meta) = found else {
        return Step::Rejected(ResponseError::UnknownTopicOrPartition);
    };
    let leader = leader_of(meta.group);
    match (leader, meta.replicas.first().copied()) {
        (Some(leader), Some(preferred)) if leader == preferred => {
            Step::Rejected(ResponseError::ElectionNotNeeded)
        }
        (Some(leader), Some(preferred)) if is_alive(preferred) => Step::Transfer {
            group: meta.group,
            leader,
            preferred,
        },
        // A Raft group without a leader is already holding an election, and may lack a majority.
        _ => Step::Rejected(ResponseError::PreferredLeaderNotAvailable),
    }
}

/// Elects the preferred leaders of `partitions` and waits up to `limit` for them to take over.
/// Returns one outcome per partition, in order.
pub async fn elect(cluster: &Cluster, partitions: &[TopicIndex], limit: Duration) -> Vec<Outcome> {
    let deadline = Instant::now() + limit;
    let image = cluster.metadata.load_full();
    let mut alive = cluster.node.alive_brokers();
    let in_maintenance = image.in_maintenance();
    alive.retain(|id| !in_maintenance.contains(id));
    let leader_of = |group| cluster.node.leader_of(group).map(|info| info.leader);
    let steps: Vec<Step> = partitions
        .iter()
        .map(|requested| {
            let is_alive = |id| alive.contains(&id);
            plan(
                &image,
                &requested.topic,
                requested.partition,
                leader_of,
                is_alive,
            )
        })
        .collect();
    let mut by_leader: BTreeMap<BrokerId, Vec<usize>> = BTreeMap::new();
    for (at, step) in steps.iter().enumerate() {
        if let Step::Transfer { leader, .. } = step {
            by_leader.entry(*leader).or_default().push(at);
        }
    }
    let mut outcomes: Vec<Outcome> = steps
        .iter()
        .map(|step| match step {
            Step::Rejected(error) => Err(*error),
            Step::Transfer { .. } => Ok(()),
        })
        .collect();
    let requested = by_leader.into_iter().map(|(leader, indexes)| async move {
        let requested = indexes.iter().map(|at| partitions[*at].clone()).collect();
        let responses = request_transfers(cluster, leader, requested, limit).await;
        indexes.into_iter().zip(responses)
    });
    for (at, outcome) in join_all(requested).await.into_iter().flatten() {
        outcomes[at] = outcome;
    }
    await_transfers(cluster, &steps, &mut outcomes, deadline).await;
    outcomes
}

async fn request_transfers(
    cluster: &Cluster,
    leader: BrokerId,
    partitions: Vec<TopicIndex>,
    limit: Duration,
) -> Vec<Outcome> {
    let count = partitions.len();
    let elect = ElectPreferred {
        partitions,
        timeout_ms: limit.as_millis() as u32,
    };
    if leader == cluster.id {
        return transfer_local(cluster, elect).await;
    }
    let call = PeerCall::ElectPreferred(elect);
    rpc::call(cluster, leader, call, count, limit + RPC_MARGIN)
        .await
        // The leader may be failing. A retry will find its successor.
        .unwrap_or_else(|_| vec![Err(ResponseError::PreferredLeaderNotAvailable); count])
}

/// Transfers leadership of partitions that this broker leads.
pub async fn transfer_local(cluster: &Cluster, elect: ElectPreferred) -> Vec<Outcome> {
    let limit = Duration::from_millis(u64::from(elect.timeout_ms));
    let image = cluster.metadata.load_full();
    let transfer = |requested: TopicIndex| {
        let found = image.topic(&requested.topic).and_then(|topic| {
            let index = usize::try_from(requested.partition).ok()?;
            let meta = topic.partitions.get(index)?;
            Some((meta.group, meta.replicas.first().copied()?))
        });
        async move {
            let (group, preferred) = found.ok_or(ResponseError::UnknownTopicOrPartition)?;
            match cluster
                .node
                .transfer_leadership(group, preferred, limit)
                .await
            {
                Ok(()) => Ok(()),
                Err(LeaderTransferError::NotLeader) => Err(ResponseError::NotLeaderOrFollower),
                Err(LeaderTransferError::NotAvailable) => {
                    Err(ResponseError::PreferredLeaderNotAvailable)
                }
            }
        }
    };
    join_all(elect.partitions.into_iter().map(transfer)).await
}

/// Waits for the transfers to complete. A transfer that misses the deadline is an error.
async fn await_transfers(
    cluster: &Cluster,
    steps: &[Step],
    outcomes: &mut [Outcome],
    deadline: Instant,
) {
    let mut changes = cluster.node.watch_leaders();
    loop {
        changes.borrow_and_update();
        let left = deadline.saturating_duration_since(Instant::now());
        let mut is_pending = false;
        for (step, outcome) in steps.iter().zip(outcomes.iter_mut()) {
            if let (
                Step::Transfer {
                    group, preferred, ..
                },
                Ok(()) | Err(ResponseError::NotLeaderOrFollower),
            ) = (step, &*outcome)
            {
                let leads = cluster
                    .node
                    .leader_of(*group)
                    .is_some_and(|info| info.leader == *preferred);
                if leads {
                    *outcome = Ok(());
                } else if left.is_zero() {
                    *outcome = Err(ResponseError::RequestTimedOut);
                } else {
                    is_pending = true;
                }
            }
        }
        if !is_pending {
            return;
        }
        let _ = tokio::time::timeout(left.min(POLL_INTERVAL), changes.changed()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tidelog_broker_metadata::metadata::image::{PartitionMeta, Topic};

    fn planned(leader: Option<i32>, alive: &[i32], partition: i32) -> Step {
        let mut image = MetadataImage::default();
        let topic = Topic {
            name: "t".to_owned(),
            id: uuid::Uuid::nil(),
            partitions: vec![PartitionMeta::new(
                GroupId(7),
                vec![BrokerId(1), BrokerId(2)],
            )],
            configs: BTreeMap::new(),
            first_sequences: false,
            remote: None,
        };
        image.topics.insert("t".to_owned(), Arc::new(topic));
        let leader = leader.map(BrokerId);
        plan(
            &image,
            "t",
            partition,
            |_| leader,
            |id| alive.contains(&id.0),
        )
    }

    #[test]
    fn only_a_live_preferred_replica_that_is_not_the_leader_is_elected() {
        let rejected = |error| Step::Rejected(error);
        assert_eq!(
            planned(Some(2), &[1, 2], 0),
            Step::Transfer {
                group: GroupId(7),
                leader: BrokerId(2),
                preferred: BrokerId(1),
            }
        );
        let not_needed = rejected(ResponseError::ElectionNotNeeded);
        assert_eq!(planned(Some(1), &[1, 2], 0), not_needed);
        let unavailable = rejected(ResponseError::PreferredLeaderNotAvailable);
        assert_eq!(planned(Some(2), &[2], 0), unavailable);
        assert_eq!(planned(None, &[1, 2], 0), unavailable);
        let unknown = rejected(ResponseError::UnknownTopicOrPartition);
        assert_eq!(planned(Some(2), &[1, 2], 1), unknown);
        assert_eq!(planned(Some(2), &[1, 2], -1), unknown);
    }
}

//! Requests to a transactional id's coordinator, which may be on another broker.

use super::state::{Identity, TopicPartition};
use super::{Request, Response, TransactionShard};
use crate::Coordinator;
use crate::topic::partition_for;
use kafka_protocol::error::ResponseError;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::rpc::{self, AddPartitions, Outcome, PeerCall, TopicIndex};
use tidelog_broker_metadata::topic_name::TRANSACTION_STATE;
use tidelog_replication::BrokerId;
use tidelog_values::backoff::Backoff;
use tokio::time::Instant;

/// Timeout for one call to another broker.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_MIN: Duration = Duration::from_millis(2);
const RETRY_MAX: Duration = Duration::from_millis(50);

/// Backoff between requests to a coordinator that is moving or is still completing the previous
/// transaction.
pub struct Retry {
    backoff: Backoff,
    deadline: Instant,
}

impl Retry {
    pub fn until(deadline: Instant) -> Retry {
        Retry {
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
            deadline,
        }
    }

    /// Sleeps before a retry if `error` is transient. Returns `false` if it is not, or if the
    /// deadline would pass.
    pub async fn after(&mut self, error: ResponseError) -> bool {
        if !is_transient(error) || Instant::now() + self.backoff.peek() >= self.deadline {
            return false;
        }
        tokio::time::sleep(self.backoff.next_delay()).await;
        true
    }
}

/// Adds partitions to a transaction or, with `verify_only`, checks that they are part of it.
/// Returns the outcome for each in order.
pub async fn add(
    transactions: &Coordinator<TransactionShard>,
    id: &str,
    owner: Identity,
    partitions: Vec<TopicPartition>,
    verify_only: bool,
) -> Vec<Outcome> {
    let count = partitions.len();
    add_anywhere(transactions, id, owner, partitions, verify_only)
        .await
        .unwrap_or_else(|error| vec![Err(error); count])
}

/// Whether the error is transient, so that a retry may succeed soon.
pub fn is_transient(error: ResponseError) -> bool {
    matches!(
        error,
        ResponseError::ConcurrentTransactions
            | ResponseError::NotCoordinator
            | ResponseError::CoordinatorLoadInProgress
            | ResponseError::CoordinatorNotAvailable
            | ResponseError::NetworkException
    )
}

/// The broker that coordinates a transactional id.
///
/// # Errors
/// `COORDINATOR_NOT_AVAILABLE` while its partition does not exist or has no leader.
pub fn coordinator_of(cluster: &Cluster, id: &str) -> Result<BrokerId, ResponseError> {
    let image = cluster.metadata.load();
    let led = image.topic(TRANSACTION_STATE).and_then(|topic| {
        let index = partition_for(id, topic.partitions.len());
        cluster.node.leader_of(topic.partitions[index].group)
    });
    Ok(led.ok_or(ResponseError::CoordinatorNotAvailable)?.leader)
}

async fn add_anywhere(
    transactions: &Coordinator<TransactionShard>,
    id: &str,
    owner: Identity,
    partitions: Vec<TopicPartition>,
    verify_only: bool,
) -> Result<Vec<Outcome>, ResponseError> {
    let cluster = &transactions.cluster;
    let leader = coordinator_of(cluster, id)?;
    if leader == cluster.id {
        return Ok(add_local(transactions, id, owner, partitions, verify_only).await);
    }
    let count = partitions.len();
    let call = PeerCall::AddPartitions(AddPartitions {
        transactional_id: id.to_owned(),
        producer_id: owner.0,
        producer_epoch: i32::from(owner.1),
        partitions: partitions
            .into_iter()
            .map(|(topic, partition)| TopicIndex { topic, partition })
            .collect(),
        verify_only,
    });
    rpc::call(cluster, leader, call, count, CALL_TIMEOUT).await
}

/// Handles a call from another broker.
pub async fn handle_add(
    transactions: &Coordinator<TransactionShard>,
    add: AddPartitions,
) -> Vec<Outcome> {
    let owner = (add.producer_id, add.producer_epoch as i16);
    let partitions = add.partitions.into_iter();
    let partitions = partitions.map(|p| (p.topic, p.partition)).collect();
    add_local(
        transactions,
        &add.transactional_id,
        owner,
        partitions,
        add.verify_only,
    )
    .await
}

/// Like [`add`], without retries, when this broker is the coordinator.
pub async fn add_local(
    transactions: &Coordinator<TransactionShard>,
    id: &str,
    owner: Identity,
    partitions: Vec<TopicPartition>,
    verify_only: bool,
) -> Vec<Outcome> {
    let count = partitions.len();
    let request = Request::Add {
        id: id.to_owned(),
        owner,
        partitions,
        verify_only,
    };
    match transactions.call(id, request).await {
        Ok(Response::Added(outcomes)) => outcomes,
        Ok(_) => vec![Err(ResponseError::UnknownServerError); count],
        Err(unavailable) => vec![Err(unavailable.error()); count],
    }
}

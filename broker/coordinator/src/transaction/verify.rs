//! Holds back transactional batches until the transaction coordinator has verified them (KIP-890).
//!
//! A batch that continues an open transaction is proposed immediately. The first batch of a
//! transaction in a partition waits for the coordinator's response. Later batches of the same
//! producer and partition queue behind it, so that they are proposed in arrival order. The
//! partition's state machine makes the final decision: it accepts a batch only if no marker of that
//! producer was appended since verification began.

use super::TransactionShard;
use super::confirmations::Confirmations;
use super::remote::{self, Retry};
use crate::Coordinator;
use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_replication::{GroupId, Partition, Proposal};
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::log::TxnStatus;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The longest that a batch waits, regardless of the client's timeout.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// The number of verified transactions cached until their first batch is applied. An evicted one is
/// verified again.
const MAX_VERIFIED: usize = 10_000;

/// Why a transactional batch is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VerificationError {
    /// Another transaction of this producer is being verified. The client may retry.
    #[error("another transaction of this producer is being verified")]
    Busy,
    #[error("the transaction coordinator rejected the transaction")]
    Rejected(ResponseError),
}

/// An admitted batch, either proposed or waiting for verification.
pub enum Admitted {
    Proposed(Proposal),
    Waiting(oneshot::Receiver<Result<Proposal, VerificationError>>),
}

impl Admitted {
    /// Returns the batch's proposal, after verification if that is required.
    pub async fn proposed(self) -> Result<Proposal, VerificationError> {
        match self {
            Admitted::Proposed(proposal) => Ok(proposal),
            Admitted::Waiting(response) => response.await.map_err(|_| VerificationError::Busy)?,
        }
    }
}

type Key = (GroupId, i64);
type Reply = oneshot::Sender<Result<Proposal, VerificationError>>;

/// The verification state of a producer that has no open transaction in the partition.
struct Entry {
    epoch: i16,
    /// The producer's last marker in the partition when verification began.
    last_marker: Option<i64>,
    /// `None` once the coordinator has verified the transaction.
    waiting: Option<Vec<(BatchHeader, Bytes, Reply)>>,
}

/// Tracks all verifications in flight.
#[derive(Default)]
pub struct Verifier {
    entries: Mutex<HashMap<Key, Entry>>,
    pub confirmations: Confirmations,
}

/// A transaction and the partitions to verify for it.
pub struct Verification {
    transactional_id: String,
    timeout: Duration,
    /// Whether the client relies on the partition leader to add the partition to the transaction.
    adds_partitions: bool,
    /// `transaction.partition.verification.enable`
    verification_enabled: bool,
    /// Whether the log entry records that the producer keeps its sequence across transactions, as in
    /// transaction version 1.
    keeps_sequence: bool,
    partitions: Vec<PendingPartition>,
}

struct PendingPartition {
    partition: Arc<Partition>,
    topic: String,
    producer: (i64, i16),
    keeps_sequence: bool,
}

impl Verification {
    pub fn new(
        transactional_id: String,
        timeout: Duration,
        adds_partitions: bool,
        verification_enabled: bool,
    ) -> Verification {
        Verification {
            transactional_id,
            timeout: timeout.min(MAX_WAIT),
            adds_partitions,
            verification_enabled,
            keeps_sequence: !adds_partitions,
            partitions: Vec::new(),
        }
    }

    /// For the batches of a broker's own transaction: see [`propose_trusted`].
    pub fn trusted() -> Verification {
        Verification {
            keeps_sequence: false,
            ..Verification::new(String::new(), Duration::ZERO, false, false)
        }
    }

    /// Returns an empty verification for the same transaction.
    pub fn for_same_transaction(&self) -> Verification {
        Verification {
            transactional_id: self.transactional_id.clone(),
            partitions: Vec::new(),
            ..*self
        }
    }

    /// Whether there is nothing to verify.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }
}

impl Verifier {
    /// Admits a transactional batch, and adds its partition to `verification` if the coordinator
    /// must be consulted. Does not wait.
    pub fn admit(
        &self,
        partition: &Arc<Partition>,
        header: &BatchHeader,
        batch: Bytes,
        verification: &mut Verification,
    ) -> Result<Admitted, VerificationError> {
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        let key = (partition.spec().group, id);
        let mut entries = self.entries.lock();
        if let Some(waiting) = entries.get_mut(&key).and_then(|e| {
            let same = e.epoch == epoch;
            e.waiting.as_mut().map(|waiting| same.then_some(waiting))
        }) {
            // The client retries a batch of another epoch after this verification completes.
            let waiting = waiting.ok_or(VerificationError::Busy)?;
            let (reply, admitted) = oneshot::channel();
            waiting.push((*header, batch, reply));
            return Ok(Admitted::Waiting(admitted));
        }
        match partition.log().transaction_status(id, epoch) {
            TxnStatus::Open => {
                entries.remove(&key);
                let proposal =
                    partition.in_time_order(header, batch, |_, batch| partition.propose(batch));
                Ok(Admitted::Proposed(proposal))
            }
            TxnStatus::Unverified { last_marker } => {
                // Partitions that must be added always go to the coordinator, because that request
                // adds them.
                let trusted = !verification.verification_enabled && !verification.adds_partitions;
                let follows_confirmed_marker = || {
                    let spec = partition.spec();
                    let position =
                        self.confirmations
                            .position(&spec.topic, spec.partition, (id, epoch));
                    position.is_some() && position == last_marker
                };
                let confirmed = trusted
                    || (!verification.adds_partitions && follows_confirmed_marker())
                    || entries
                        .get(&key)
                        .is_some_and(|e| (e.epoch, e.last_marker) == (epoch, last_marker));
                if confirmed {
                    let proposal = partition.in_time_order(header, batch, |_, batch| {
                        partition.propose_verified(batch, last_marker, verification.keeps_sequence)
                    });
                    return Ok(Admitted::Proposed(proposal));
                }
                let (reply, admitted) = oneshot::channel();
                let entry = Entry {
                    epoch,
                    last_marker,
                    waiting: Some(vec![(*header, batch, reply)]),
                };
                entries.insert(key, entry);
                verification.partitions.push(PendingPartition {
                    partition: partition.clone(),
                    topic: partition.spec().topic.clone(),
                    producer: (id, epoch),
                    keeps_sequence: verification.keeps_sequence,
                });
                Ok(Admitted::Waiting(admitted))
            }
        }
    }

    /// Proposes or rejects the batches that wait for this verification. With `bumped` epochs
    /// (transaction version 2) the epoch alone identifies the transaction, and the previous
    /// transaction's marker may have arrived during verification.
    fn complete(
        &self,
        pending: &PendingPartition,
        bumped: bool,
        outcome: Result<(), VerificationError>,
    ) {
        let key = (pending.partition.spec().group, pending.producer.0);
        let mut entries = self.entries.lock();
        if outcome.is_ok() && entries.len() > MAX_VERIFIED {
            entries.retain(|_, e| e.waiting.is_some());
        }
        let Some(entry) = entries.get_mut(&key) else {
            return;
        };
        let (id, epoch) = pending.producer;
        if bumped
            && let TxnStatus::Unverified { last_marker } =
                pending.partition.log().transaction_status(id, epoch)
        {
            entry.last_marker = last_marker;
        }
        let last_marker = entry.last_marker;
        // Propose under the lock, so that a new batch cannot overtake the waiting ones.
        for (header, batch, reply) in entry.waiting.take().into_iter().flatten() {
            let result = outcome.map(|()| {
                pending.partition.in_time_order(&header, batch, |_, batch| {
                    pending
                        .partition
                        .propose_verified(batch, last_marker, pending.keeps_sequence)
                })
            });
            let _ = reply.send(result);
        }
        if outcome.is_err() {
            entries.remove(&key);
        }
    }
}

/// Proposes a batch of a broker's own transaction. That broker has added the partition at the
/// coordinator before, and ends each transaction with a new epoch, which fences its late batches.
pub fn propose_trusted(partition: &Partition, header: &BatchHeader, batch: Bytes) -> Proposal {
    match (partition.log()).transaction_status(header.producer_id, header.producer_epoch) {
        TxnStatus::Open => partition.propose(batch),
        TxnStatus::Unverified { last_marker } => {
            partition.propose_verified(batch, last_marker, false)
        }
    }
}

/// Verifies all partitions in `verification` with the coordinator. Returns within its timeout.
#[boxed]
pub async fn verify_with_coordinator(
    verifier: Arc<Verifier>,
    transactions: Arc<Coordinator<TransactionShard>>,
    verification: Verification,
) {
    let deadline = Instant::now() + verification.timeout;
    let mut by_producer: HashMap<(i64, i16), Vec<PendingPartition>> = HashMap::new();
    for pending in verification.partitions {
        by_producer
            .entry(pending.producer)
            .or_default()
            .push(pending);
    }
    let verify_only = !verification.adds_partitions;
    for (producer, mut left) in by_producer {
        let mut retry = Retry::until(deadline);
        while !left.is_empty() {
            let partitions = left
                .iter()
                .map(|a| (a.topic.clone(), a.partition.spec().partition))
                .collect();
            let id = &verification.transactional_id;
            let outcomes = remote::add(&transactions, id, producer, partitions, verify_only).await;
            let retriable = outcomes
                .iter()
                .filter_map(|o| o.err())
                .find(|e| remote::is_transient(*e));
            let should_retry = match retriable {
                Some(error) => retry.after(error).await,
                None => false,
            };
            let mut remaining = Vec::new();
            for (pending, outcome) in left.into_iter().zip(outcomes) {
                if should_retry && outcome.is_err_and(remote::is_transient) {
                    remaining.push(pending);
                } else {
                    let outcome = outcome.map_err(VerificationError::Rejected);
                    verifier.complete(&pending, !verify_only, outcome);
                }
            }
            left = remaining;
        }
    }
}

//! Holds back transactional batches until the transaction coordinator has verified them (KIP-890).
//!
//! A batch that continues an open transaction is proposed immediately. The first batch of a
//! transaction in a partition waits for the coordinator's response. Later batches of the same
//! producer and partition queue behind it, so that they are proposed in arrival order. The
//! partition's state machine makes the final decision: it accepts a batch only if no marker of that
//! producer was appended since verification began.

use super::TransactionShard;
use super::remote::{self, Retry};
use crate::coordinator::Coordinator;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_replication::{GroupId, Partition, Proposal};
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::log::TxnStanding;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The longest that a batch waits, regardless of the client's timeout.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The number of verified transactions cached until their first batch is applied. An evicted one is
/// verified again.
const CONFIRMED_MAX: usize = 10_000;

/// Why a transactional batch is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unconfirmed {
    /// Another transaction of this producer is being verified. The client may retry.
    #[error("another transaction of this producer is being verified")]
    Busy,
    #[error("the transaction coordinator rejected the transaction")]
    Refused(ResponseError),
}

/// An admitted batch, either proposed or waiting for verification.
pub enum Admitted {
    Proposed(Proposal),
    Waiting(oneshot::Receiver<Result<Proposal, Unconfirmed>>),
}

impl Admitted {
    /// Returns the batch's proposal, after verification if that is required.
    pub async fn proposed(self) -> Result<Proposal, Unconfirmed> {
        match self {
            Admitted::Proposed(proposal) => Ok(proposal),
            Admitted::Waiting(answer) => answer.await.map_err(|_| Unconfirmed::Busy)?,
        }
    }
}

type Key = (GroupId, i64);
type Reply = oneshot::Sender<Result<Proposal, Unconfirmed>>;

/// The verification state of a producer that has no open transaction in the partition.
struct Entry {
    epoch: i16,
    /// The producer's last marker in the partition when verification began.
    last_marker: Option<i64>,
    /// `None` once the coordinator has verified the transaction.
    waiting: Option<Vec<(Bytes, Reply)>>,
}

/// Tracks all verifications in flight.
#[derive(Default)]
pub struct Verifier {
    entries: Mutex<HashMap<Key, Entry>>,
}

/// A transaction and the partitions to verify for it.
pub struct Question {
    transactional_id: String,
    timeout: Duration,
    /// Whether the client relies on the partition leader to add the partition to the transaction.
    adds: bool,
    /// `transaction.partition.verification.enable`
    verifies: bool,
    asked: Vec<Asked>,
}

struct Asked {
    partition: Arc<Partition>,
    topic: String,
    producer: (i64, i16),
}

impl Question {
    pub fn new(
        transactional_id: String,
        timeout: Duration,
        adds: bool,
        verifies: bool,
    ) -> Question {
        Question {
            transactional_id,
            timeout: timeout.min(WAIT_MAX),
            adds,
            verifies,
            asked: Vec::new(),
        }
    }

    /// Returns an empty verification for the same transaction.
    pub fn for_same_transaction(&self) -> Question {
        let id = self.transactional_id.clone();
        Question::new(id, self.timeout, self.adds, self.verifies)
    }

    /// Whether there is nothing to verify.
    pub fn is_empty(&self) -> bool {
        self.asked.is_empty()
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
        question: &mut Question,
    ) -> Result<Admitted, Unconfirmed> {
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        let key = (partition.spec().group, id);
        let mut entries = self.entries.lock();
        if let Some(waiting) = entries.get_mut(&key).and_then(|e| {
            let same = e.epoch == epoch;
            e.waiting.as_mut().map(|waiting| same.then_some(waiting))
        }) {
            // The client retries a batch of another epoch after this verification completes.
            let waiting = waiting.ok_or(Unconfirmed::Busy)?;
            let (reply, admitted) = oneshot::channel();
            waiting.push((batch, reply));
            return Ok(Admitted::Waiting(admitted));
        }
        match partition.log().transaction_standing(id, epoch) {
            TxnStanding::Open => {
                entries.remove(&key);
                Ok(Admitted::Proposed(partition.propose(batch)))
            }
            TxnStanding::Unverified { last_marker } => {
                // Partitions that must be added always go to the coordinator, because that request
                // adds them.
                let trusted = !question.verifies && !question.adds;
                let confirmed = trusted
                    || entries
                        .get(&key)
                        .is_some_and(|e| (e.epoch, e.last_marker) == (epoch, last_marker));
                if confirmed {
                    let proposal = partition.propose_verified(batch, last_marker);
                    return Ok(Admitted::Proposed(proposal));
                }
                let (reply, admitted) = oneshot::channel();
                let entry = Entry {
                    epoch,
                    last_marker,
                    waiting: Some(vec![(batch, reply)]),
                };
                entries.insert(key, entry);
                question.asked.push(Asked {
                    partition: partition.clone(),
                    topic: partition.spec().topic.clone(),
                    producer: (id, epoch),
                });
                Ok(Admitted::Waiting(admitted))
            }
        }
    }

    /// Proposes or rejects the batches that wait for this verification. With `bumped` epochs
    /// (transaction version 2) the epoch alone identifies the transaction, and the previous
    /// transaction's marker may have arrived during verification.
    fn settle(&self, asked: &Asked, bumped: bool, outcome: Result<(), Unconfirmed>) {
        let key = (asked.partition.spec().group, asked.producer.0);
        let mut entries = self.entries.lock();
        if outcome.is_ok() && entries.len() > CONFIRMED_MAX {
            entries.retain(|_, e| e.waiting.is_some());
        }
        let Some(entry) = entries.get_mut(&key) else {
            return;
        };
        let (id, epoch) = asked.producer;
        if bumped
            && let TxnStanding::Unverified { last_marker } =
                asked.partition.log().transaction_standing(id, epoch)
        {
            entry.last_marker = last_marker;
        }
        let last_marker = entry.last_marker;
        // Propose under the lock, so that a new batch cannot overtake the waiting ones.
        for (batch, reply) in entry.waiting.take().into_iter().flatten() {
            let result = outcome.map(|()| asked.partition.propose_verified(batch, last_marker));
            let _ = reply.send(result);
        }
        if outcome.is_err() {
            entries.remove(&key);
        }
    }
}

/// Verifies all partitions in `verification` with the coordinator. Returns within its timeout.
pub async fn ask(
    verifier: Arc<Verifier>,
    transactions: Arc<Coordinator<TransactionShard>>,
    question: Question,
) {
    let deadline = Instant::now() + question.timeout;
    let mut by_producer: HashMap<(i64, i16), Vec<Asked>> = HashMap::new();
    for asked in question.asked {
        by_producer.entry(asked.producer).or_default().push(asked);
    }
    let verify_only = !question.adds;
    for (producer, mut left) in by_producer {
        let mut retry = Retry::until(deadline);
        while !left.is_empty() {
            let partitions = left
                .iter()
                .map(|a| (a.topic.clone(), a.partition.spec().partition))
                .collect();
            let id = &question.transactional_id;
            let outcomes = remote::add(&transactions, id, producer, partitions, verify_only).await;
            let passing = outcomes
                .iter()
                .filter_map(|o| o.err())
                .find(|e| remote::is_passing(*e));
            let again = match passing {
                Some(error) => retry.after(error).await,
                None => false,
            };
            let mut still = Vec::new();
            for (asked, outcome) in left.into_iter().zip(outcomes) {
                if again && outcome.is_err_and(remote::is_passing) {
                    still.push(asked);
                } else {
                    let outcome = outcome.map_err(Unconfirmed::Refused);
                    verifier.settle(&asked, !verify_only, outcome);
                }
            }
            left = still;
        }
    }
}

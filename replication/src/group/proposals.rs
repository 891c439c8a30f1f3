//! Proposals that are waiting for their outcome.

use super::offset_prediction::InFlightBatch;
use crate::ids::BrokerId;
use crate::raft::types::{LogId, RaftEntry, Reply};
use parking_lot::Mutex;
use std::collections::VecDeque;
use tokio::sync::oneshot;

/// The result of applying a command, or the current leader, if known.
pub type Outcome = Result<Reply, Option<BrokerId>>;

/// Receives the outcome of one command. Dropping it means that the outcome is unknown.
pub struct Proposer {
    outcome: oneshot::Sender<Outcome>,
    /// Set if the command is a batch for a partition.
    in_flight: Option<InFlightBatch>,
    /// The only leader epoch in which the command may be written, if it depends on one.
    pub epoch: Option<i32>,
}

impl Proposer {
    pub fn new(in_flight: Option<InFlightBatch>) -> (Proposer, oneshot::Receiver<Outcome>) {
        let (outcome, receiver) = oneshot::channel();
        let proposer = Proposer {
            outcome,
            in_flight,
            epoch: None,
        };
        (proposer, receiver)
    }

    pub fn complete(self, outcome: Outcome) {
        if let (Some(in_flight), true) = (self.in_flight, outcome.is_ok()) {
            in_flight.appended();
        }
        let _ = self.outcome.send(outcome);
    }
}

/// The result of an applied command, which its proposer has yet to get.
pub struct Applied(oneshot::Sender<Outcome>, Reply);

impl Applied {
    pub fn send(self) {
        let _ = self.0.send(Ok(self.1));
    }
}

/// The proposers of entries that are not applied yet.
#[derive(Default)]
pub struct Proposers(Mutex<VecDeque<(LogId, Proposer)>>);

impl Proposers {
    /// Registers the proposers of consecutive entries, starting at `first`.
    pub fn register(&self, first: LogId, proposers: Vec<Proposer>) {
        let ids = (first.index..).map(|index| LogId { index, ..first });
        self.0.lock().extend(ids.zip(proposers));
    }

    /// Takes the proposals for applied entries. Another leader's entry may have replaced one
    /// proposed here.
    pub fn on_applied(&self, run: &[RaftEntry], replies: Vec<Reply>) -> Vec<Applied> {
        let mut results = Vec::new();
        if self.0.lock().is_empty() {
            return results;
        }
        for (entry, reply) in run.iter().zip(replies) {
            let id = entry.log_id;
            let mut waiting = self.0.lock();
            while let Some((proposed_id, proposer)) =
                waiting.pop_front_if(|(proposed_id, _)| proposed_id.index <= id.index)
            {
                if proposed_id == id {
                    drop(waiting);
                    if let Some(in_flight) = proposer.in_flight {
                        in_flight.appended();
                    }
                    results.push(Applied(proposer.outcome, reply));
                    break;
                }
            }
        }
        results
    }

    /// Releases unused capacity.
    pub fn shrink(&self) {
        self.0.lock().shrink_to_fit();
    }

    /// Drops the proposals from `end` on, whose entries were truncated. Their outcome is unknown,
    /// because another replica may still commit them.
    pub fn on_truncated(&self, end: u64) {
        let mut waiting = self.0.lock();
        let first = waiting.partition_point(|(id, _)| id.index < end);
        let removed = waiting.split_off(first);
        drop(waiting);
        drop(removed);
    }

    /// Drops all proposals, because the group has stopped.
    pub fn abandon_all(&self) {
        let waiting = std::mem::take(&mut *self.0.lock());
        drop(waiting);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{Payload, log_id};

    fn entry(term: u64, index: u64) -> RaftEntry {
        RaftEntry {
            log_id: log_id(term, index),
            payload: Payload::Blank,
        }
    }

    #[test]
    fn proposers_receive_only_the_results_of_their_own_entries() {
        let proposers = Proposers::default();
        let (all, mut receivers): (Vec<_>, Vec<_>) = (0..5).map(|_| Proposer::new(None)).unzip();
        proposers.register(log_id(3, 10), all);
        proposers.on_truncated(14);
        assert!(
            receivers[4]
                .try_recv()
                .is_err_and(|e| e == oneshot::error::TryRecvError::Closed)
        );
        // Entries 11 and 12 are from another leader, and the last one is still undecided.
        let run = [entry(3, 10), entry(4, 11), entry(4, 12)];
        proposers
            .on_applied(&run, vec![Reply::None; 3])
            .into_iter()
            .for_each(Applied::send);
        assert!(matches!(receivers[0].try_recv(), Ok(Ok(Reply::None))));
        for lost in &mut receivers[1..3] {
            assert!(
                lost.try_recv()
                    .is_err_and(|e| e == oneshot::error::TryRecvError::Closed)
            );
        }
        assert!(
            receivers[3]
                .try_recv()
                .is_err_and(|e| e == oneshot::error::TryRecvError::Empty)
        );
        proposers.abandon_all();
        assert!(
            receivers[3]
                .try_recv()
                .is_err_and(|e| e == oneshot::error::TryRecvError::Closed)
        );
    }
}

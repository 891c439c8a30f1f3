//! Proposals that are waiting for their outcome.

use super::coming::Underway;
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
    underway: Option<Underway>,
}

impl Proposer {
    pub fn new(underway: Option<Underway>) -> (Proposer, oneshot::Receiver<Outcome>) {
        let (outcome, written) = oneshot::channel();
        (Proposer { outcome, underway }, written)
    }

    pub fn tell(self, outcome: Outcome) {
        if let (Some(underway), true) = (self.underway, outcome.is_ok()) {
            underway.appended();
        }
        let _ = self.outcome.send(outcome);
    }
}

/// The proposers of entries that are not applied yet.
#[derive(Default)]
pub struct Proposers(Mutex<VecDeque<(LogId, Proposer)>>);

impl Proposers {
    /// Registers the proposers of consecutive entries, starting at `first`.
    pub fn wait_for(&self, first: LogId, proposers: Vec<Proposer>) {
        let ids = (first.index..).map(|index| LogId { index, ..first });
        self.0.lock().extend(ids.zip(proposers));
    }

    /// Completes the proposals for applied entries. Another leader's entry may have replaced one
    /// proposed here.
    pub fn applied(&self, run: &[RaftEntry], replies: Vec<Reply>) {
        if self.0.lock().is_empty() {
            return;
        }
        for (entry, reply) in run.iter().zip(replies) {
            let id = entry.log_id;
            let mut waiting = self.0.lock();
            while let Some((of, proposer)) = waiting.pop_front_if(|(of, _)| of.index <= id.index) {
                if of == id {
                    drop(waiting);
                    proposer.tell(Ok(reply));
                    break;
                }
            }
        }
    }

    /// Releases unused capacity.
    pub fn shrink(&self) {
        self.0.lock().shrink_to_fit();
    }

    /// Drops the proposals from `end` on, whose entries were truncated. Their outcome is unknown,
    /// because another replica may still commit them.
    pub fn removed(&self, end: u64) {
        let mut waiting = self.0.lock();
        let first = waiting.partition_point(|(id, _)| id.index < end);
        let removed = waiting.split_off(first);
        drop(waiting);
        drop(removed);
    }

    /// Drops all proposals, because the group has stopped.
    pub fn end(&self) {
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
    fn proposers_hear_of_their_own_entries_only() {
        let proposers = Proposers::default();
        let (all, mut heard): (Vec<_>, Vec<_>) = (0..5).map(|_| Proposer::new(None)).unzip();
        proposers.wait_for(log_id(3, 10), all);
        proposers.removed(14);
        assert!(
            heard[4]
                .try_recv()
                .is_err_and(|e| e == oneshot::error::TryRecvError::Closed)
        );
        // Entries 11 and 12 are from another leader, and the last one is still undecided.
        let run = [entry(3, 10), entry(4, 11), entry(4, 12)];
        proposers.applied(&run, vec![Reply::None; 3]);
        assert!(matches!(heard[0].try_recv(), Ok(Ok(Reply::None))));
        for lost in &mut heard[1..3] {
            assert!(
                lost.try_recv()
                    .is_err_and(|e| e == oneshot::error::TryRecvError::Closed)
            );
        }
        assert!(
            heard[3]
                .try_recv()
                .is_err_and(|e| e == oneshot::error::TryRecvError::Empty)
        );
        proposers.end();
        assert!(
            heard[3]
                .try_recv()
                .is_err_and(|e| e == oneshot::error::TryRecvError::Closed)
        );
    }
}

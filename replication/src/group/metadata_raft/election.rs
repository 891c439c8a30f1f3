//! Elections and leader transfers, under the same lease as those of the core.
//!
//! openraft's own lease is far too long ([`super::OPENRAFT_TIMEOUT`]), so it is overridden wherever
//! the real one has expired. openraft then decides about votes, and counts votes and pre-votes.
//!
//! openraft abandons an election as soon as a later pre-vote succeeds, which with slow disks would
//! happen to every election. A replica with a pending vote therefore neither starts a pre-vote nor
//! grants one.

use super::calls::Handle;
use super::network::REQUEST_TIMEOUT;
use super::status::Status;
use super::types::{Convert, Types};
use crate::group::messages::{LeaderTransfer, response_to_wire};
use crate::ids::BrokerId;
use crate::raft::types::{LogId, Vote, log_id};
use crate::raft::{RaftView, Response, VoteRequest};
use crate::transport::ReplyTo;
use openraft::raft::{self as rpc, TransferLeaderRequest};
use std::collections::BTreeSet;
use tokio::time::{Instant, timeout};

impl Handle {
    /// Writes the first membership and campaigns, unless the replica has a log or has voted.
    pub(super) fn bootstrap(&self, initial_voters: &[BrokerId]) {
        let voters: BTreeSet<u64> = initial_voters.iter().map(BrokerId::to_openraft).collect();
        self.send(|raft| async move {
            if let Err(error) = raft.initialize(voters).await {
                tracing::debug!("this replica did not bootstrap the metadata group: {error}");
            }
        });
    }

    /// Starts a pre-vote, and campaigns if it succeeds.
    pub(super) fn campaign(&self) {
        let status = self.replica.status();
        let is_blocked =
            status.is_bound_by_lease(Instant::now()) || self.replica.has_pending_vote();
        if is_blocked || status.is_leader() || !status.members().is_voter(self.replica.me) {
            return;
        }
        // A transfer to a replica that does not exist ends openraft's lease, and starts no election.
        let (from, to) = (status.vote(), self.placeholder_id());
        let release = TransferLeaderRequest::new(from.to_openraft(), to.to_openraft(), None);
        self.send(|raft| async move { raft.handle_transfer_leader(release).await });
        self.send(|raft| async move { raft.trigger().elect(true).await });
    }

    /// Handles a vote or pre-vote request.
    pub(super) fn vote(&self, request: &VoteRequest, to: ReplyTo) {
        if request.vote.committed || request.vote.node == self.replica.me {
            return to.reject("the sender is not a candidate");
        }
        let (status, requested) = (self.replica.status(), Instant::now());
        let is_bound = !request.is_transfer && status.is_bound_by_lease(requested);
        if is_bound || request.is_pre_vote {
            let (vote, last) = (status.vote(), status.last());
            let granted =
                !is_bound && !self.replica.has_pending_vote() && would_grant(request, vote, last);
            return respond(to, vote, last, granted);
        }
        let (pending, replica) = (self.replica.begin_vote(), self.replica.clone());
        let request = overriding_lease(&status, request.vote, request.last);
        let response = self.enqueue(|raft| async move { raft.vote(request).await });
        drop(status);
        self.spawn(async move {
            let Ok(response) = response.await else { return };
            if response.vote_granted {
                replica.status().on_vote_granted(requested, Instant::now());
            }
            let vote = Vote::from_openraft(&response.vote);
            let last = Convert::from_openraft(&response.last_log_id);
            respond(to, vote, last, response.vote_granted);
            drop(pending);
        });
    }

    /// Moves to `term` if it is higher. openraft has no call for that, so the replica votes for a
    /// candidate that does not exist. A leader steps down.
    pub(super) fn advance_term(&self, term: u64) {
        let status = self.replica.status();
        if term <= status.term() {
            return;
        }
        let vote = Vote {
            term,
            node: self.placeholder_id(),
            committed: false,
        };
        // No log of an earlier term is more recent than this.
        let request = overriding_lease(&status, vote, Some(log_id(term, 0)));
        self.send(|raft| async move { raft.vote(request).await });
    }

    /// Transfers this replica's leadership. From then on it appends nothing and holds no lease.
    pub(super) fn begin_transfer(&self, to: BrokerId) {
        let mut status = self.replica.status();
        status.begin_transfer();
        if status.is_transferring() {
            let to = to.to_openraft();
            self.send(|raft| async move { raft.trigger().transfer_leader(to).await });
        }
    }

    /// Ends the leader's lease, and campaigns if this replica is the transferee.
    pub(super) fn accept_transfer(&self, transfer: &LeaderTransfer, to: ReplyTo) {
        if transfer.from.node == self.replica.me {
            return to.send_transfer_reply(false, "the transfer is from this replica");
        }
        let mut status = self.replica.status();
        status.on_leader_transfer(transfer.from);
        // openraft waits until the transferee has synced `last`, and counts only what it has synced
        // since its start. An entry that is in the log is synced before the vote anyway, so openraft
        // is told of `last` only if that entry is missing.
        let missing = transfer.last.filter(|_| status.last() < transfer.last);
        drop(status);
        let (from, transferee) = (transfer.from.to_openraft(), transfer.to.to_openraft());
        let request = TransferLeaderRequest::new(from, transferee, missing.to_openraft());
        self.send(|raft| async move {
            match timeout(REQUEST_TIMEOUT, raft.handle_transfer_leader(request)).await {
                Ok(Ok(Ok(()))) => to.send_transfer_reply(true, ""),
                Ok(Ok(Err(error))) => to.send_transfer_reply(false, &error.to_string()),
                Ok(Err(_)) | Err(_) => {}
            }
        });
    }

    /// An id that is not this broker's. If another broker has it, that broker still gets no vote with
    /// a shorter log, because a replica compares the logs even when it repeats a vote.
    fn placeholder_id(&self) -> BrokerId {
        BrokerId(i32::MAX - i32::from(self.replica.me.0 == i32::MAX))
    }
}

/// A vote request that openraft decides without regard to its own lease, as it does in a transfer
/// from the current leader. If openraft has meanwhile followed another leader, it denies the vote.
fn overriding_lease(status: &Status, vote: Vote, last: Option<LogId>) -> rpc::VoteRequest<Types> {
    rpc::VoteRequest {
        vote: vote.to_openraft(),
        last_log_id: last.to_openraft(),
        leadership_transfer_from: Some(status.vote().to_openraft()),
    }
}

/// Whether a replica with `vote`, whose log ends with `last`, would vote for the candidate.
fn would_grant(request: &VoteRequest, vote: Vote, last: Option<LogId>) -> bool {
    (request.vote.term > vote.term || request.vote == vote) && request.last >= last
}

fn respond(to: ReplyTo, vote: Vote, last: Option<LogId>, granted: bool) {
    let response = Response::Voted {
        vote,
        last,
        granted,
    };
    to.send(response_to_wire(response, false));
}

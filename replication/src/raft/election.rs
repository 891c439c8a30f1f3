//! Elections: the candidate and the voter.

use super::types::{LogId, Vote};
use super::{AfterWrite, GracePeriod, LEASE, Raft, RaftIo, Request, Response, Role};
use crate::ids::BrokerId;
use tokio::time::Instant;

/// A candidate's vote or pre-vote request.
#[derive(Debug, Clone, Hash)]
pub struct VoteRequest {
    pub vote: Vote,
    /// The candidate's last log entry.
    pub last: Option<LogId>,
    /// The leader asked this candidate to take over.
    pub is_transfer: bool,
    /// A pre-vote changes no state, so a candidate that cannot win does not disrupt the group.
    pub is_pre_vote: bool,
}

/// A candidate's pre-vote and election. Responses may take longer than the retry interval, so a new
/// pre-vote does not cancel a running election.
#[derive(Clone, Default)]
pub struct Candidate {
    pub(super) pre_vote: Option<Round>,
    pub(super) election: Option<Round>,
    /// A voter has rejected the candidate since its last request.
    is_rejected: bool,
}

/// The votes granted for one request.
#[derive(Clone)]
pub(super) struct Round {
    pub(super) request: u64,
    pub(super) term: u64,
    /// This replica's own vote is durable.
    pub(super) has_voted: bool,
    pub(super) voters: Vec<BrokerId>,
}

impl Candidate {
    fn round(&mut self, is_pre_vote: bool) -> &mut Option<Round> {
        match is_pre_vote {
            true => &mut self.pre_vote,
            false => &mut self.election,
        }
    }
}

impl<A> Raft<A> {
    /// Starts a pre-vote, and campaigns if it succeeds. Does nothing while the last vote is not
    /// durable, since that would replace its election with one that waits even longer for the disk.
    pub fn pre_vote(&mut self, now: Instant, out: &mut impl RaftIo<A>) {
        self.revoke_broker_lease(out);
        if !self.is_bound_by_lease(now) && self.written >= self.vote_write {
            self.request_votes(now, false, true, out);
        }
    }

    /// The time before which this replica should not campaign: its leader holds a lease, or the
    /// candidate that it voted for may be about to win.
    pub fn campaign_blocked_until(&self) -> Option<Instant> {
        let lease_end = self.leader_contact.map(|at| at + LEASE);
        lease_end.max(self.grace.end())
    }

    /// Whether this replica is a candidate that no voter has rejected yet.
    pub fn awaits_votes(&self) -> bool {
        matches!(&self.role, Role::Candidate(candidate) if !candidate.is_rejected)
    }

    /// Starts an election.
    pub(super) fn campaign(&mut self, now: Instant, is_transfer: bool, out: &mut impl RaftIo<A>) {
        self.request_votes(now, is_transfer, false, out);
    }

    fn request_votes(
        &mut self,
        now: Instant,
        is_transfer: bool,
        is_pre_vote: bool,
        out: &mut impl RaftIo<A>,
    ) {
        // During snapshot installation the log does not match the last entry that a vote request
        // would claim.
        let can_lead = self.members().is_voter(self.me) && self.pending_snapshot.is_none();
        if self.is_leader() || !can_lead {
            return;
        }
        // A peer can report any term.
        let Some(term) = self.vote.term.checked_add(1) else {
            return;
        };
        let vote = Vote {
            term,
            node: self.me,
            committed: false,
        };
        if !is_pre_vote {
            self.set_vote(vote, out);
        }
        let (me, next_request) = (self.me, self.next_request());
        let mut candidate = match std::mem::replace(&mut self.role, Role::Follower) {
            Role::Candidate(candidate) => candidate,
            Role::Follower | Role::Leader(_) => Candidate::default(),
        };
        candidate.is_rejected = false;
        let round = candidate.round(is_pre_vote);
        let round = match round.take_if(|round| round.term == term) {
            // A retry of the same round.
            Some(same) => round.insert(same),
            None => round.insert(Round {
                request: next_request,
                term,
                has_voted: is_pre_vote,
                voters: vec![me],
            }),
        };
        let request = round.request;
        self.role = Role::Candidate(candidate);
        let vote_request = VoteRequest {
            vote,
            last: self.terms.last(),
            is_transfer,
            is_pre_vote,
        };
        for node in &self.members().nodes {
            if *node != self.me && self.members().is_voter(*node) {
                out.send(*node, request, Request::Vote(vote_request.clone()));
            }
        }
        if is_pre_vote {
            self.count_votes(now, out);
        } else {
            self.once_written(now, AfterWrite::CountOwnVote(term), out);
        }
    }

    /// Handles a vote or pre-vote request.
    pub fn handle_vote_request(
        &mut self,
        now: Instant,
        vote_request: &VoteRequest,
        from: A,
        out: &mut impl RaftIo<A>,
    ) {
        if !vote_request.is_transfer {
            self.revoke_broker_lease(out);
        }
        let is_lease_active = !vote_request.is_transfer
            && (self.is_bound_by_lease(now) || self.has_recent_quorum(now, LEASE));
        let same =
            (vote_request.vote.term, vote_request.vote.node) == (self.vote.term, self.vote.node);
        let can_vote = vote_request.vote.term > self.vote.term || same && !self.vote.committed;
        let granted = !is_lease_active && can_vote && vote_request.last >= self.terms.last();
        if granted && !vote_request.is_pre_vote && !same {
            self.set_vote(vote_request.vote, out);
            self.grace = GracePeriod::Syncing(now);
            self.role = Role::Follower;
        }
        let response = Response::Voted {
            vote: self.vote,
            last: self.terms.last(),
            granted,
        };
        if granted {
            self.once_written(now, AfterWrite::Response(from, response), out);
        } else {
            out.respond(from, response);
        }
    }

    /// Handles a response to a vote or pre-vote request.
    pub(super) fn handle_vote_response(
        &mut self,
        now: Instant,
        (from, request): (BrokerId, u64),
        (vote, granted): (Vote, bool),
        out: &mut impl RaftIo<A>,
    ) {
        if !granted {
            self.record_rejection();
            return self.observe_term(vote, out);
        }
        let Role::Candidate(candidate) = &mut self.role else {
            return;
        };
        let rounds = [&mut candidate.pre_vote, &mut candidate.election];
        for round in rounds.into_iter().flatten() {
            if round.request == request && !round.voters.contains(&from) {
                round.voters.push(from);
            }
        }
        self.count_votes(now, out);
    }

    /// Records that a replica denied its vote or rejected the request.
    pub(super) fn record_rejection(&mut self) {
        if let Role::Candidate(candidate) = &mut self.role {
            candidate.is_rejected = true;
        }
    }

    /// Steps down if `vote` has a higher term. Storing the term as a vote does not grant that vote.
    pub(super) fn observe_term(&mut self, vote: Vote, out: &mut impl RaftIo<A>) {
        if vote.term > self.vote.term {
            let vote = Vote {
                committed: false,
                ..vote
            };
            self.set_vote(vote, out);
            self.role = Role::Follower;
        }
    }

    /// Moves to `term` if it is higher, without campaigning in it.
    pub fn advance_term(&mut self, term: u64, out: &mut impl RaftIo<A>) {
        let vote = Vote {
            term,
            node: self.me,
            committed: false,
        };
        self.observe_term(vote, out);
    }

    /// Makes a leader below `term` step down and campaign in it. As in a leader transfer, voters
    /// need not wait for its lease.
    pub fn raise_term(&mut self, now: Instant, term: u64, out: &mut impl RaftIo<A>) {
        if self.is_leader() && term > self.vote.term + 1 {
            self.advance_term(term - 1, out);
            self.campaign(now, true, out);
        }
    }

    pub(super) fn count_own_vote(&mut self, now: Instant, term: u64, out: &mut impl RaftIo<A>) {
        if let Role::Candidate(candidate) = &mut self.role
            && let Some(election) = &mut candidate.election
            && election.term == term
        {
            election.has_voted = true;
            self.count_votes(now, out);
        }
    }

    fn count_votes(&mut self, now: Instant, out: &mut impl RaftIo<A>) {
        let Role::Candidate(candidate) = &self.role else {
            return;
        };
        let is_won = |round: &Option<Round>, term: u64| {
            let round = round.as_ref().filter(|r| r.has_voted && r.term == term);
            round.is_some_and(|r| self.members().majority(|voter| r.voters.contains(&voter)))
        };
        if is_won(&candidate.election, self.vote.term) {
            self.become_leader(now, out);
        } else if is_won(&candidate.pre_vote, self.vote.term.saturating_add(1)) {
            self.campaign(now, false, out);
        }
    }
}

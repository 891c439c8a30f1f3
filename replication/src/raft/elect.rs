//! Elections: the candidate and the voter.

use super::types::{LogId, Vote};
use super::{Answer, Ask, LEASE, Outside, Raft, Role, Then};
use crate::ids::BrokerId;
use tokio::time::Instant;

/// A candidate's vote or pre-vote request.
#[derive(Debug, Clone, Hash)]
pub struct Ballot {
    pub vote: Vote,
    /// The candidate's last log entry.
    pub last: Option<LogId>,
    /// The leader asked this candidate to take over.
    pub as_heir: bool,
    /// A pre-vote changes no state, so a candidate that cannot win does not disrupt the group.
    pub as_question: bool,
}

/// A candidate's pre-vote and election. Responses may take longer than the retry interval, so a new
/// pre-vote does not cancel a running election.
#[derive(Clone, Default)]
pub struct Standing {
    pub(super) question: Option<Round>,
    pub(super) election: Option<Round>,
    /// A voter has rejected the candidate since its last request.
    is_refused: bool,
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

impl Standing {
    fn round(&mut self, as_question: bool) -> &mut Option<Round> {
        match as_question {
            true => &mut self.question,
            false => &mut self.election,
        }
    }
}

impl<A> Raft<A> {
    /// Starts a pre-vote, and campaigns if it succeeds. Does nothing while the last vote is not
    /// durable, since that would replace its election with one that waits even longer for the disk.
    pub fn ask_around(&mut self, now: Instant, out: &mut impl Outside<A>) {
        self.leave_lease(out);
        if !self.promised(now) && self.written >= self.vote_write {
            self.ask_for_votes(now, false, true, out);
        }
    }

    /// The time before which this replica should not campaign: its leader holds a lease, or the
    /// candidate that it voted for may be about to win.
    pub fn holds_back_until(&self) -> Option<Instant> {
        self.heard.max(self.gave_vote).map(|at| at + LEASE)
    }

    /// Whether this replica is a candidate that no voter has rejected yet.
    pub fn awaits_votes(&self) -> bool {
        matches!(&self.role, Role::Standing(standing) if !standing.is_refused)
    }

    /// Starts an election.
    pub(super) fn stand(&mut self, now: Instant, as_heir: bool, out: &mut impl Outside<A>) {
        self.ask_for_votes(now, as_heir, false, out);
    }

    fn ask_for_votes(
        &mut self,
        now: Instant,
        as_heir: bool,
        as_question: bool,
        out: &mut impl Outside<A>,
    ) {
        // During snapshot installation the log does not match the last entry that a vote request
        // would claim.
        let can_lead = self.members().is_voter(self.me) && self.copying.is_none();
        if self.leads() || !can_lead {
            return;
        }
        let term = self.vote.term + 1;
        let vote = Vote {
            term,
            node: self.me,
            committed: false,
        };
        if !as_question {
            self.set_vote(vote, out);
        }
        let (me, next_request) = (self.me, self.next_request());
        let mut standing = match std::mem::replace(&mut self.role, Role::Following) {
            Role::Standing(standing) => standing,
            Role::Following | Role::Leading(_) => Standing::default(),
        };
        standing.is_refused = false;
        let round = standing.round(as_question);
        let round = match round.take_if(|round| round.term == term) {
            // A retry of the same round.
            Some(same) => round.insert(same),
            None => round.insert(Round {
                request: next_request,
                term,
                has_voted: as_question,
                voters: vec![me],
            }),
        };
        let request = round.request;
        self.role = Role::Standing(standing);
        let ballot = Ballot {
            vote,
            last: self.terms.last(),
            as_heir,
            as_question,
        };
        for node in &self.members().nodes {
            if *node != self.me && self.members().is_voter(*node) {
                out.send(*node, request, Ask::Vote(ballot.clone()));
            }
        }
        if as_question {
            self.count_votes(now, out);
        } else {
            self.once_written(now, Then::Stand(term), out);
        }
    }

    /// Handles a vote or pre-vote request.
    pub fn asked_to_vote(
        &mut self,
        now: Instant,
        ballot: &Ballot,
        from: A,
        out: &mut impl Outside<A>,
    ) {
        if !ballot.as_heir {
            self.leave_lease(out);
        }
        let keeps_promise = !ballot.as_heir && (self.promised(now) || self.is_followed(now, LEASE));
        let same = (ballot.vote.term, ballot.vote.node) == (self.vote.term, self.vote.node);
        let is_free = ballot.vote.term > self.vote.term || same && !self.vote.committed;
        let granted = !keeps_promise && is_free && ballot.last >= self.terms.last();
        if granted && !ballot.as_question && !same {
            self.set_vote(ballot.vote, out);
            self.gave_vote = Some(now);
            self.role = Role::Following;
        }
        let answer = Answer::Voted {
            vote: self.vote,
            last: self.terms.last(),
            granted,
        };
        if granted {
            self.once_written(now, Then::Answer(from, answer), out);
        } else {
            out.answer(from, answer);
        }
    }

    /// Handles a response to a vote or pre-vote request.
    pub(super) fn voted(
        &mut self,
        now: Instant,
        (from, request): (BrokerId, u64),
        (vote, granted): (Vote, bool),
        out: &mut impl Outside<A>,
    ) {
        if !granted {
            self.note_refusal();
            return self.outvoted(vote, out);
        }
        let Role::Standing(standing) = &mut self.role else {
            return;
        };
        let rounds = [&mut standing.question, &mut standing.election];
        for round in rounds.into_iter().flatten() {
            if round.request == request && !round.voters.contains(&from) {
                round.voters.push(from);
            }
        }
        self.count_votes(now, out);
    }

    /// Records that a replica denied its vote or rejected the request.
    pub(super) fn note_refusal(&mut self) {
        if let Role::Standing(standing) = &mut self.role {
            standing.is_refused = true;
        }
    }

    /// Steps down if `vote` has a higher term. Storing the term as a vote does not grant that vote.
    pub(super) fn outvoted(&mut self, vote: Vote, out: &mut impl Outside<A>) {
        if vote.term > self.vote.term {
            let vote = Vote {
                committed: false,
                ..vote
            };
            self.set_vote(vote, out);
            self.role = Role::Following;
        }
    }

    pub(super) fn own_vote_counts(&mut self, now: Instant, term: u64, out: &mut impl Outside<A>) {
        if let Role::Standing(standing) = &mut self.role
            && let Some(election) = &mut standing.election
            && election.term == term
        {
            election.has_voted = true;
            self.count_votes(now, out);
        }
    }

    fn count_votes(&mut self, now: Instant, out: &mut impl Outside<A>) {
        let Role::Standing(standing) = &self.role else {
            return;
        };
        let is_won = |round: &Option<Round>, term: u64| {
            let round = round.as_ref().filter(|r| r.has_voted && r.term == term);
            round.is_some_and(|r| self.members().majority(|voter| r.voters.contains(&voter)))
        };
        if is_won(&standing.election, self.vote.term) {
            self.lead(now, out);
        } else if is_won(&standing.question, self.vote.term + 1) {
            self.stand(now, false, out);
        }
    }
}

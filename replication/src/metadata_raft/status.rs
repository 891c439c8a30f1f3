//! The Raft state of the replica, for callers that cannot wait for openraft's task.
//!
//! The term and the end of the log come from the log store, so they are never behind what this replica
//! has told another one. The rest follows openraft's metrics.

use super::pending_votes::PendingVotes;
use super::types::{Convert, Types};
use crate::engine::RaftView;
use crate::ids::BrokerId;
use crate::log_store::GroupLog;
use crate::raft::members::GroupMembership;
use crate::raft::{Follower, LEASE};
use crate::state_machine::GroupMachine;
use crate::types::{LogId, Vote, end_of};
use openraft::{Instant as _, RaftMetrics, TokioInstant};
use std::sync::Arc;
use tokio::time::Instant;

pub struct Status {
    me: BrokerId,
    log: Arc<GroupLog>,
    machine: Arc<GroupMachine>,
    pending_votes: PendingVotes,
    /// The same moment on tokio's clock and, no earlier, on openraft's wrapper of it.
    origin: (Instant, TokioInstant),
    term: u64,
    leader: Option<BrokerId>,
    committed: u64,
    membership: GroupMembership,
    /// The membership before `membership` while that is not committed.
    previous: GroupMembership,
    /// One past the last durable index, on the leader.
    durable_end: Option<u64>,
    followers: Vec<Follower>,
    /// The term in which this replica began to transfer its leadership.
    transfer_term: Option<u64>,
    /// When a leader last sent something.
    heard: Option<Instant>,
    /// When this replica last voted for another one.
    voted: Option<Instant>,
}

impl Status {
    /// The state that the journal gave back.
    pub fn new(
        me: BrokerId,
        log: Arc<GroupLog>,
        machine: Arc<GroupMachine>,
        pending_votes: PendingVotes,
    ) -> Status {
        let vote = log.vote().unwrap_or_default();
        let mut status = Status {
            me,
            origin: (Instant::now(), TokioInstant::now()),
            term: vote.term,
            // A restarted leader has to be elected again.
            leader: (vote.committed && vote.node != me).then_some(vote.node),
            committed: 0,
            membership: GroupMembership::default(),
            previous: GroupMembership::default(),
            durable_end: None,
            followers: Vec::new(),
            transfer_term: None,
            heard: None,
            voted: None,
            log,
            machine,
            pending_votes,
        };
        status.read_memberships();
        status
    }

    /// Takes the last two memberships from the log and the applied state.
    pub fn read_memberships(&mut self) {
        // The log first: an entry that is purged meanwhile is in the applied state by then.
        let (_, _, mut in_log) = self.log.found();
        let applied = self.machine.membership();
        in_log.retain(|later| end_of(later.log_id) > end_of(applied.log_id));
        self.membership = in_log.pop().unwrap_or_else(|| applied.clone());
        self.previous = in_log.pop().unwrap_or(applied);
    }

    pub fn update(&mut self, metrics: &RaftMetrics<Types>) {
        let end = |last: &_| end_of(Convert::from_openraft(last));
        let leads = metrics.state.is_leader();
        let leader: Option<BrokerId> = Convert::from_openraft(&metrics.current_leader);
        self.term = metrics.current_term;
        self.leader = leader.filter(|leader| *leader != self.me || leads);
        self.committed = end(&metrics.local_committed);
        for (ours, theirs) in [
            (&mut self.membership, &metrics.membership_config),
            (&mut self.previous, &metrics.committed_membership_config),
        ] {
            if *theirs.log_id() != ours.log_id.to_openraft() {
                *ours = GroupMembership::from_openraft(theirs);
            }
        }
        self.durable_end = leads.then_some(0);
        self.followers.clear();
        for (node, matched) in metrics.replication.iter().flatten() {
            let id = BrokerId::from_openraft(node);
            if id == self.me {
                self.durable_end = Some(end(matched));
                continue;
            }
            let heard = metrics.heartbeat.as_ref().and_then(|all| *all.get(node)?);
            let mut follower = Follower::new(id, end(matched));
            follower.matched = end(matched);
            follower.heard = heard.map(|at| self.origin.0 + (at.into_inner() - self.origin.1));
            self.followers.push(follower);
        }
    }

    /// A leader with this vote has sent entries, a heartbeat or a snapshot.
    pub fn note_leader(&mut self, vote: Vote) {
        if vote.term >= self.term() {
            self.heard = Some(Instant::now());
        }
    }

    /// The leader with this vote transfers its leadership, which ends its lease.
    pub fn release_leader(&mut self, vote: Vote) {
        if vote.term == self.term() {
            self.heard = None;
        }
    }

    pub fn note_vote_granted(&mut self) {
        self.voted = Some(Instant::now());
    }

    pub fn begin_transfer(&mut self) {
        if self.leads() {
            self.transfer_term = Some(self.term);
        }
    }
}

impl RaftView for Status {
    fn term(&self) -> u64 {
        let saved = self.log.vote().map_or(0, |vote| vote.term);
        self.term.max(saved)
    }

    fn leader(&self) -> Option<BrokerId> {
        self.leader.filter(|_| self.term() == self.term)
    }

    fn leads(&self) -> bool {
        self.leader() == Some(self.me)
    }

    fn last(&self) -> Option<LogId> {
        self.log.last_log_id()
    }

    fn committed(&self) -> u64 {
        self.committed.max(self.machine.applied_end())
    }

    fn membership(&self) -> &GroupMembership {
        &self.membership
    }

    fn members_are_committed(&self) -> bool {
        let entry = self.membership.log_id;
        entry.is_none_or(|entry| entry.index < self.committed())
    }

    /// A voter may campaign until it knows that its removal is committed (Ongaro's dissertation,
    /// 4.2.2): it may be the only replica that has the entry, and the others may need its vote.
    fn may_campaign(&self, me: BrokerId) -> bool {
        let was_voter = !self.members_are_committed() && self.previous.members.is_voter(me);
        self.members().is_voter(me) || was_voter
    }

    fn committed_and_pending_members(&self) -> (&GroupMembership, Option<&GroupMembership>) {
        match self.members_are_committed() {
            true => (&self.membership, None),
            false => (&self.previous, Some(&self.membership)),
        }
    }

    fn followers(&self) -> &[Follower] {
        &self.followers
    }

    fn reaches(&self) -> Option<u64> {
        self.durable_end
    }

    fn followed(&self, now: Instant) -> Option<Instant> {
        if !self.leads() || self.gives_up() {
            return None;
        }
        let heard = |node: BrokerId| match node == self.me {
            true => Some(now),
            false => self.followers.iter().find(|f| f.id == node)?.heard,
        };
        self.members().majority_has(heard).flatten()
    }

    fn gives_up(&self) -> bool {
        self.transfer_term == Some(self.term) && self.leads()
    }

    fn holds_back_until(&self) -> Option<Instant> {
        self.heard.max(self.voted).map(|at| at + LEASE)
    }

    fn awaits_votes(&self) -> bool {
        self.pending_votes.any()
    }
}

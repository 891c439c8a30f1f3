//! The Raft state of the replica, for callers that cannot wait for openraft's task.
//!
//! openraft's metrics trail its messages, so they are not used. The status changes when openraft
//! calls its storage, which it does before it tells another replica, and when a response arrives.

use super::acknowledgements::Acknowledgements;
use crate::group::log_store::GroupLog;
use crate::group::state_machine::{GroupMachine, Manifest};
use crate::ids::BrokerId;
use crate::raft::configuration::Memberships;
use crate::raft::conflict::KnownHistory;
use crate::raft::types::{LogId, RaftEntry, Vote, end_of};
use crate::raft::{FollowerStatus, GracePeriod, LEASE, RaftView};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tidelog_storage::journal::Completion;
use tokio::time::Instant;

pub struct Status {
    me: BrokerId,
    log: Arc<GroupLog>,
    vote: Vote,
    /// The last entry that is known to be committed.
    committed: Option<LogId>,
    /// The latest leader whose request was passed to openraft, which stores its vote only later.
    latest_leader: Vote,
    memberships: Memberships,
    /// One past the last index that the journal has synced.
    durable_end: Arc<AtomicU64>,
    /// Empty unless this replica leads.
    acknowledgements: Acknowledgements,
    is_transferring: bool,
    /// When this replica last heard from a leader.
    leader_contact: Option<Instant>,
    /// The first commit index that a leader has sent this process from its own term.
    catch_up_target: Option<LogId>,
    grace: GracePeriod,
}

impl Status {
    /// The state of the replica on broker `me`, as the journal has recovered it.
    pub fn recover(me: BrokerId, log: Arc<GroupLog>, machine: &GroupMachine) -> Status {
        let (vote, terms, memberships) = log.recovered_state(machine.membership());
        let mut vote = vote.unwrap_or_default();
        // openraft demotes a restarted leader in the same way.
        vote.committed &= vote.node != me;
        Status {
            me,
            log,
            vote,
            committed: machine.applied_log_id(),
            latest_leader: Vote::default(),
            memberships,
            durable_end: Arc::new(AtomicU64::new(terms.end())),
            acknowledgements: Acknowledgements::default(),
            is_transferring: false,
            leader_contact: None,
            catch_up_target: None,
            grace: GracePeriod::None,
        }
    }

    pub fn vote(&self) -> Vote {
        self.vote
    }

    pub fn set_vote(&mut self, vote: Vote) {
        self.vote = vote;
        self.acknowledgements = Acknowledgements::default();
        self.is_transferring = false;
    }

    /// Appends entries to the log; `done` runs once they are durable.
    pub fn append(&mut self, entries: Vec<RaftEntry>, done: Completion) {
        entries.iter().for_each(|e| self.memberships.on_append(e));
        let end = entries.last().map(|last| last.log_id.index + 1);
        let durable_end = self.durable_end.clone();
        let done = move || {
            if let Some(end) = end {
                durable_end.store(end, Ordering::Release);
            }
            done();
        };
        self.log.append(entries, Box::new(done));
    }

    /// Removes the entries from `end` on.
    pub fn truncate(&mut self, end: u64) {
        self.memberships.truncate(end);
        self.durable_end.fetch_min(end, Ordering::AcqRel);
        self.log.truncate(end);
    }

    pub fn commit_to(&mut self, last: Option<LogId>) {
        if end_of(last) > end_of(self.committed) {
            self.committed = last;
            self.memberships.compact(end_of(last));
        }
    }

    pub fn known_history(&self) -> KnownHistory {
        KnownHistory {
            vote: match self.latest_leader.term > self.vote.term {
                true => self.latest_leader,
                false => self.vote,
            },
            last: self.last(),
            committed: self.committed,
        }
    }

    pub fn on_snapshot_installed(&mut self, manifest: &Manifest) {
        let end = manifest.last.index + 1;
        self.memberships.install(manifest.membership.clone(), end);
        self.commit_to(Some(manifest.last));
    }

    /// The acknowledgements of the leader with `vote`; `None` if this replica is not that leader
    /// any more.
    pub fn acknowledgements_of(&mut self, vote: Vote) -> Option<&mut Acknowledgements> {
        (self.is_leader() && self.vote == vote).then_some(&mut self.acknowledgements)
    }

    /// Records a message from the leader with `vote`, which knows that `commit` is committed.
    pub fn on_leader_contact(&mut self, vote: Vote, commit: Option<LogId>, now: Instant) {
        if vote.term < self.vote.term {
            return;
        }
        if vote.term > self.latest_leader.term {
            self.latest_leader = vote;
        }
        self.leader_contact = Some(now);
        if self.catch_up_target.is_none_or(|id| id.term < vote.term) {
            self.catch_up_target = commit.filter(|id| id.term == vote.term);
        }
    }

    /// Ends the lease of the leader with `vote`, which is transferring its leadership.
    pub fn on_leader_transfer(&mut self, vote: Vote) {
        if (vote.term, vote.node) == (self.vote.term, self.vote.node) {
            self.leader_contact = None;
        }
    }

    /// Records that a vote that was requested at `requested` is granted and durable.
    pub fn on_vote_granted(&mut self, requested: Instant, now: Instant) {
        let mut grace = GracePeriod::Syncing(requested);
        grace.on_synced(now);
        // The response to a repeated request needs no sync.
        if grace.end() > self.grace.end() {
            self.grace = grace;
        }
    }

    pub fn begin_transfer(&mut self) {
        self.is_transferring = self.is_leader();
    }

    /// Whether a majority has followed this leader within the lease.
    pub fn has_recent_quorum(&self, now: Instant) -> bool {
        self.quorum_ack_time(now).is_some_and(|at| now < at + LEASE)
    }

    /// Whether a leader may rely on this replica not to help elect another one.
    pub fn is_bound_by_lease(&self, now: Instant) -> bool {
        match self.is_leader() {
            true => self.has_recent_quorum(now),
            false => self.leader_contact.is_some_and(|at| now < at + LEASE),
        }
    }
}

impl RaftView for Status {
    fn term(&self) -> u64 {
        self.vote.term
    }

    fn leader(&self) -> Option<BrokerId> {
        self.vote.committed.then_some(self.vote.node)
    }

    fn is_leader(&self) -> bool {
        self.leader() == Some(self.me)
    }

    fn last(&self) -> Option<LogId> {
        self.log.last_log_id()
    }

    fn committed(&self) -> u64 {
        end_of(self.committed)
    }

    fn memberships(&self) -> &Memberships {
        &self.memberships
    }

    fn follower_statuses(&self) -> Vec<FollowerStatus> {
        let nodes = self.members().nodes.iter();
        let followers = nodes.filter(|node| self.is_leader() && **node != self.me);
        followers
            .map(|node| self.acknowledgements.status_of(*node))
            .collect()
    }

    fn durable_end(&self) -> Option<u64> {
        self.is_leader()
            .then(|| self.durable_end.load(Ordering::Acquire))
    }

    fn quorum_ack_time(&self, now: Instant) -> Option<Instant> {
        if !self.is_leader() || self.is_transferring {
            return None;
        }
        let acked_at = |node: BrokerId| match node == self.me {
            true => Some(now),
            false => self.acknowledgements.status_of(node).acked_at,
        };
        self.members().quorum_value(acked_at).flatten()
    }

    fn is_transferring(&self) -> bool {
        self.is_transferring
    }

    fn campaign_blocked_until(&self) -> Option<Instant> {
        let lease_end = self.leader_contact.map(|at| at + LEASE);
        lease_end.max(self.grace.end())
    }

    fn is_caught_up(&self, applied: u64) -> bool {
        let target = self.catch_up_target.filter(|id| id.term == self.vote.term);
        target.is_some() && applied >= end_of(target)
    }
}

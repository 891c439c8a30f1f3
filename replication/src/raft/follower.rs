//! The follower role: handles messages from the leader.

use super::configuration::GroupMembership;
use super::conflict::{self, Conflict, KnownHistory};
use super::types::{LogId, RaftEntry, Vote, end_of};
use super::{AfterWrite, Raft, RaftIo, Response, Role};
use tokio::time::Instant;

/// An AppendEntries request. Without entries it is a heartbeat.
#[derive(Debug, Clone)]
pub struct Append {
    pub vote: Vote,
    /// The entry that precedes `entries`; `None` at the start of the log.
    pub prev: Option<LogId>,
    /// The last entry known to be committed.
    pub commit: Option<LogId>,
    pub entries: Vec<RaftEntry>,
}

/// Describes a snapshot, which a leader sends in place of purged entries.
#[derive(Debug, Clone, Hash)]
pub struct SnapshotMeta {
    /// The last entry that the snapshot includes.
    pub last: LogId,
    pub members: GroupMembership,
}

impl Append {
    /// One past the last index that the request covers.
    fn end(&self) -> u64 {
        end_of(self.prev) + self.entries.len() as u64
    }

    /// Whether the entries do not directly follow `prev` and each other.
    pub fn has_gaps(&self) -> bool {
        let expected = end_of(self.prev)..;
        self.entries
            .iter()
            .zip(expected)
            .any(|(entry, expected)| entry.log_id.index != expected)
    }
}

impl Vote {
    /// Whether a replica whose vote is `other` accepts the leader with this vote.
    fn overrides(&self, other: &Vote) -> bool {
        self.term > other.term || self.term == other.term && !other.committed
    }
}

/// The replica's state stays as it is, so that it finds the conflict again after a restart.
fn refuse<A>(conflict: Conflict, from: A, out: &mut impl RaftIo<A>) {
    out.diverge(conflict);
    out.respond(from, Response::Rejected(conflict::REJECTION));
}

impl<A> Raft<A> {
    /// Follows the leader identified by `vote`. Returns false if that leader is stale.
    fn follow(&mut self, now: Instant, vote: Vote, out: &mut impl RaftIo<A>) -> bool {
        if vote.node == self.me {
            return false;
        }
        if vote != self.vote {
            if !vote.committed || !vote.overrides(&self.vote) {
                return false;
            }
            self.set_vote(vote, out);
        }
        self.role = Role::Follower;
        self.leader_contact = Some(now);
        self.lease_holder = Some(vote.node);
        true
    }

    /// Leaves the leader's broker lease before taking part in an election. The last renewal binds
    /// this replica like a message from the leader; later renewals do not.
    pub(super) fn revoke_broker_lease(&mut self, out: &mut impl RaftIo<A>) {
        if let Some(leader) = self.lease_holder.take() {
            self.leader_contact = self.leader_contact.max(out.revoke_lease(leader));
        }
    }

    /// Whether the last leader's lease still binds this replica, even if it has seen higher terms.
    pub(super) fn is_bound_by_lease(&self, now: Instant) -> bool {
        let is_fresh = |contact| now.duration_since(contact) < super::LEASE;
        !self.is_leader() && self.leader_contact.is_some_and(is_fresh)
    }

    fn known_history(&self) -> KnownHistory {
        KnownHistory {
            vote: self.vote,
            last: self.terms.last(),
            committed: self.terms.before(self.committed),
        }
    }

    /// Whether the log contains the entry. Committed entries match, unless [`KnownHistory`] finds a
    /// conflict.
    fn has_entry(&self, id: LogId) -> bool {
        id.index < self.committed || self.terms.at(id.index) == Some(id.term)
    }

    /// Whether a follower that has applied the entries before `applied` has everything that it
    /// missed while it was down, followed another leader or had none. From then on it lacks only
    /// in-flight entries.
    pub fn is_caught_up(&self, applied: u64) -> bool {
        self.catch_up_end.is_some_and(|end| applied >= end)
    }

    /// Records how far this replica must catch up. Only a leader that has committed an entry of its
    /// own term knows the full commit index.
    fn set_catch_up_target(&mut self, commit: Option<LogId>, was_out_of_contact: bool) {
        let Some(commit) = commit.filter(|id| id.term == self.vote.term) else {
            return;
        };
        let end = commit.index + 1;
        if self.catch_up_end.is_none() || was_out_of_contact && end > self.end() {
            self.catch_up_end = Some(end);
        }
    }

    /// Handles an AppendEntries request.
    pub fn append(&mut self, now: Instant, append: Append, from: A, out: &mut impl RaftIo<A>) {
        if let Some(conflict) = self.known_history().conflict_with_append(&append) {
            return refuse(conflict, from, out);
        }
        let was_out_of_contact = !self.is_bound_by_lease(now);
        if !self.follow(now, append.vote, out) {
            return out.respond(from, Response::HigherTerm(self.vote));
        }
        self.set_catch_up_target(append.commit, was_out_of_contact);
        if append.has_gaps() {
            return out.respond(from, Response::Rejected("the entries are not contiguous"));
        }
        if self.pending_snapshot.is_some() && !append.entries.is_empty() {
            return out.respond(
                from,
                Response::Rejected("this replica is installing a snapshot"),
            );
        }
        if append.prev.is_some_and(|prev| !self.has_entry(prev)) {
            return out.respond(from, Response::Conflict(self.terms.last()));
        }
        // Entries beyond this may be from another leader.
        let match_end = append.end();
        self.append_new(append.entries, out);
        self.commit_to(end_of(append.commit).min(match_end));
        self.once_written(now, AfterWrite::Response(from, Response::Appended), out);
        self.campaign_if_transferee(now, out);
    }

    /// Appends those of `entries` that are new. They must start within the log or directly after
    /// it.
    fn append_new(&mut self, mut entries: Vec<RaftEntry>, out: &mut impl RaftIo<A>) {
        let is_present = |entry: &&RaftEntry| self.has_entry(entry.log_id);
        let local = entries.iter().take_while(is_present).count();
        let Some(first) = entries.get(local).map(|entry| entry.log_id.index) else {
            return;
        };
        entries.drain(..local);
        if first < self.end() {
            self.truncate(first, out);
        }
        self.append_to_log(entries, out);
    }

    pub(super) fn truncate(&mut self, end: u64, out: &mut impl RaftIo<A>) {
        assert!(
            end >= self.committed,
            "committed entries are never truncated"
        );
        assert!(!self.is_leader(), "a leader never truncates its log");
        self.terms.truncate(end);
        self.memberships.truncate(end);
        out.truncate(end);
    }

    /// Handles an InstallSnapshot request. Returns true if the caller must install the snapshot and
    /// then call [`Raft::snapshot_installed`].
    pub fn handle_snapshot(
        &mut self,
        now: Instant,
        vote: Vote,
        snapshot: &SnapshotMeta,
        from: A,
        out: &mut impl RaftIo<A>,
    ) -> bool {
        if let Some(conflict) = self.known_history().conflict_with_snapshot(vote, snapshot) {
            refuse(conflict, from, out);
            return false;
        }
        if !self.follow(now, vote, out) {
            out.respond(from, Response::SnapshotInstalled(self.vote));
            return false;
        }
        self.set_catch_up_target(Some(snapshot.last), true);
        if self.pending_snapshot.is_some() {
            out.respond(
                from,
                Response::Rejected("this replica is installing a snapshot"),
            );
            return false;
        }
        if snapshot.last.index < self.committed {
            let response = Response::SnapshotInstalled(self.vote);
            self.once_written(now, AfterWrite::Response(from, response), out);
            return false;
        }
        let local = self.terms.at(snapshot.last.index);
        if local.is_some_and(|term| term != snapshot.last.term) {
            // Only the entries from the conflict on are known not to be committed. After a restart
            // the commit index is that of the last checkpoint, and says nothing about the others.
            self.truncate(snapshot.last.index, out);
        }
        self.pending_snapshot = Some(from);
        true
    }

    /// Commits up to an entry that a replica in `term` knows to be committed, if the log has it.
    ///
    /// A restart forgets the commit index. Of two voters, one may be copying a snapshot from the
    /// other, and acknowledges nothing until it has the data, which the other must apply first.
    ///
    /// A replica in an earlier term must not learn it, because it would still accept a stale leader
    /// that lacks the entry, and take that for a conflict.
    pub fn learn_commit(&mut self, id: LogId, term: u64) {
        if term <= self.vote.term && self.has_entry(id) {
            self.commit_to(id.index + 1);
        }
    }

    /// Called once the snapshot is applied and durable. The log keeps only the entries that follow
    /// it, if any.
    pub fn snapshot_installed(&mut self, snapshot: SnapshotMeta, out: &mut impl RaftIo<A>) {
        let last = snapshot.last;
        if self.terms.at(last.index) == Some(last.term) {
            self.terms.purge_before(last.index);
        } else {
            self.terms.reset_to(last);
        }
        self.memberships.install(snapshot.members, last.index + 1);
        self.commit_to(last.index + 1);
        if let Some(from) = self.pending_snapshot.take() {
            out.respond(from, Response::SnapshotInstalled(self.vote));
        }
    }

    /// Handles a leader transfer to `to`, which must first have the entry `last`. Ends the old
    /// leader's lease.
    pub fn handle_leader_transfer(
        &mut self,
        now: Instant,
        (from, to): (Vote, crate::BrokerId),
        last: Option<LogId>,
        out: &mut impl RaftIo<A>,
    ) -> bool {
        let is_known = (from.term, from.node) == (self.vote.term, self.vote.node);
        if !is_known || self.is_leader() {
            return false;
        }
        self.leader_contact = None;
        self.lease_holder = None;
        if to == self.me {
            self.transfer_end = Some(end_of(last));
            self.campaign_if_transferee(now, out);
        }
        true
    }

    /// Campaigns if this replica is the transferee and has the leader's whole log.
    fn campaign_if_transferee(&mut self, now: Instant, out: &mut impl RaftIo<A>) {
        if self.transfer_end.is_some_and(|end| self.end() >= end) {
            self.transfer_end = None;
            self.campaign(now, true, out);
        }
    }
}

//! The follower role: handles messages from the leader.

use super::members::GroupMembership;
use super::types::{LogId, RaftEntry, Vote, end_of};
use super::{Answer, Outside, Raft, Role, Then};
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
pub struct CopyOf {
    /// The last entry that the snapshot includes.
    pub last: LogId,
    pub members: GroupMembership,
}

impl Append {
    /// One past the last index that the request covers.
    fn end(&self) -> u64 {
        end_of(self.prev) + self.entries.len() as u64
    }

    fn has_gaps(&self) -> bool {
        let due = end_of(self.prev)..;
        self.entries
            .iter()
            .zip(due)
            .any(|(entry, due)| entry.log_id.index != due)
    }
}

impl Vote {
    /// Whether a replica whose vote is `other` accepts the leader with this vote.
    fn overrides(&self, other: &Vote) -> bool {
        self.term > other.term || self.term == other.term && !other.committed
    }
}

impl<A> Raft<A> {
    /// Follows the leader identified by `vote`. Returns false if that leader is stale.
    fn follow(&mut self, now: Instant, vote: Vote, out: &mut impl Outside<A>) -> bool {
        if vote.node == self.me {
            return false;
        }
        if vote != self.vote {
            if !vote.committed || !vote.overrides(&self.vote) {
                return false;
            }
            self.set_vote(vote, out);
        }
        self.role = Role::Following;
        self.heard = Some(now);
        self.lease_holder = Some(vote.node);
        true
    }

    /// Leaves the leader's broker lease before taking part in an election. The last renewal binds
    /// this replica like a message from the leader; later renewals do not.
    pub(super) fn leave_lease(&mut self, out: &mut impl Outside<A>) {
        if let Some(leader) = self.lease_holder.take() {
            self.heard = self.heard.max(out.revoke_lease(leader));
        }
    }

    /// Whether the last leader's lease still binds this replica, even if it has seen higher terms.
    pub(super) fn promised(&self, now: Instant) -> bool {
        let is_fresh = |heard| now.duration_since(heard) < super::LEASE;
        !self.leads() && self.heard.is_some_and(is_fresh)
    }

    /// Whether the log contains the entry. Committed entries always match.
    fn has(&self, id: LogId) -> bool {
        id.index < self.committed || self.terms.at(id.index) == Some(id.term)
    }

    /// Whether a follower that has applied the entries before `applied` has everything that it
    /// missed while it was down, followed another leader or had none. From then on it lacks only
    /// in-flight entries.
    pub fn is_abreast(&self, applied: u64) -> bool {
        self.abreast_from.is_some_and(|end| applied >= end)
    }

    /// Records how far this replica must catch up. Only a leader that has committed an entry of its
    /// own term knows the full commit index.
    fn note_missed(&mut self, commit: Option<LogId>, was_away: bool) {
        let Some(commit) = commit.filter(|id| id.term == self.vote.term) else {
            return;
        };
        let end = commit.index + 1;
        if self.abreast_from.is_none() || was_away && end > self.end() {
            self.abreast_from = Some(end);
        }
    }

    /// Handles an AppendEntries request.
    pub fn append(&mut self, now: Instant, append: Append, from: A, out: &mut impl Outside<A>) {
        let was_away = !self.promised(now);
        if !self.follow(now, append.vote, out) {
            return out.answer(from, Answer::Outvoted(self.vote));
        }
        self.note_missed(append.commit, was_away);
        if append.has_gaps() {
            return out.answer(from, Answer::Refused("the entries are not contiguous"));
        }
        if self.copying.is_some() && !append.entries.is_empty() {
            return out.answer(
                from,
                Answer::Refused("this replica is installing a snapshot"),
            );
        }
        if append.prev.is_some_and(|prev| !self.has(prev)) {
            return out.answer(from, Answer::Conflict(self.terms.last()));
        }
        // Entries beyond this may be from another leader.
        let same_until = append.end();
        self.take_new(append.entries, out);
        self.commit_to(end_of(append.commit).min(same_until));
        self.once_written(now, Then::Answer(from, Answer::Appended), out);
        self.inherit(now, out);
    }

    /// Appends those of `entries` that are new. They must start within the log or directly after
    /// it.
    fn take_new(&mut self, mut entries: Vec<RaftEntry>, out: &mut impl Outside<A>) {
        let is_here = |entry: &&RaftEntry| self.has(entry.log_id);
        let here = entries.iter().take_while(is_here).count();
        let Some(first) = entries.get(here).map(|entry| entry.log_id.index) else {
            return;
        };
        entries.drain(..here);
        if first < self.end() {
            self.truncate(first, out);
        }
        self.take(entries, out);
    }

    pub(super) fn truncate(&mut self, end: u64, out: &mut impl Outside<A>) {
        assert!(
            end >= self.committed,
            "committed entries are never truncated"
        );
        self.terms.truncate(end);
        self.memberships.truncate(end);
        out.truncate(end);
    }

    /// Handles an InstallSnapshot request. Returns true if the caller must install the snapshot and
    /// then call [`Raft::snapshot_installed`].
    pub fn offered(
        &mut self,
        now: Instant,
        vote: Vote,
        copy: &CopyOf,
        from: A,
        out: &mut impl Outside<A>,
    ) -> bool {
        if !self.follow(now, vote, out) {
            out.answer(from, Answer::Copied(self.vote));
            return false;
        }
        self.note_missed(Some(copy.last), true);
        if self.copying.is_some() {
            out.answer(
                from,
                Answer::Refused("this replica is installing a snapshot"),
            );
            return false;
        }
        if copy.last.index < self.committed {
            let answer = Answer::Copied(self.vote);
            self.once_written(now, Then::Answer(from, answer), out);
            return false;
        }
        let here = self.terms.at(copy.last.index);
        if here.is_some_and(|term| term != copy.last.term) {
            // Only the entries from the conflict on are known not to be committed. After a restart
            // the commit index is that of the last checkpoint, and says nothing about the others.
            self.truncate(copy.last.index, out);
        }
        self.copying = Some(from);
        true
    }

    /// Called once the snapshot is applied and durable. The log keeps only the entries that follow
    /// it, if any.
    pub fn copied(&mut self, copy: CopyOf, out: &mut impl Outside<A>) {
        let last = copy.last;
        if self.terms.at(last.index) == Some(last.term) {
            self.terms.forget_before(last.index);
        } else {
            self.terms.begin_with(last);
        }
        self.memberships.install(copy.members, last.index + 1);
        self.commit_to(last.index + 1);
        if let Some(from) = self.copying.take() {
            out.answer(from, Answer::Copied(self.vote));
        }
    }

    /// Handles a leader transfer to `to`, which must first have the entry `last`. Ends the old
    /// leader's lease.
    pub fn handed_over(
        &mut self,
        now: Instant,
        (from, to): (Vote, crate::BrokerId),
        last: Option<LogId>,
        out: &mut impl Outside<A>,
    ) -> bool {
        let is_known = (from.term, from.node) == (self.vote.term, self.vote.node);
        if !is_known || self.leads() {
            return false;
        }
        self.heard = None;
        self.lease_holder = None;
        if to == self.me {
            self.heir_from = Some(end_of(last));
            self.inherit(now, out);
        }
        true
    }

    /// Campaigns if this replica is the transferee and has the leader's whole log.
    fn inherit(&mut self, now: Instant, out: &mut impl Outside<A>) {
        if self.heir_from.is_some_and(|end| self.end() >= end) {
            self.heir_from = None;
            self.stand(now, true, out);
        }
    }
}

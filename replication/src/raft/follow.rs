//! The follower's part: what a leader sends.

use super::members::GroupMembership;
use super::types::{LogId, RaftEntry, Vote, end_of};
use super::{Answer, Outside, Raft, Role, Then};
use tokio::time::Instant;

/// Entries from a leader, or only a word of it.
#[derive(Debug, Clone)]
pub struct Append {
    pub vote: Vote,
    /// The entry that these follow; `None`: they are the first.
    pub prev: Option<LogId>,
    /// The last entry known to be committed.
    pub commit: Option<LogId>,
    pub entries: Vec<RaftEntry>,
}

/// What a leader offers in place of a log that it has forgotten.
#[derive(Debug, Clone, Hash)]
pub struct CopyOf {
    /// The last entry that is in it.
    pub last: LogId,
    pub members: GroupMembership,
}

impl Append {
    /// One past the last index that it tells of.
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
    /// Whether one that has voted like `other` follows the leader that has this vote.
    fn overrides(&self, other: &Vote) -> bool {
        self.term > other.term || self.term == other.term && !other.committed
    }
}

impl<A> Raft<A> {
    /// Follows the leader that has `vote`, unless there is a later one.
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

    /// Whether the leader that this replica heard last may count on it, whatever later terms this
    /// replica knows of.
    pub(super) fn promised(&self, now: Instant) -> bool {
        let is_fresh = |heard| now.duration_since(heard) < super::LEASE;
        !self.leads() && self.heard.is_some_and(is_fresh)
    }

    /// Whether an entry is in this log, as committed ones are.
    fn has(&self, id: LogId) -> bool {
        id.index < self.committed || self.terms.at(id.index) == Some(id.term)
    }

    /// Whether a follower that has applied what is before `applied` has made up for all that it
    /// missed, while it did not run, had another leader, or heard of none. From then on it lacks only
    /// what is on its way.
    pub fn is_abreast(&self, applied: u64) -> bool {
        self.abreast_from.is_some_and(|end| applied >= end)
    }

    /// Notes what there is to make up for. Only a leader that has committed an entry of its own knows
    /// all that is committed.
    fn note_missed(&mut self, commit: Option<LogId>, was_away: bool) {
        let Some(commit) = commit.filter(|id| id.term == self.vote.term) else {
            return;
        };
        let end = commit.index + 1;
        if self.abreast_from.is_none() || was_away && end > self.end() {
            self.abreast_from = Some(end);
        }
    }

    /// Takes a leader's entries.
    pub fn append(&mut self, now: Instant, append: Append, from: A, out: &mut impl Outside<A>) {
        let was_away = !self.promised(now);
        if !self.follow(now, append.vote, out) {
            return out.answer(from, Answer::Outvoted(self.vote));
        }
        self.note_missed(append.commit, was_away);
        if append.has_gaps() {
            return out.answer(from, Answer::Refused("these entries have gaps"));
        }
        if self.copying.is_some() && !append.entries.is_empty() {
            return out.answer(from, Answer::Refused("this replica is copying"));
        }
        if append.prev.is_some_and(|prev| !self.has(prev)) {
            return out.answer(from, Answer::Conflict(self.terms.last()));
        }
        // What is behind that may be another leader's.
        let same_until = append.end();
        self.take_new(append.entries, out);
        self.commit_to(end_of(append.commit).min(same_until));
        self.once_written(now, Then::Answer(from, Answer::Appended), out);
        self.inherit(now, out);
    }

    /// Takes what is new of `entries`, which begin within the log or right behind it.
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
        assert!(end >= self.committed, "what is committed stays");
        self.terms.truncate(end);
        self.memberships.truncate(end);
        out.truncate(end);
    }

    /// A leader offers a copy in place of its log. True when this replica has to get it:
    /// [`Raft::copied`] is called then.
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
            out.answer(from, Answer::Refused("this replica is copying"));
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

    /// The copy is whole, applied and durable. The log has what comes after it, or nothing.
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

    /// The leader hands over to `to`, which is to have `last`. Nobody need keep a promise to it any
    /// more.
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

    /// Stands for election if it is the heir and has all that its leader had.
    fn inherit(&mut self, now: Instant, out: &mut impl Outside<A>) {
        if self.heir_from.is_some_and(|end| self.end() >= end) {
            self.heir_from = None;
            self.stand(now, true, out);
        }
    }
}

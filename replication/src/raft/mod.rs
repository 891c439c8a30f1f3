//! Raft for one group, as a state that changes with what it is told.
//!
//! Nothing here waits, looks at a clock, or touches a disk or a socket: [`Outside`] does that, at
//! once and in order, and tells what comes of it. So a group costs a few hundred bytes and no task,
//! and whole clusters of them run in a test (`tests/`), or in the model checker (`model/`).
//!
//! `follow` is the follower's part, `elect` the candidate's and the voter's, `lead` the leader's, who
//! knows of each other replica what `follower` says. `terms` is what is known of the log, [`members`]
//! who takes part. Indices are those of the log's
//! entries, from 0 on; an *end* is one past the last of them.

mod elect;
mod follow;
mod follower;
mod lead;
pub mod members;
#[cfg(test)]
mod model;
mod terms;
#[cfg(test)]
mod tests;
pub mod types;

pub use elect::Ballot;
pub use follow::{Append, CopyOf};
pub use follower::Follower;
pub use terms::Terms;

use crate::ids::BrokerId;
use lead::Lead;
use members::{GroupMembership, Membership, Memberships};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;
use types::{LogId, RaftEntry, Vote};

/// For so long after it has heard its leader a replica votes for nobody else, unless that leader asks
/// it to.
pub const LEASE: Duration = Duration::from_millis(500);

/// What one replica asks another.
#[derive(Debug, Clone)]
pub enum Ask {
    /// `learns`: nobody waits for the answer.
    Append {
        append: Append,
        learns: bool,
    },
    Vote(Ballot),
    /// To take over, once it has `last`.
    HandOver {
        from: Vote,
        to: BrokerId,
        last: Option<LogId>,
    },
}

/// What became of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sent {
    Now,
    /// It was sent, and no other may be before [`Raft::go_on`].
    AndNoMore,
    /// It was not sent, and none may be before [`Raft::go_on`].
    NoRoom,
    /// There is no connection: [`Raft::connected`] tells when there is one.
    Away,
}

/// An answer to another replica.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Answer {
    /// All entries of the request, and those before, are durable here.
    Appended,
    /// The log here lacks the entry that those of the request follow. It ends here, if that is told.
    Conflict(Option<LogId>),
    /// There is a later term.
    Outvoted(Vote),
    Voted {
        vote: Vote,
        last: Option<LogId>,
        granted: bool,
    },
    /// What was offered in place of the log is here.
    Copied(Vote),
    /// Not now.
    Refused(&'static str),
}

/// What a core has others do. `A` is what answers find their way by.
pub trait Outside<A> {
    /// Writes a vote. [`Raft::written`] is to be called with `io` once it is durable.
    fn save_vote(&mut self, vote: Vote, io: u64);
    /// Writes entries, in the same way.
    fn append(&mut self, entries: Vec<RaftEntry>, io: u64);
    /// Removes the entries from `end` on.
    fn truncate(&mut self, end: u64);
    /// Entries from `from` on, as many as one message may hold; `None` where they are gone.
    fn read(&mut self, from: u64) -> Option<Vec<RaftEntry>>;
    /// Sends a message; its answer comes with `request`, or none where that is 0.
    fn send(&mut self, to: BrokerId, request: u64, ask: Ask) -> Sent;
    /// Offers what was applied in place of the log up to the returned entry; how it was not sent, else.
    fn offer_copy(&mut self, to: BrokerId, request: u64, vote: Vote) -> Result<LogId, Sent>;
    fn answer(&mut self, to: A, answer: Answer);
    /// Withdraws this replica from the lease that its broker grants to the broker of `leader`
    /// (`broker_lease.rs`). Returns when that lease was last renewed, if it ever was.
    fn revoke_lease(&mut self, _leader: BrokerId) -> Option<Instant> {
        None
    }
}

/// What is done once all that was begun before is durable.
#[derive(Clone)]
enum Then<A> {
    Answer(A, Answer),
    /// This replica's vote for itself, in a term.
    Stand(u64),
    /// The leader's own log has this end.
    Reach(u64),
}

#[derive(Clone)]
enum Role {
    Following,
    Standing(elect::Standing),
    Leading(Box<Lead>),
}

/// One replica's state.
#[derive(Clone)]
pub struct Raft<A> {
    me: BrokerId,
    vote: Vote,
    terms: Terms,
    committed: u64,
    memberships: Memberships,
    role: Role,
    /// When the leader that the vote names was heard last.
    heard: Option<Instant>,
    /// The leader whose broker lease covers this replica.
    lease_holder: Option<BrokerId>,
    /// How much a follower must have applied to be abreast of that leader, once it was told.
    abreast_from: Option<u64>,
    /// When it last gave its vote to another.
    gave_vote: Option<Instant>,
    /// The leader wants this replica to take over once its log has this end.
    heir_from: Option<u64>,
    /// Who waits until this replica has copied what is in place of the log.
    copying: Option<A>,
    /// Writes that were begun, and those of them that are durable.
    begun: u64,
    written: u64,
    /// The write that has its vote.
    vote_write: u64,
    then: VecDeque<(u64, Then<A>)>,
    last_request: u64,
}

impl<A> Raft<A> {
    /// A replica whose log is as `terms` say, and which has applied what is before `applied`.
    pub fn new(
        me: BrokerId,
        vote: Option<Vote>,
        terms: Terms,
        applied: u64,
        memberships: Memberships,
    ) -> Raft<A> {
        let mut vote = vote.unwrap_or_default();
        // One that led before it was started again is elected like any other: what it knows to be
        // committed is only what it has applied.
        vote.committed &= vote.node != me;
        Raft {
            me,
            vote,
            terms,
            committed: applied,
            memberships,
            role: Role::Following,
            heard: None,
            lease_holder: None,
            abreast_from: None,
            gave_vote: None,
            heir_from: None,
            copying: None,
            begun: 0,
            written: 0,
            vote_write: 0,
            then: VecDeque::new(),
            last_request: 1,
        }
    }

    /// The greatest term it has heard of.
    pub fn term(&self) -> u64 {
        self.vote.term
    }

    /// Who leads in that term, as far as it knows.
    pub fn leader(&self) -> Option<BrokerId> {
        self.vote.committed.then_some(self.vote.node)
    }

    pub fn leads(&self) -> bool {
        matches!(self.role, Role::Leading(_))
    }

    pub fn last(&self) -> Option<LogId> {
        self.terms.last()
    }

    /// The entry in front of `end`, as far back as the log is remembered.
    pub fn entry_before(&self, end: u64) -> Option<LogId> {
        self.terms.before(end)
    }

    /// One past the last index of the log.
    pub fn end(&self) -> u64 {
        self.terms.end()
    }

    /// One past the last index that is known to be committed.
    pub fn committed(&self) -> u64 {
        self.committed
    }

    pub fn membership(&self) -> &GroupMembership {
        self.memberships.newest()
    }

    pub fn members(&self) -> &Membership {
        self.memberships.members()
    }

    /// Whether a majority is known to have the newest members.
    pub fn members_are_committed(&self) -> bool {
        self.memberships.are_before(self.committed)
    }

    /// The latest membership that is known to be committed, and the one after it.
    pub fn committed_and_pending_members(&self) -> (&GroupMembership, Option<&GroupMembership>) {
        self.memberships.committed_and_pending(self.committed)
    }

    /// The entries before `index` are gone from memory.
    pub fn forget_before(&mut self, index: u64) {
        self.terms.forget_before(index);
    }

    /// Gives back memory that was needed before.
    pub fn shrink(&mut self) {
        self.then.shrink_to_fit();
        self.followers_mut().iter_mut().for_each(Follower::shrink);
    }

    /// Begins the log of a group that has none: with the members that all its founders begin with.
    /// False where there is one, or one is being copied.
    pub fn form(&mut self, founders: &[BrokerId], out: &mut impl Outside<A>) -> bool {
        use types::Payload;
        if self.end() > 0 || founders.is_empty() || self.copying.is_some() {
            return false;
        }
        let members = Membership::of_voters(founders.iter().copied().collect());
        let first = RaftEntry {
            log_id: LogId { term: 0, index: 0 },
            payload: Payload::Membership(members.into()),
        };
        self.take(vec![first], out);
        true
    }

    /// All writes up to `io` are durable.
    pub fn written(&mut self, now: Instant, io: u64, out: &mut impl Outside<A>) {
        self.written = self.written.max(io);
        let written = self.written;
        let is_due = |(io, _): &mut (u64, Then<A>)| *io <= written;
        while let Some((_, then)) = self.then.pop_front_if(is_due) {
            self.go(now, then, out);
        }
    }

    fn once_written(&mut self, now: Instant, then: Then<A>, out: &mut impl Outside<A>) {
        if self.written == self.begun {
            self.go(now, then, out);
        } else {
            self.then.push_back((self.begun, then));
        }
    }

    fn go(&mut self, now: Instant, then: Then<A>, out: &mut impl Outside<A>) {
        match then {
            Then::Answer(to, answer) => out.answer(to, answer),
            Then::Stand(term) => self.own_vote_counts(now, term, out),
            Then::Reach(end) => self.reached(now, end),
        }
    }

    fn set_vote(&mut self, vote: Vote, out: &mut impl Outside<A>) {
        self.vote = vote;
        self.heir_from = None;
        self.abreast_from = None;
        self.begun += 1;
        self.vote_write = self.begun;
        out.save_vote(vote, self.begun);
    }

    /// Takes entries that follow the log into it.
    fn take(&mut self, entries: Vec<RaftEntry>, out: &mut impl Outside<A>) {
        for entry in &entries {
            self.terms.push(entry.log_id);
            if let Some(members) = entry.members() {
                self.memberships.push(GroupMembership {
                    log_id: Some(entry.log_id),
                    members: members.clone(),
                });
            }
        }
        self.begun += 1;
        out.append(entries, self.begun);
    }

    fn commit_to(&mut self, end: u64) {
        if end > self.committed {
            self.committed = end;
            self.memberships.settle(end);
        }
    }

    /// Requests have odd numbers, so that others can use the even ones.
    fn next_request(&mut self) -> u64 {
        self.last_request += 2;
        self.last_request
    }
}

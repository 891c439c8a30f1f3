//! The Raft core of one group: a pure state machine.
//!
//! Nothing here blocks, reads a clock, or touches a disk or a socket. [`RaftIo`] starts all I/O,
//! immediately and in order, and its owner reports the results back. A group therefore costs a few
//! hundred bytes and no task, and whole clusters can run in a test (`tests/`) or in the model
//! checker (`model/`).
//!
//! `follower`, `election` and `leader` implement the roles, and `progress` is the leader's view of
//! each other replica. `grace` keeps a voter from interrupting its candidate. `terms` summarizes the
//! log, [`configuration`] tracks the members, and `view` is the state that other modules read.
//! [`conflict`] recognizes a leader with another history. Log indices start at 0; an *end* is one past
//! the last index.

pub mod configuration;
pub mod conflict;
mod election;
mod follower;
pub mod forced;
mod grace;
mod leader;
#[cfg(test)]
mod model;
mod progress;
mod terms;
#[cfg(test)]
mod tests;
pub mod types;
mod view;

pub use election::VoteRequest;
pub use follower::{Append, SnapshotMeta};
pub use grace::GracePeriod;
pub use progress::Progress;
pub use terms::Terms;
pub use view::{FollowerStatus, RaftView};

use crate::ids::BrokerId;
use configuration::{Membership, Memberships};
use conflict::Conflict;
use leader::LeaderState;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;
use types::{LogId, RaftEntry, Vote};

/// For this long after hearing from its leader, a replica votes for no other, except in a leader
/// transfer.
pub const LEASE: Duration = Duration::from_millis(500);

/// A request from one replica to another.
#[derive(Debug, Clone)]
pub enum Request {
    Append(Append),
    Vote(VoteRequest),
    /// Asks `to` to take over once it has the entry `last`.
    TransferLeader {
        from: Vote,
        to: BrokerId,
        last: Option<LogId>,
    },
}

/// The result of sending a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendResult {
    Sent,
    /// Waits in the relay; see [`RaftIo::relay`].
    Relayed,
    /// Not sent, and none may be sent until [`Raft::resume`].
    QueueFull,
    /// There is no connection; [`Raft::connected`] is called once there is one.
    Disconnected,
}

/// A response to another replica.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Response {
    /// The entries of the request, and all earlier ones, are durable.
    Appended,
    /// The log lacks the entry that precedes those of the request. Carries the log's last entry, if
    /// reported.
    Conflict(Option<LogId>),
    /// The responder has a higher term.
    HigherTerm(Vote),
    Voted {
        vote: Vote,
        last: Option<LogId>,
        granted: bool,
    },
    /// The snapshot is installed.
    SnapshotInstalled(Vote),
    /// The request cannot be handled now.
    Rejected(&'static str),
}

/// The I/O that the core requests. `A` is the address to which a response is sent.
pub trait RaftIo<A> {
    /// Persists a vote. The owner must call [`Raft::written`] with `io` once it is durable.
    fn save_vote(&mut self, vote: Vote, io: u64);
    /// Persists entries, with the same completion as `save_vote`.
    fn append(&mut self, entries: Vec<RaftEntry>, io: u64);
    /// Removes the entries from `end` on.
    fn truncate(&mut self, end: u64);
    /// Entries from index `from`, as many as fit in one message; `None` if they are purged.
    fn read(&mut self, from: u64) -> Option<Vec<RaftEntry>>;
    /// The bytes of the batches in the applied entries from index `from` on, which a snapshot would cover.
    fn applied_bytes(&self, _from: u64) -> usize {
        0
    }
    /// Sends a message. The response carries the id `request`; with id 0 there is no response.
    fn send(&mut self, to: BrokerId, request: u64, message: Request) -> SendResult;
    /// Whether the appends for this follower should go to [`RaftIo::relay`].
    fn has_relay(&self, to: BrokerId) -> bool;
    /// Like `send`, on a slow path. The appends of these calls keep their order, but other messages
    /// overtake those for which the result is [`SendResult::Relayed`].
    fn relay(&mut self, to: BrokerId, request: u64, append: Append) -> SendResult;
    /// Sends the appends that wait in the relay at once, so that no later message overtakes them.
    fn flush_relay(&mut self, to: BrokerId);
    /// Sends a snapshot of the applied state and returns its last entry, or the reason why it was
    /// not sent.
    fn send_snapshot(
        &mut self,
        to: BrokerId,
        request: u64,
        vote: Vote,
    ) -> Result<LogId, SendResult>;
    fn respond(&mut self, to: A, response: Response);
    /// Reports a leader with another history. The owner must stop the replica and keep its data.
    fn diverge(&mut self, conflict: Conflict);
    /// Withdraws this replica from the lease that its broker grants to the broker of `leader`
    /// (`broker_lease.rs`). Returns when that lease was last renewed, if it ever was.
    fn revoke_lease(&mut self, _leader: BrokerId) -> Option<Instant> {
        None
    }
}

/// An action deferred until all earlier writes are durable.
#[derive(Clone)]
enum AfterWrite<A> {
    Response(A, Response),
    /// Count this replica's vote for itself in the given term.
    CountOwnVote(u64),
    /// Count the leader's own log as durable up to this end.
    LeaderDurable(u64),
}

#[derive(Clone)]
enum Role {
    Follower,
    Candidate(election::Candidate),
    Leader(Box<LeaderState>),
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
    /// When this replica last heard from the leader named in `vote`.
    leader_contact: Option<Instant>,
    /// The leader whose broker lease covers this replica.
    lease_holder: Option<BrokerId>,
    /// The end that a follower must have applied to be caught up with its leader, once known.
    catch_up_end: Option<u64>,
    grace: GracePeriod,
    /// This replica is the target of a leader transfer, and campaigns once its log reaches this
    /// end.
    transfer_end: Option<u64>,
    /// The sender of the snapshot that is being installed.
    pending_snapshot: Option<A>,
    /// Sequence numbers of the last started write and the last durable write.
    started: u64,
    written: u64,
    /// Sequence number of the write that contains the vote.
    vote_write: u64,
    after_write: VecDeque<(u64, AfterWrite<A>)>,
    last_request: u64,
}

impl<A> Raft<A> {
    /// Creates a replica whose log is described by `terms` and which has applied the entries before
    /// `applied`.
    pub fn new(
        me: BrokerId,
        vote: Option<Vote>,
        terms: Terms,
        applied: u64,
        memberships: Memberships,
    ) -> Raft<A> {
        let mut vote = vote.unwrap_or_default();
        // A restarted leader must be elected again, because it knows only its applied entries to be
        // committed.
        vote.committed &= vote.node != me;
        Raft {
            me,
            vote,
            terms,
            committed: applied,
            memberships,
            role: Role::Follower,
            leader_contact: None,
            lease_holder: None,
            catch_up_end: None,
            grace: GracePeriod::None,
            transfer_end: None,
            pending_snapshot: None,
            started: 0,
            written: 0,
            vote_write: 0,
            after_write: VecDeque::new(),
            last_request: 1,
        }
    }

    /// The highest term seen.
    pub fn term(&self) -> u64 {
        self.vote.term
    }

    /// The leader of that term, if known.
    pub fn leader(&self) -> Option<BrokerId> {
        self.vote.committed.then_some(self.vote.node)
    }

    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    pub fn last(&self) -> Option<LogId> {
        self.terms.last()
    }

    /// The entry before `end`, if its term is still known.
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

    pub fn members(&self) -> &Membership {
        self.memberships.members()
    }

    /// Whether the newest configuration is known to be committed.
    pub fn members_are_committed(&self) -> bool {
        self.memberships.are_before(self.committed)
    }

    /// Records that the entries before `index` are purged.
    pub fn purge_before(&mut self, index: u64) {
        self.terms.purge_before(index);
    }

    pub fn is_installing_snapshot(&self) -> bool {
        self.pending_snapshot.is_some()
    }

    /// Drops the responses that wait for the disk, because the replica has stopped.
    pub fn abandon_responses(&mut self) {
        self.after_write.clear();
    }

    /// Releases unused capacity.
    pub fn shrink(&mut self) {
        self.after_write.shrink_to_fit();
        self.followers_mut().iter_mut().for_each(Progress::shrink);
    }

    /// Starts an empty log with the initial configuration, which is the same on all initial voters.
    /// Returns false if the log is not empty or a snapshot is being installed.
    pub fn bootstrap(&mut self, initial_voters: &[BrokerId], out: &mut impl RaftIo<A>) -> bool {
        use types::Payload;
        if self.end() > 0 || initial_voters.is_empty() || self.pending_snapshot.is_some() {
            return false;
        }
        let members = Membership::of_voters(initial_voters.iter().copied().collect());
        let first = RaftEntry {
            log_id: LogId { term: 0, index: 0 },
            payload: Payload::Membership(members.into()),
        };
        self.append_to_log(vec![first], out);
        true
    }

    /// All writes up to `io` are durable.
    pub fn written(&mut self, now: Instant, io: u64, out: &mut impl RaftIo<A>) {
        self.written = self.written.max(io);
        let written = self.written;
        if written >= self.vote_write {
            self.grace.on_synced(now);
        }
        let is_due = |(io, _): &mut (u64, AfterWrite<A>)| *io <= written;
        while let Some((_, after_write)) = self.after_write.pop_front_if(is_due) {
            self.run_action(now, after_write, out);
        }
    }

    fn once_written(&mut self, now: Instant, after_write: AfterWrite<A>, out: &mut impl RaftIo<A>) {
        if self.written == self.started {
            self.run_action(now, after_write, out);
        } else {
            self.after_write.push_back((self.started, after_write));
        }
    }

    fn run_action(&mut self, now: Instant, after_write: AfterWrite<A>, out: &mut impl RaftIo<A>) {
        match after_write {
            AfterWrite::Response(to, response) => out.respond(to, response),
            AfterWrite::CountOwnVote(term) => self.count_own_vote(now, term, out),
            AfterWrite::LeaderDurable(end) => self.on_leader_durable(now, end),
        }
    }

    fn set_vote(&mut self, vote: Vote, out: &mut impl RaftIo<A>) {
        let learns_leader = vote.term == self.vote.term && vote.committed && !self.vote.committed;
        assert!(
            vote.term > self.vote.term || learns_leader,
            "a replica votes once in a term, and its term never decreases"
        );
        self.vote = vote;
        self.transfer_end = None;
        self.catch_up_end = None;
        self.started += 1;
        self.vote_write = self.started;
        out.save_vote(vote, self.started);
    }

    /// Appends entries that directly follow the log.
    fn append_to_log(&mut self, entries: Vec<RaftEntry>, out: &mut impl RaftIo<A>) {
        assert!(
            self.pending_snapshot.is_none(),
            "the log does not grow while a snapshot replaces it"
        );
        for entry in &entries {
            self.terms.push(entry.log_id);
            self.memberships.on_append(entry);
        }
        self.started += 1;
        out.append(entries, self.started);
    }

    fn commit_to(&mut self, end: u64) {
        if end > self.committed {
            assert!(end <= self.end(), "only entries of the log are committed");
            self.committed = end;
            self.memberships.compact(end);
        }
    }

    /// Request ids are odd, which leaves the even ones to other users of the transport.
    fn next_request(&mut self) -> u64 {
        self.last_request += 2;
        self.last_request
    }
}

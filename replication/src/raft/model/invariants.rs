//! Invariants that must hold in every state.

use super::action::Set;
use super::world::World;
use crate::group::guard::GuardedRequest;
use crate::ids::BrokerId;
use crate::raft::RaftView as _;
use crate::raft::configuration::{GroupMembership, Membership};
use crate::raft::tests::node::{Stored, membership_in};
use crate::raft::types::{Command, LogId, Payload, RaftEntry, end_of};

/// The global history of the group, which no single replica knows.
#[derive(Clone, Hash)]
pub struct History {
    pub committed: Vec<Committed>,
    /// The last committed membership.
    pub members: GroupMembership,
    /// Each term with its leader, and the generation of that leader's data directory.
    leaders: Vec<(u64, BrokerId, u64)>,
    /// The number of commands proposed, which is also the value of the last.
    pub proposed: i64,
}

#[derive(Clone, Hash)]
pub struct Committed {
    pub id: LogId,
    pub value: i64,
    /// The term in which the entry was committed.
    term: u64,
}

/// The command of an entry, or 0.
pub fn value_of(entry: &RaftEntry) -> i64 {
    match entry.payload {
        Payload::Normal(Command::LogStart(value)) => value,
        _ => 0,
    }
}

impl History {
    pub fn new(initial_voters: Set) -> History {
        History {
            committed: Vec::new(),
            members: GroupMembership {
                log_id: None,
                members: Membership::of_voters(initial_voters.iter().collect()).into(),
            },
            leaders: Vec::new(),
            proposed: 0,
        }
    }

    /// State machine safety: all replicas apply the same entry at an index.
    pub fn applied(&mut self, entry: &RaftEntry, term: u64) {
        let (id, value) = (entry.log_id, value_of(entry));
        if let Some(known) = self.committed.get(id.index as usize) {
            let (expected, actual) = ((known.id, known.value), (id, value));
            return assert_eq!(expected, actual, "two entries are committed at one index");
        }
        assert_eq!(id.index as usize, self.committed.len());
        self.committed.push(Committed { id, value, term });
        if let Some(membership) = membership_in(entry) {
            self.members = membership;
        }
    }

    /// How many of the committed entries a replica has, from the first one on.
    pub fn kept_by(&self, stored: &Stored) -> usize {
        let checkpointed = end_of(stored.checkpoint.as_ref().map(|state| state.last));
        let has = |id: LogId| id.index < checkpointed || stored.log.iter().any(|e| e.log_id == id);
        self.committed
            .iter()
            .take_while(|entry| has(entry.id))
            .count()
    }

    /// The latest term that has had a leader.
    pub fn highest_term(&self) -> u64 {
        self.leaders
            .iter()
            .map(|(term, ..)| *term)
            .max()
            .unwrap_or(0)
    }

    /// If `broker` leads one of its terms again, that counts as another leadership.
    pub fn disown_terms_of(&mut self, broker: BrokerId) {
        for (_, leader, generation) in &mut self.leaders {
            if *leader == broker {
                *generation = u64::MAX;
            }
        }
    }

    pub fn check_snapshot(&self, last: LogId) {
        assert_eq!(self.committed[last.index as usize].id, last);
    }
}

impl World {
    /// Election safety: a term has one leader, elected by votes that are durable.
    pub fn check_election(&mut self, id: BrokerId) {
        let raft = &self.node(id).raft;
        let term = raft.term();
        let leader = (term, id, self.replica(id).directory.own.generation);
        if !raft.is_leader() || self.history.leaders.contains(&leader) {
            return;
        }
        let other = self.history.leaders.iter().find(|(led, ..)| *led == term);
        let other = other.copied();
        if let Some(fork) = self.fork_mut() {
            fork.has_reused_term |= other.is_some();
            return self.history.leaders.push(leader);
        }
        assert_eq!(other, None, "broker {id} leads in the term of another");
        let raft = &self.node(id).raft;
        let has_voted = |voter| {
            let replica = self.current(voter);
            let vote = replica.node.io.durable.vote.unwrap_or_default();
            vote.term > term || (vote.term, vote.node) == (term, id) || replica.recovery.was_emptied
        };
        let is_elected = raft.members().configs.iter().all(|voters| {
            voters.iter().filter(|voter| has_voted(**voter)).count() * 2 > voters.len()
        });
        assert!(is_elected, "broker {id} leads without durable votes");
        self.rely_on(id);
        self.history.leaders.push(leader);
    }

    pub fn check_invariants(&self) {
        for id in self.all().iter() {
            self.check_membership(id);
            if self.fork().is_some() {
                self.check_followers_agree(id);
            } else {
                self.check_leader_is_complete(id);
                self.check_candidate_is_complete(id);
            }
        }
    }

    /// A replica uses the last membership in its log.
    fn check_membership(&self, id: BrokerId) {
        let node = self.node(id);
        let unapplied = node.io.log.iter().rev();
        let mut unapplied = unapplied.take_while(|e| Some(e.log_id) > node.io.applied);
        let in_log = unapplied.find_map(membership_in);
        let expected = in_log.as_ref().unwrap_or(&node.io.members);
        assert_eq!(node.raft.membership(), expected, "members of broker {id}");
    }

    /// Leader completeness: a leader has every entry that was committed up to its term.
    fn check_leader_is_complete(&self, id: BrokerId) {
        let raft = &self.node(id).raft;
        let mut committed = self.history.committed.iter();
        if raft.is_leader()
            && let Some(last) = committed.rfind(|entry| entry.term <= raft.term())
        {
            let index = last.id.index;
            let has = index < raft.committed() || raft.terms.at(index) == Some(last.id.term);
            assert!(has, "leader {id} lacks the committed entry {:?}", last.id);
        }
    }

    /// If all brokers crashed now, no replica that lacks a committed entry could be elected. This
    /// finds a fault several steps before it loses an entry.
    fn check_candidate_is_complete(&self, id: BrokerId) {
        let Some(committed) = self.history.committed.last().map(|entry| entry.id) else {
            return;
        };
        let stored = &self.node(id).io.durable;
        let checkpointed = end_of(stored.checkpoint.as_ref().map(|state| state.last));
        if committed.index < checkpointed || stored.log.iter().any(|e| e.log_id == committed) {
            return;
        }
        let (term, last) = (u64::MAX, stored.last());
        let would_vote = |voter| {
            let replica = self.replica(voter);
            let phase = match replica.recovery.phase {
                phase if phase.is_lost() => phase,
                _ => replica.recovery.phase_after_crash(&replica.node),
            };
            phase.admits(GuardedRequest::Candidate { term, last })
                && self.can_connect(id, voter)
                && last >= replica.node.io.durable.last()
        };
        let memberships = stored.memberships();
        let members = memberships.members();
        let is_electable = members.is_voter(id) && would_vote(id) && members.majority(would_vote);
        assert!(
            !is_electable,
            "broker {id} can be elected without {committed:?}"
        );
    }
}

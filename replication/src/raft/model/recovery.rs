//! Replicas that lose their state: the decisions of `rebuild/`, driven by the model.

use super::action::{Action, Scope, Set};
use super::world::{Replica, World};
use crate::group::guard::Phase;
use crate::group::survey::{Conclusion, ReplicaSource, ReplicaState, Survey};
use crate::ids::BrokerId;
use crate::raft::RaftView as _;
use crate::raft::forced::ForcedStart;
use crate::raft::tests::node::{Node, membership_in};
use crate::raft::types::{LogId, end_of};
use crate::rebuild::{Barrier, floor_of};
use std::collections::BTreeSet;
use tokio::time::Instant;

/// A replica's state outside the Raft core.
#[derive(Clone, Hash)]
pub struct Recovery {
    id: BrokerId,
    known: ReplicaSource,
    pub phase: Phase,
    /// Durable together with the vote.
    pub floor: Option<LogId>,
    /// Whether the rebuild marker file exists.
    is_marked: bool,
    survey: Survey,
    barrier: Barrier,
    /// The replica, or a predecessor, has been emptied.
    pub was_emptied: bool,
    /// The voters when the replica's empty data directory was admitted.
    pub admission_voters: Option<Set>,
}

impl Recovery {
    pub fn new(id: BrokerId, is_initial_voter: bool, known: ReplicaSource) -> Recovery {
        Recovery {
            id,
            known,
            phase: match (is_initial_voter, known) {
                (true, _) => Phase::Member,
                (false, ReplicaSource::Seeds) => Phase::FIRST_JOIN,
                (false, ReplicaSource::Replicas) => Phase::New,
            },
            floor: None,
            is_marked: false,
            survey: Survey::new(id, known),
            barrier: Barrier::default(),
            was_emptied: false,
            admission_voters: None,
        }
    }

    /// The phase in which the replica would restart with its durable state.
    pub fn phase_after_crash(&self, node: &Node) -> Phase {
        let stored = &node.io.durable;
        let phase = match (stored.vote, self.floor) {
            _ if self.is_marked => Phase::Lost,
            (Some(_), Some(floor)) => Phase::Joining(floor),
            (Some(_), None) => Phase::FIRST_JOIN,
            (None, _) => Recovery::new(self.id, node.is_initial_voter, self.known).phase,
        };
        phase.with_log(stored.last())
    }

    /// The marker remains, as it does while another group of the broker is being rebuilt.
    pub fn restart_with_marker(&mut self, node: &Node) {
        self.is_marked = true;
        self.restart(node);
    }

    /// Takes the floor of a forced recovery, which also ends a rebuild.
    pub fn force(&mut self, start: ForcedStart, node: &Node) {
        (self.floor, self.is_marked) = (Some(start.log_id()), false);
        self.restart(node);
    }

    pub fn restart(&mut self, node: &Node) {
        self.phase = self.phase_after_crash(node);
        self.floor = self.floor.filter(|_| node.io.durable.vote.is_some());
        self.survey = Survey::new(self.id, self.known);
        self.barrier = Barrier::default();
    }
}

impl Replica {
    fn empty(&mut self, now: Instant, is_initial_voter: bool) {
        let (id, batch) = (self.recovery.id, self.node.io.batch);
        self.node = Node::new(id, now, is_initial_voter);
        self.node.io.batch = batch;
        self.recovery = Recovery::new(id, is_initial_voter, self.recovery.known);
        self.recovery.was_emptied = true;
    }

    pub fn crash(&mut self, now: Instant) {
        self.node = self.node.clone().crash(now, |_| 0);
        self.recovery.restart(&self.node);
    }

    pub fn corrupt_journal(&mut self, now: Instant) {
        self.empty(now, self.node.is_initial_voter);
        self.recovery.is_marked = true;
        self.recovery.phase = Phase::Lost;
    }

    pub fn recreate(&mut self, now: Instant) {
        self.empty(now, false);
    }
}

impl World {
    /// Any number of members can lose their journals, even so many that the group never recovers.
    pub fn may_corrupt(&self, id: BrokerId) -> bool {
        !self.is_replaced(id) && self.history.members.members.nodes.contains(&id)
    }

    /// The replicas that are being rebuilt.
    pub fn lost(&self) -> Set {
        let is_lost = |id: &BrokerId| {
            let recovery = &self.current(*id).recovery;
            recovery.phase.is_lost() || recovery.is_marked
        };
        self.all().iter().filter(is_lost).collect()
    }

    /// Whether the `lost` replicas are no majority of any voters that a replica may go by.
    pub fn can_rebuild(&self, lost: Set) -> bool {
        let of_replicas = self.all().iter().flat_map(|id| {
            let (committed, pending) = self.current(id).node.raft.committed_and_pending_members();
            std::iter::once(committed).chain(pending)
        });
        let all = of_replicas.chain([&self.history.members]);
        let mut sets = all.flat_map(|membership| &membership.members.configs);
        let count = |voters: &BTreeSet<BrokerId>| voters.iter().filter(|id| lost.has(**id)).count();
        lost.iter().count() == 1 || sets.all(|voters| count(voters) * 2 <= voters.len())
    }

    /// A partition's replica is deleted once its removal is committed.
    pub fn may_recreate(&self, id: BrokerId) -> bool {
        self.setup.known == ReplicaSource::Replicas
            && !self.is_replaced(id)
            && self.node(id).raft.end() > 0
            && self.is_removed(id)
    }

    fn is_removed(&self, id: BrokerId) -> bool {
        let committed = &self.history.members;
        let replicas = self.replicas.iter().chain(self.other_processes.values());
        let logs = replicas.flat_map(|r| &r.node.io.log);
        let later = logs.filter(|entry| entry.log_id.index >= end_of(committed.log_id));
        let mut later = later.filter_map(membership_in);
        !committed.members.nodes.contains(&id)
            && !later.any(|membership| membership.members.nodes.contains(&id))
    }

    /// The replicas listed in the settings and the roster, the admission or the metadata of broker
    /// `id`.
    fn known(&self, id: BrokerId) -> Vec<BrokerId> {
        let voters = self.replica(id).recovery.admission_voters;
        let members = self.history.members.members.nodes.iter().copied();
        match (self.setup.known, voters) {
            (ReplicaSource::Seeds, Some(voters)) => voters.iter().collect(),
            (ReplicaSource::Seeds, None) => {
                let seeds_and_peers = members.fold(self.setup.initial_voters, Set::with);
                seeds_and_peers.iter().collect()
            }
            (ReplicaSource::Replicas, _) => members.collect(),
        }
    }

    fn request_state(&mut self, id: BrokerId, other: BrokerId) -> ReplicaState {
        self.with(other, |node, now| {
            node.raft.reset_follower(now, id, &mut node.io);
        });
        self.hear(other, id);
        let replica = self.replica(other);
        let applied_term = replica.node.io.applied.map_or(0, |last| last.term);
        ReplicaState::of(
            &replica.node.raft,
            other,
            replica.recovery.phase,
            applied_term,
        )
    }

    /// A leader in scope that a majority confirms, and the last index of its log.
    fn request_barrier(&mut self, id: BrokerId, scope: Scope) -> Option<(BrokerId, u64)> {
        for other in scope.reachable.iter().filter(|other| *other != id) {
            if self.node(other).raft.is_leader() {
                self.with(other, |n, now| n.raft.send_heartbeats(now, &mut n.io));
                self.deliver_all(scope);
                let raft = &self.node(other).raft;
                if raft.quorum_ack_time(self.now) == Some(self.now) {
                    return Some((other, raft.end() - 1));
                }
            }
        }
        None
    }

    pub fn recover(&mut self, id: BrokerId, scope: Scope) {
        let reachable = scope.reachable.iter();
        let reachable = reachable.filter(|other| self.can_connect(id, *other));
        let reachable = reachable.collect();
        let scope = Scope { reachable, ..scope };
        match self.replica(id).recovery.phase {
            Phase::New => self.learn_floor(id, scope),
            Phase::Lost => self.survey(id, scope.reachable),
            _ => match self.request_barrier(id, scope) {
                Some((_, index)) => self.replica_mut(id).recovery.barrier.record(index),
                None => self.survey(id, scope.reachable),
            },
        }
        let raft = &self.node(id).raft;
        if let Phase::CatchingUp(bounds) = self.replica(id).recovery.phase
            && bounds.require_term(raft.term(), raft.last())
        {
            self.with(id, |n, _| n.raft.advance_term(bounds.term, &mut n.io));
        }
    }

    fn learn_floor(&mut self, id: BrokerId, scope: Scope) {
        let mut others = self.known(id);
        others.retain(|other| *other != id);
        let responds =
            |o: &BrokerId| scope.reachable.has(*o) && !self.replica(*o).recovery.phase.is_lost();
        if !others.iter().all(responds) {
            let Some((leader, _)) = self.request_barrier(id, scope) else {
                return;
            };
            others = vec![leader];
        }
        let states: Vec<_> = others.iter().map(|o| self.request_state(id, *o)).collect();
        let (floor, phase) = floor_of(id, &states);
        let recovery = &mut self.replica_mut(id).recovery;
        (recovery.floor, recovery.phase) = (Some(floor), phase);
    }

    fn survey(&mut self, id: BrokerId, reachable: Set) {
        let known = self.known(id);
        let required = self.replica(id).recovery.survey.required(&known);
        for other in required.into_iter().filter(|other| reachable.has(*other)) {
            let is_deleted = self.setup.known == ReplicaSource::Replicas && self.is_removed(other);
            let state = if is_deleted {
                if self.may_recreate(other) {
                    self.step((other, Action::Recreate));
                }
                ReplicaState::absent()
            } else {
                self.request_state(id, other)
            };
            self.replica_mut(id).recovery.survey.record(other, state);
        }
        let recovery = &mut self.replica_mut(id).recovery;
        recovery.phase = match (recovery.survey.conclude(&known), recovery.phase) {
            (Some(Conclusion::Bounded(bounds)), Phase::CatchingUp(earlier)) => {
                Phase::CatchingUp(earlier.lowest(bounds))
            }
            (Some(Conclusion::Bounded(bounds)), _) => {
                recovery.floor = recovery.floor.map(|floor| bounds.raise(floor));
                Phase::CatchingUp(bounds)
            }
            (_, phase) => phase,
        };
    }

    pub fn end_rebuilds(&mut self) {
        for replica in &mut self.replicas {
            let (node, recovery) = (&replica.node, &mut replica.recovery);
            if let Phase::CatchingUp(bounds) = recovery.phase {
                let (raft, applied) = (&node.raft, node.io.applied);
                let is_ready = raft.is_leader() && applied.is_some_and(|id| id.term == raft.term());
                // A broker applies a snapshot at some time before it finishes the installation.
                let applied = replica.snapshot.as_ref().map(|it| it.last).or(applied);
                if recovery.barrier.is_passed(bounds, raft, end_of(applied)) || is_ready {
                    recovery.phase = Phase::Member;
                }
            }
            recovery.is_marked &= recovery.phase.is_lost() || !node.is_synced();
        }
    }
}

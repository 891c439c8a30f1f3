//! Liveness: from any state, the group commits again while a minority stays dead.

use super::action::{Action, Operation, Scope, Set};
use super::world::World;
use crate::group::guard::Phase;
use crate::ids::BrokerId;
use crate::raft::RaftView as _;
use crate::raft::configuration::Membership;

const ROUNDS_MAX: usize = 12;

impl World {
    /// Whether the group must be available without the `dead` replicas.
    pub fn tolerates(&self, dead: Set) -> bool {
        // A rebuild needs every member.
        if self
            .all()
            .iter()
            .any(|id| self.current(id).recovery.phase.is_lost())
        {
            return dead == Set(0) && self.can_rebuild(self.lost());
        }
        let committed = &self.history.members;
        let has_majority = |members: &Membership, dead: Set| members.majority(|id| !dead.has(id));
        let can_win = |id: BrokerId| {
            let raft = &self.current(id).node.raft;
            // A limit of Raft with learners: a learner whose promotion is not committed may have
            // entries of a later leader that is dead. It then neither votes nor campaigns.
            let is_ahead = |other: &BrokerId| {
                let other_raft = &self.current(*other).node.raft;
                !other_raft.members().is_voter(*other) && other_raft.last() > raft.last()
            };
            let denying = self.all().iter().filter(is_ahead).fold(dead, Set::with);
            raft.membership().log_id <= committed.log_id || has_majority(raft.members(), denying)
        };
        let mut alive = self.all().minus(dead).iter();
        dead == Set(0) || has_majority(&committed.members, dead) && alive.all(can_win)
    }

    /// Schedules the replicas that are not `dead` fairly, as their brokers would, until a new entry
    /// is committed and every live member has applied it.
    pub fn check_progress(&self, dead: Set) {
        let mut world = self.clone();
        world.end_replaced_processes();
        let alive = self.all().minus(dead);
        for _ in 0..ROUNDS_MAX {
            for id in alive.iter() {
                world.take_turn(id, alive);
                if world.has_progressed(self.history.proposed, alive) {
                    return;
                }
            }
        }
        panic!("no progress without {dead:?}:\n{}", world.describe());
    }

    pub fn take_turn(&mut self, id: BrokerId, alive: Set) {
        let run = |operation| Action::Run(operation, Scope::all_of(alive));
        let raft = &self.node(id).raft;
        let is_leader_alive = raft.leader().is_some_and(|leader| {
            let other_raft = &self.node(leader).raft;
            alive.has(leader) && other_raft.is_leader() && other_raft.term() >= raft.term()
        });
        let candidates = raft.followers().iter().filter(|f| alive.has(f.id));
        let voters = candidates.filter(|f| raft.members().is_voter(f.id));
        let operation = match voters.max_by_key(|follower| follower.matched) {
            Some(transferee) if raft.is_transferring() => Operation::Transfer(transferee.id),
            _ if raft.is_leader() => Operation::Propose,
            _ if is_leader_alive => Operation::Replicate,
            _ => Operation::Campaign,
        };
        let recover = run(Operation::Recover);
        for action in [
            Action::FinishSnapshot,
            Action::Sync,
            recover,
            run(operation),
        ] {
            if self.enables((id, action)) {
                self.step((id, action));
            }
        }
    }

    fn has_progressed(&self, proposed: i64, alive: Set) -> bool {
        let committed = &self.history.committed;
        let Some(index) = committed.iter().position(|entry| entry.value > proposed) else {
            return false;
        };
        let members = self.history.members.members.nodes.iter();
        members.filter(|id| alive.has(**id)).all(|id| {
            let replica = self.replica(*id);
            let applied = replica.node.io.applied;
            applied.is_some_and(|last| last.index >= index as u64)
                && replica.recovery.phase == Phase::Member
        })
    }

    pub fn describe(&self) -> String {
        let describe = |id| {
            let (replica, raft) = (self.replica(id), &self.node(id).raft);
            format!(
                "{id}: {:?} {:?}, leads {}, last {:?}, committed {}, {:?}\n",
                replica.recovery.phase,
                raft.vote,
                raft.is_leader(),
                raft.last(),
                raft.committed(),
                raft.members()
            )
        };
        self.all().iter().map(describe).collect()
    }
}

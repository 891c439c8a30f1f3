//! Forced recovery: from any state, any set of survivors continues with one history.

use super::action::{Action, Operation, Scope, Set};
use super::world::World;
use crate::ids::BrokerId;
use crate::raft::forced::{Choice, ForcedStart, ReplicaReport, StoredState, forced_term};
use crate::raft::types::end_of;

const ROUNDS_MAX: usize = 12;

/// How the survivors stop before they report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// They keep all that they have written and applied.
    Close,
    Crash,
}

impl World {
    /// Recovers a copy of this state without the `lost` replicas, and checks what the choice claims.
    pub fn check_forced_recovery(&self, lost: Set, stop: Stop) -> Choice {
        let mut world = self.clone();
        world.end_replaced_processes();
        world.connect(Set(0));
        let survivors = self.all().minus(lost);
        for id in survivors.iter() {
            let closing =
                [Action::Sync, Action::Checkpoint].map(|a| (stop == Stop::Close).then_some(a));
            for action in closing.into_iter().flatten().chain([Action::Crash]) {
                world.step((id, action));
            }
        }
        let choice = Choice::of(&survivors.iter().map(|id| (id, world.report(id))).collect());
        let Some((chosen, index)) = choice.best else {
            return choice;
        };
        let kept = world.history.kept_by(&world.node(chosen).io.durable);
        let context = format!("without {lost:?} after {stop:?}: {choice:?}");
        assert!(
            !choice.is_lossless || kept == world.history.committed.len(),
            "a committed entry is lost {context}"
        );
        for id in survivors.iter() {
            let applied = end_of(world.node(id).io.applied) as usize;
            assert!(
                applied <= kept,
                "broker {id} has applied an entry that is lost {context}"
            );
        }
        if choice.has_majority {
            assert!(world.can_elect(survivors), "no leader {context}");
            return choice;
        }
        let start = ForcedStart {
            broker: chosen.0,
            term: forced_term(choice.highest_term).expect("terms are low"),
            index,
        };
        assert!(
            start.term > world.history.highest_term(),
            "a term is used twice {context}"
        );
        world.history.committed.truncate(kept);
        world.force(start, lost);
        world.promote(chosen, survivors);
        world.check_progress(lost);
        choice
    }

    fn report(&self, id: BrokerId) -> ReplicaReport {
        let (replica, stored) = (self.replica(id), &self.node(id).io.durable);
        let memberships = stored.memberships();
        let state = StoredState {
            vote: stored.vote,
            floor: replica.recovery.floor,
            applied: stored.checkpoint.as_ref().map(|state| state.last),
            membership: memberships.newest(),
            is_rebuilding: replica.recovery.phase.is_lost(),
        };
        state.report(stored.log.iter().map(|entry| entry.log_id))
    }

    fn step_if_enabled(&mut self, id: BrokerId, action: Action) {
        if self.enables((id, action)) {
            self.step((id, action));
        }
    }

    fn can_elect(&mut self, candidates: Set) -> bool {
        let campaign = Action::Run(Operation::Campaign, Scope::all_of(candidates));
        let mut turns = (0..3).flat_map(|_| candidates.iter());
        turns.any(|id| {
            self.step_if_enabled(id, campaign);
            self.node(id).raft.is_leader()
        })
    }

    fn force(&mut self, start: ForcedStart, lost: Set) {
        let (now, chosen) = (self.now, BrokerId(start.broker));
        for id in self.all().iter() {
            let replica = self.replica_mut(id);
            if lost.has(id) {
                replica.recreate(now);
                continue;
            }
            let stored = &mut replica.node.io.durable;
            stored.vote = Some(start.vote());
            stored.log.extend((id == chosen).then(|| start.entry()));
            replica.node = replica.node.clone().crash(now, |_| 0);
            replica.recovery.force(start, &replica.node);
        }
        let others = self.all().minus(lost.with(chosen));
        assert!(
            !self.can_elect(others),
            "a survivor leads under the old membership"
        );
        assert!(
            self.can_elect(Set(0).with(chosen)),
            "the chosen replica is not elected"
        );
    }

    /// Makes all survivors voters by an ordinary reassignment.
    fn promote(&mut self, leader: BrokerId, survivors: Set) {
        let run = |operation| Action::Run(operation, Scope::all_of(survivors));
        for _ in 0..ROUNDS_MAX {
            self.step_if_enabled(leader, run(Operation::Reassign(survivors)));
            for id in survivors.iter() {
                self.step_if_enabled(id, Action::FinishSnapshot);
            }
            if self.node(leader).raft.members().configs == [survivors.iter().collect()] {
                return;
            }
        }
        panic!("the survivors {survivors:?} do not become voters");
    }
}

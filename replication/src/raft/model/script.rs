//! The steps and observations that scripts are written with.

use super::action::Operation::{Campaign, Reassign, Replicate};
use super::action::{Action, Operation, Scope, Set};
use super::search::Trace;
use super::with_leader;
use super::world::{Setup, World};
use crate::group::guard::Phase;
use crate::ids::BrokerId;
use crate::raft::Raft;
use crate::raft::tests::node::ReplyAddress;

/// The number of hops after which a candidate has won but has replicated nothing.
pub const ELECTED: u8 = 4;

pub struct Script {
    pub world: World,
    trace: Trace,
}

pub fn with(reachable: &[i32]) -> Scope {
    Scope::all_of(Set::of(reachable))
}

impl Scope {
    pub fn hops(self, hops: u8) -> Scope {
        Scope { hops, ..self }
    }

    pub fn unsynced(self, ids: &[i32]) -> Scope {
        let unsynced = Set::of(ids);
        Scope { unsynced, ..self }
    }
}

impl Script {
    pub fn new(setup: Setup) -> Script {
        Script {
            world: with_leader(setup),
            trace: Trace::default(),
        }
    }

    pub fn act(&mut self, id: i32, action: Action) {
        let step = (BrokerId(id), action);
        self.trace.0.push(step);
        assert!(self.trace.0.len() < 60, "the script does not end");
        assert!(self.world.enables(step), "the last step is not enabled");
        self.world.step(step);
    }

    pub fn run(&mut self, id: i32, operation: Operation, scope: Scope) {
        self.act(id, Action::Run(operation, scope));
    }

    pub fn elect(&mut self, id: i32, scope: Scope) {
        // The first attempt may only teach the candidate the current term.
        for _ in 0..2 {
            if !self.raft(id).is_leader() {
                self.run(id, Campaign, scope);
            }
        }
        assert!(self.raft(id).is_leader(), "broker {id} is not elected");
    }

    /// Takes `steps` steps towards `voters`: learners, the joint membership, the final one.
    pub fn reassign(&mut self, leader: i32, voters: &[i32], steps: usize, scope: Scope) {
        for _ in 0..steps {
            self.run(leader, Reassign(Set::of(voters)), scope);
        }
    }

    /// An empty follower receives the first entry, and no more.
    pub fn replicate_first_entry(&mut self, leader: i32, follower: i32) {
        let before = self.world.clone();
        for hops in 1..20 {
            if self.raft(follower).end() == 0 {
                self.world = before.clone();
                self.run(leader, Replicate, with(&[follower]).hops(hops));
            }
        }
        assert_eq!(self.raft(follower).end(), 1);
    }

    pub fn raft(&self, id: i32) -> &Raft<ReplyAddress> {
        &self.world.node(BrokerId(id)).raft
    }

    pub fn voters(&self, id: i32) -> Vec<Set> {
        let configs = self.raft(id).members().configs.iter();
        configs
            .map(|voters| voters.iter().copied().collect())
            .collect()
    }

    pub fn phase(&self, id: i32) -> Phase {
        self.world.replica(BrokerId(id)).recovery.phase
    }

    pub fn has_snapshot(&self, id: i32) -> bool {
        self.world.replica(BrokerId(id)).snapshot.is_some()
    }

    pub fn assert_progress_without(&self, dead: &[i32]) {
        self.world.check_progress(Set::of(dead));
    }
}

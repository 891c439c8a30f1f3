//! What remains to be checked after an older copy has worked with a peer that knew no better.
//!
//! Committed entries may then be lost, so each replica has its own history. The replicas must still
//! end with one history, or report a conflict.

use super::action::Set;
use super::copies::{Defences, Stage};
use super::invariants::value_of;
use super::world::World;
use crate::group::survey::ReplicaSource;
use crate::ids::BrokerId;
use crate::raft::types::{LogId, RaftEntry, end_of};

const ROUNDS_MAX: usize = 12;

/// The commands that a replica has applied, with their entries.
type Records = Vec<(LogId, i64)>;

#[derive(Clone, Default, Hash)]
pub struct Fork {
    /// By broker id. A restart leaves records here that the replica has to apply again.
    applied: [Records; 8],
    /// The content of the snapshot that each replica is installing.
    incoming: [Records; 8],
    /// The brokers that have reported a conflict, and stopped.
    pub reported: Set,
    /// A term has had two leaderships, so terms no longer identify entries.
    pub has_reused_term: bool,
}

impl Fork {
    pub fn begin(world: &mut World, copy: BrokerId) -> Fork {
        world.history.disown_terms_of(copy);
        let committed = world
            .history
            .committed
            .iter()
            .filter(|entry| entry.value > 0);
        let records: Records = committed.map(|entry| (entry.id, entry.value)).collect();
        Fork {
            applied: std::array::from_fn(|_| records.clone()),
            incoming: std::array::from_fn(|_| records.clone()),
            ..Fork::default()
        }
    }

    pub fn apply(&mut self, id: BrokerId, entry: &RaftEntry) {
        let applied = &mut self.applied[id.0 as usize];
        applied.retain(|(earlier, _)| earlier.index < entry.log_id.index);
        applied.extend(Some((entry.log_id, value_of(entry))).filter(|(_, value)| *value > 0));
    }
}

fn before(records: &Records, end: u64) -> Records {
    let kept = records.iter().filter(|(id, _)| id.index < end);
    kept.copied().collect()
}

impl World {
    pub fn fork(&self) -> Option<&Fork> {
        match &self.copy.as_ref()?.stage {
            Stage::Forked(fork) => Some(fork),
            _ => None,
        }
    }

    pub fn fork_mut(&mut self) -> Option<&mut Fork> {
        match &mut self.copy.as_mut()?.stage {
            Stage::Forked(fork) => Some(fork),
            _ => None,
        }
    }

    fn records(&self, id: BrokerId) -> Records {
        let applied = &self.fork().expect("a fork").applied[id.0 as usize];
        before(applied, end_of(self.node(id).io.applied))
    }

    /// Whether the records of one replica are a prefix of the other's.
    pub fn agree(&self, one: BrokerId, other: BrokerId) -> bool {
        let mut pairs = self.records(one).into_iter().zip(self.records(other));
        pairs.all(|((_, one), (_, other))| one == other)
    }

    pub fn report_conflict(&mut self, id: BrokerId) {
        let is_heeded = self.defences != Defences::None;
        let Some(fork) = self.fork_mut() else {
            panic!("broker {id} reports a conflict, but there is one history");
        };
        if is_heeded {
            fork.reported = fork.reported.with(id);
        }
    }

    /// Remembers the content of the snapshot that `to` has accepted from `from`.
    pub fn begin_snapshot(&mut self, from: BrokerId, to: BrokerId) {
        if let Some(fork) = self.fork_mut() {
            fork.incoming[to.0 as usize] = fork.applied[from.0 as usize].clone();
        }
    }

    /// A snapshot replaces the metadata. A partition compares the leader epochs of its records, and
    /// copies only the missing ones. Returns false if that comparison finds a conflict.
    pub fn copy_snapshot(&mut self, id: BrokerId, last: LogId) -> bool {
        let Some(fork) = self.fork() else {
            self.history.check_snapshot(last);
            return true;
        };
        let mut records = before(&fork.incoming[id.0 as usize], last.index + 1);
        if self.setup.known == ReplicaSource::Replicas {
            let own = self.records(id);
            let epochs = |records: &Records| Vec::from_iter(records.iter().map(|(id, _)| id.term));
            if !epochs(&records).starts_with(&epochs(&own)) {
                self.report_conflict(id);
                return false;
            }
            for (record, (_, value)) in records.iter_mut().zip(own) {
                record.1 = value;
            }
        }
        self.fork_mut().expect("a fork").applied[id.0 as usize] = records;
        true
    }

    /// A leader never counts a follower with other records as having its entries.
    pub fn check_followers_agree(&self, leader: BrokerId) {
        let raft = &self.node(leader).raft;
        let is_blind = self.fork().is_none_or(|fork| fork.has_reused_term);
        for follower in raft.followers().iter().filter(|_| !is_blind) {
            let (id, node) = (follower.id, self.node(follower.id));
            let follows = node.raft.vote == raft.vote && follower.matched >= node.raft.committed();
            assert!(
                !follows || self.agree(leader, id),
                "broker {id} follows broker {leader} with other records"
            );
        }
    }

    /// Schedules all replicas fairly until they have one history, or one has reported a conflict.
    /// Returns false if neither happens.
    pub fn reaches_one_history_or_a_report(&self) -> bool {
        let (mut world, all) = (self.clone(), self.all());
        world.connect(all);
        for _ in 0..ROUNDS_MAX {
            let agrees_with_all = |one| all.iter().all(|other| world.agree(one, other));
            let is_reported = world.fork().is_some_and(|fork| fork.reported != Set(0));
            if is_reported || all.iter().all(agrees_with_all) {
                return true;
            }
            all.iter().for_each(|id| world.take_turn(id, all));
        }
        false
    }

    /// Terms alone cannot tell two leaderships of one term apart, nor groups whose members differ.
    pub fn check_one_history(&self) {
        let is_blind = self.defences != Defences::All
            && (self.fork().is_some_and(|fork| fork.has_reused_term)
                || self.history.members.log_id.is_some_and(|id| id.index > 0));
        assert!(
            is_blind || self.reaches_one_history_or_a_report(),
            "there are two histories, and no conflict is reported:\n{}",
            self.describe()
        );
    }
}

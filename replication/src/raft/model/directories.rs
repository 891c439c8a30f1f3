//! Data directories that are replaced while the process on the old one keeps running.
//!
//! A broker then has two processes. One at a time is in `World::replicas` and takes part in a step,
//! and the fence decides which peers it reaches.

use super::action::Set;
use super::copies::Seen;
use super::world::{Replica, World};
use crate::ids::BrokerId;
use crate::lineage::roster::{Incarnation, Relation};
use tokio::time::Instant;

/// The roster of a data directory. A crash does not change it.
#[derive(Clone, Default, Hash)]
pub struct Directory {
    pub own: Incarnation,
    /// By broker id.
    accepted: [Incarnation; 8],
    pub seen: Seen,
}

impl Directory {
    fn relation(&self, peer: BrokerId, incarnation: Incarnation) -> Relation {
        incarnation.relation_to(Some(self.accepted[peer.0 as usize]))
    }

    fn accepts(&self, peer: BrokerId, incarnation: Incarnation) -> bool {
        let relation = self.relation(peer, incarnation);
        matches!(relation, Relation::Accepted | Relation::Newer)
    }
}

impl World {
    /// Whether each of the two processes accepts the other's hello.
    pub fn can_connect(&self, one: BrokerId, other: BrokerId) -> bool {
        let (first, second) = (&self.replica(one).directory, &self.replica(other).directory);
        !self.is_inert(one)
            && !self.is_inert(other)
            && first.accepts(other, second.own)
            && second.accepts(one, first.own)
    }

    /// Each of `replicas` fences the directories that the others have replaced.
    pub fn shake_hands(&mut self, replicas: Set) {
        for id in replicas.iter() {
            for peer in replicas.iter() {
                let incarnation = self.replica(peer).directory.own;
                let directory = &mut self.replica_mut(id).directory;
                if directory.relation(peer, incarnation) == Relation::Newer {
                    directory.accepted[peer.0 as usize] = incarnation;
                }
            }
        }
    }

    /// The process of broker `id` on its latest data directory.
    pub fn current(&self, id: BrokerId) -> &Replica {
        let other = self
            .other_processes
            .get(&id)
            .filter(|_| self.is_replaced(id));
        other.unwrap_or(self.replica(id))
    }

    /// Whether the process that takes part is on a directory that has been replaced.
    pub fn is_replaced(&self, id: BrokerId) -> bool {
        let generation = self.replica(id).directory.own.generation;
        let other = self.other_processes.get(&id);
        other.is_some_and(|other| other.directory.own.generation > generation)
    }

    /// The cluster admits an empty directory only if the lost replicas stay a minority.
    pub fn may_wipe(&self, id: BrokerId) -> bool {
        self.may_corrupt(id) && self.can_rebuild(self.lost().with(id))
    }

    /// Returns the process on a newly admitted directory of broker `id`, which has been told the
    /// incarnations of all brokers and the voters.
    pub fn admit(&self, id: BrokerId, now: Instant) -> Replica {
        let mut replica = self.replica(id).clone();
        replica.corrupt_journal(now);
        replica.snapshot = None;
        replica.directory.seen = Seen::Nothing;
        let voters = self.history.members.members.configs.iter().flatten();
        replica.recovery.admission_voters = Some(voters.copied().collect());
        let generation = replica.directory.own.generation + 1;
        replica.directory.own = Incarnation {
            id: generation.into(),
            generation,
        };
        for peer in self.all().iter() {
            replica.directory.accepted[peer.0 as usize] = self.current(peer).directory.own;
        }
        replica
    }

    /// Lets `process` take part for broker `id`. The one before it keeps running.
    pub fn switch_to(&mut self, id: BrokerId, process: Replica) {
        let other = std::mem::replace(self.replica_mut(id), process);
        self.other_processes.insert(id, other);
        self.connect(Set(0));
    }

    /// Ends the processes on replaced directories, as the first peer that rejects them does.
    pub fn end_replaced_processes(&mut self) {
        for id in self.all().iter() {
            if self.is_replaced(id) {
                self.switch_to(id, self.current(id).clone());
            }
        }
        self.other_processes.clear();
    }
}

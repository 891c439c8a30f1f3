//! Moves replicas off the leaving brokers, and redirects the reassignments whose targets have failed.

use super::{Planner, Reason, ReplicaMove, Space, State};
use tidelog_replication::BrokerId;

impl Planner<'_> {
    pub(super) fn drain(&mut self) {
        let cluster = self.cluster;
        for at in 0..self.partitions.len() {
            let part = &self.partitions[at];
            let mut failed = part.meta.adding();
            failed.retain(|broker| cluster.failed.contains(broker));
            let mut sources = part.target.clone();
            sources.retain(|broker| cluster.leaving.contains(broker) || failed.contains(broker));
            match part.state {
                // Such a move could not end, and would take the place of one that can.
                State::WithoutMajority => {
                    let is_due = !sources.is_empty() || part.meta.reassignment.is_some();
                    self.plan.without_majority += usize::from(is_due);
                }
                State::Electing => {}
                State::Idle if self.free_slots() == 0 => {}
                State::Idle | State::Copying | State::Waiting => {
                    self.drain_partition(at, &sources, &failed);
                }
            }
        }
    }

    fn drain_partition(&mut self, at: usize, sources: &[BrokerId], failed: &[BrokerId]) {
        for from in sources.iter().copied() {
            match self.replacement(at, from) {
                Some(to) => self.replace(ReplicaMove { at, from, to }, Reason::Drain),
                None if failed.contains(&from) => {
                    let original = self.partitions[at].meta.voter_sets()[0].to_vec();
                    return self.set_target(at, original, Reason::Cancel);
                }
                None => self.plan.unplaceable += 1,
            }
        }
    }

    /// The broker that can best take over the replica on `from`: by its space, by its rack, and then
    /// by its load.
    fn replacement(&self, at: usize, from: BrokerId) -> Option<BrokerId> {
        let part = &self.partitions[at];
        let space = |to: BrokerId| match part.meta.replicas.contains(&to) {
            true => Space::Ample,
            false => self.disks.space(from, to, part.bytes),
        };
        let receivers = self.receivers.iter().copied();
        let free = receivers.filter(|to| self.may_take(part, *to) && space(*to) != Space::Lacking);
        free.min_by_key(|to| {
            let racks = (
                self.rack_mates(part, from, *to),
                !self.keeps_pin(part, from, *to),
            );
            let fullness =
                (space(*to) == Space::Tight).then(|| self.disks.fullness(*to, part.bytes));
            let load = self.loads.of(*to);
            (space(*to), racks, fullness, load.replicas, load.bytes)
        })
    }
}

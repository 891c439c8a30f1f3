//! Moves replicas off the leaving brokers, and redirects the reassignments whose targets have failed.
//! Also cancels or relocates the copies that wait for space.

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
                State::Copying | State::Waiting if self.no_longer_fits(at) => self.cancel(at),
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
                None if failed.contains(&from) => return self.cancel(at),
                None => self.record_obstacle(at),
            }
        }
    }

    /// Records why no broker can take a replica of this partition.
    fn record_obstacle(&mut self, at: usize) {
        let part = &self.partitions[at];
        let is_short = |broker: &BrokerId| {
            let is_full = self.cluster.full.contains(broker) && self.disks.is_overfilled(*broker);
            self.may_take(part, *broker) || is_full && !part.has(*broker)
        };
        let short = Vec::from_iter(self.loads.brokers().filter(is_short));
        match short.is_empty() {
            true => self.plan.unplaceable += 1,
            false => self.wait_for_space(at, &short),
        }
    }

    fn is_held_back(&self, at: usize, broker: BrokerId) -> bool {
        let replica = (broker, self.partitions[at].meta.group);
        self.cluster.survey.waiting.contains(&replica)
    }

    /// Cancelling such a move frees its partial copy, and a later plan may find a better target.
    fn no_longer_fits(&self, at: usize) -> bool {
        let meta = self.partitions[at].meta;
        meta.is_moving_automatically() && meta.adding().iter().any(|to| self.is_held_back(at, *to))
    }

    fn cancel(&mut self, at: usize) {
        let original = self.partitions[at].meta.voter_sets()[0].to_vec();
        self.set_target(at, original, Reason::Cancel);
    }

    /// Gives other brokers the replicas that a broker has no space to rebuild.
    pub(super) fn relocate_rebuilds(&mut self) {
        for at in 0..self.partitions.len() {
            let part = &self.partitions[at];
            let waiting = part
                .target
                .iter()
                .copied()
                .find(|broker| self.is_held_back(at, *broker));
            if part.state == State::Idle
                && let Some(from) = waiting
                && let Some(to) = self.replacement(at, from)
            {
                if self.free_slots() == 0 {
                    self.plan.has_more = true;
                    return;
                }
                self.replace(ReplicaMove { at, from, to }, Reason::Disk);
            }
        }
    }

    /// The broker that can best take over the replica on `from`: by its space, by its rack, and then
    /// by its load.
    fn replacement(&self, at: usize, from: BrokerId) -> Option<BrokerId> {
        let part = &self.partitions[at];
        let space = |to: BrokerId| self.space(ReplicaMove { at, from, to });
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

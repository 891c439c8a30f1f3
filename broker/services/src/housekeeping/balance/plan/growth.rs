//! Adds the replicas that the cluster's own topics lack.

use super::{Goals, Planner, Reason, ReplicaMove, Space, State};
use tidelog_replication::BrokerId;

impl Planner<'_> {
    pub(super) fn grow(&mut self, goals: &Goals) {
        for at in 0..self.partitions.len() {
            let part = &self.partitions[at];
            let wanted = goals.replicas.get(&part.topic.name).copied().unwrap_or(0);
            // An operator lowers the factor before a decommission, which must not be undone at once.
            let may_change = part.state == State::Idle && (goals.spread || !part.is_resting);
            if !may_change || part.target.len() >= wanted {
                continue;
            }
            let Some(target) = self.grown(at, wanted) else {
                continue;
            };
            if self.free_slots() == 0 {
                self.plan.has_more = true;
                return;
            }
            let part = &mut self.partitions[at];
            for to in &target[part.target.len()..] {
                self.disks.add_incoming(*to, part.bytes);
            }
            part.state = State::Copying;
            self.copies += 1;
            self.set_target(at, target, Reason::Grow);
        }
    }

    /// The partition's replicas with further ones, or `None` if too few brokers can take one.
    fn grown(&self, at: usize, wanted: usize) -> Option<Vec<BrokerId>> {
        let part = &self.partitions[at];
        let (from, mut target) = (*part.target.first()?, part.target.clone());
        while target.len() < wanted {
            let fits = |to: &BrokerId| {
                self.may_take(part, *to)
                    && !target.contains(to)
                    && self.space(ReplicaMove { at, from, to: *to }) == Space::Ample
            };
            let best = self
                .receivers
                .iter()
                .copied()
                .filter(fits)
                .min_by_key(|to| {
                    let load = self.loads.of(*to);
                    let rack_mates = self.cluster.image.count_in_rack_of(*to, &target);
                    (rack_mates, load.replicas, load.bytes)
                });
            target.push(best?);
        }
        Some(target)
    }
}

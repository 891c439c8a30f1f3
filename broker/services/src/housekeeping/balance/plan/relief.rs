//! Moves replicas off the brokers whose disks are full.

use super::{Planner, Reason, ReplicaMove};
use std::collections::BTreeSet;
use tidelog_replication::BrokerId;

impl Planner<'_> {
    /// Relieves the fullest disk first, until all have reached their goal or nothing can move.
    pub(super) fn relieve_disks(&mut self) {
        let mut full = self.cluster.full.clone();
        while let Some(from) = full
            .iter()
            .copied()
            .max_by_key(|b| self.disks.fullness(*b, 0))
        {
            match self.relief(from) {
                None => drop(full.remove(&from)),
                Some(_) if self.free_slots() == 0 => {
                    self.plan.has_more = true;
                    return;
                }
                Some(relief) => self.replace(relief, Reason::Disk),
            }
        }
    }

    pub(super) fn unrelieved(&self) -> BTreeSet<BrokerId> {
        let is_helped =
            |broker: BrokerId| self.cluster.goals.relieve && self.relief(broker).is_some();
        let full = self.cluster.full.iter().copied();
        full.filter(|b| self.disks.stays_above_limit(*b) && !is_helped(*b))
            .collect()
    }

    /// The move of the smallest replica that is enough, or else of the largest that fits somewhere, to
    /// the emptiest disk. A resting partition is the last choice, but is better than a full disk.
    fn relief(&self, from: BrokerId) -> Option<ReplicaMove> {
        let excess = Some(self.disks.excess(from)).filter(|excess| *excess > 0)?;
        let freed = |at: usize| {
            let group = self.partitions[at].meta.group;
            self.cluster.survey.stored_on(from, group)
        };
        let mut replicas = Vec::from_iter((0..self.partitions.len()).filter(|at| freed(*at) > 0));
        replicas.sort_by_cached_key(|at| {
            let is_resting = self.partitions[*at].is_resting;
            (is_resting, freed(*at) < excess, freed(*at).abs_diff(excess))
        });
        replicas.into_iter().find_map(|at| {
            let moves = self
                .receivers
                .iter()
                .map(|to| ReplicaMove { at, from, to: *to });
            moves
                .filter(|m| !self.disks.is_shared(from, m.to) && self.can_move(*m, Reason::Disk))
                .min_by_key(|m| self.disks.fullness(m.to, self.partitions[at].bytes))
        })
    }
}

//! Returns the replicas that a drain or a relief has displaced, once the cause has ended.

use super::{Planner, Reason, ReplicaMove, Space, State};
use std::collections::BTreeSet;
use tidelog_replication::BrokerId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Returns {
    /// Drained replicas on full disks. They do not wait, because relief would otherwise fill their
    /// brokers with other replicas.
    FromFullDisks,
    /// The replicas of the brokers that have recovered.
    Due,
}

impl Planner<'_> {
    /// Plans returns until `copies_max` copies are in progress. A broker whose returns have to wait for
    /// their turn gets no other replicas meanwhile.
    pub(super) fn return_replicas(&mut self, selection: Returns, copies_max: usize) {
        let mut deferred = BTreeSet::new();
        for at in 0..self.partitions.len() {
            for to in self.partitions[at].meta.displaced() {
                let Some(back) = self.return_to(at, to, selection) else {
                    continue;
                };
                if !self.may_take(&self.partitions[at], to) {
                    // The broker is still removing its old replica.
                    deferred.insert(to);
                } else if self.space(back) == Space::Lacking {
                    self.wait_for_space(at, &[to]);
                } else if self.partitions[at].state == State::Idle && self.copies >= copies_max {
                    deferred.insert(to);
                } else {
                    self.replace(back, Reason::Return);
                }
            }
        }
        self.plan.has_more |= !deferred.is_empty();
        self.receivers.retain(|broker| !deferred.contains(broker));
    }

    /// The move that gives `to` its replica back, if that is due and crowds no rack.
    fn return_to(&self, at: usize, to: BrokerId, selection: Returns) -> Option<ReplicaMove> {
        let part = &self.partitions[at];
        let home = part.meta.home.as_ref()?;
        let was_relieved = home.relieved.contains(&to.0);
        let mut sources = home.substitutes(to, &part.target);
        match part.state {
            State::Idle => {}
            // The broker is back before its drain has ended, so the rest of the copy is needless.
            State::Copying | State::Waiting
                if !was_relieved && part.meta.voter_sets()[0].contains(&to) =>
            {
                sources.retain(|from| part.meta.adding().contains(from));
            }
            _ => return None,
        }
        let added_mates = |from: BrokerId| {
            self.rack_mates(part, from, to) as isize - self.rack_mates(part, from, from) as isize
        };
        sources.retain(|from| added_mates(*from) <= 0 && self.keeps_pin(part, *from, to));
        let from = sources.into_iter().min_by_key(|from| added_mates(*from))?;
        let back = ReplicaMove { at, from, to };
        let is_selected = match selection {
            Returns::FromFullDisks => {
                !was_relieved
                    && self.cluster.full.contains(&from)
                    && !self.disks.is_shared(from, to)
            }
            Returns::Due => {
                let peak_bytes = *self.cluster.goals.recovered.get(&to)?;
                !was_relieved || self.stays_relieved(back, peak_bytes)
            }
        };
        (part.reason.is_none() && self.receivers.contains(&to) && is_selected).then_some(back)
    }

    /// Whether the disk would be at its goal with the replica even at its recent peak. A disk whose use
    /// rises and falls would otherwise get the replica at every low, and lose it at every high.
    fn stays_relieved(&self, ReplicaMove { at, from, to }: ReplicaMove, peak_bytes: u64) -> bool {
        self.cluster.survey.disks.get(&to).is_some_and(|disk| {
            let used_bytes = disk.total_bytes.saturating_sub(disk.free_bytes);
            let bytes = self.partitions[at].bytes + peak_bytes.saturating_sub(used_bytes);
            self.disks.space(from, to, bytes) == Space::Ample
        })
    }
}

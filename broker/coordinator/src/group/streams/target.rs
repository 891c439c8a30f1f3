//! Computes the target assignment.

use super::assignor::{self, MemberSpec};
use super::group::StreamsGroup;
use super::heartbeat::Context;
use super::records::{Change, TargetEpoch};
use super::tasks::Tasks;
use std::collections::BTreeMap;

impl StreamsGroup {
    /// Computes the target assignment for the group epoch, or returns the reason why it is delayed.
    pub(super) fn update_target(
        &mut self,
        cx: Context<'_>,
        changes: &mut Vec<Change>,
    ) -> Option<&'static str> {
        if self.epoch <= self.target_epoch {
            return None;
        }
        if self.configured.is_none() {
            return Some(
                "Assignment is delayed until the new coordinator has loaded the topic metadata.",
            );
        }
        let clock_ms = cx.turn.clock_ms;
        if self.delayed_until_ms.is_some_and(|until| clock_ms < until) {
            return Some("The initial assignment is delayed to let more members join.");
        }
        self.delayed_until_ms = None;
        let interval = i64::from(cx.settings.assignment_interval_ms);
        if self.assigned_ms.is_some_and(|at| clock_ms - at < interval) {
            return Some("Assignment is delayed until the assignment interval has elapsed.");
        }
        self.compute_target(cx, changes);
        None
    }

    /// Only the changes are written.
    fn compute_target(&mut self, cx: Context<'_>, changes: &mut Vec<Change>) {
        let configured = self.configured.as_ref();
        let ready = configured.filter(|configured| configured.problem.is_none());
        let empty = BTreeMap::new();
        let parts = ready.map_or(&empty, |configured| &configured.parts);
        let target = assignor::assign(&self.specs(), parts, cx.settings.standby_replicas);
        for (id, tasks) in target {
            if self.target.get(&id) != Some(&tasks) {
                self.change(changes, Change::TargetMember(id, Some(tasks)));
            }
        }
        let target = TargetEpoch {
            epoch: self.epoch,
            assigned_ms: cx.turn.now_ms,
        };
        self.change(changes, Change::Target(Some(target)));
        self.assigned_ms = Some(cx.turn.clock_ms);
    }

    /// The members with their current tasks. A task without an owner counts for the member that it
    /// was about to move to.
    fn specs(&self) -> BTreeMap<&str, MemberSpec<'_>> {
        let members = self.members.values();
        let owned = members.flat_map(|member| member.current.assigned.active.keys());
        let owned: Tasks = owned.cloned().collect();
        let specs = self.members.iter().map(|(id, member)| {
            let assigned = &member.current.assigned;
            let target = self.target.get(id);
            let pending = target.into_iter().flat_map(|t| t.active.difference(&owned));
            let target_standby = target.into_iter().flat_map(|target| &target.standby);
            let spec = MemberSpec {
                process_id: &member.metadata.process_id,
                active: assigned.active.keys().chain(pending).cloned().collect(),
                standby: assigned
                    .standby
                    .iter()
                    .chain(&assigned.warmup)
                    .chain(target_standby)
                    .cloned()
                    .collect(),
                offsets: self
                    .progress
                    .get(id)
                    .map_or(BTreeMap::new(), |progress| progress.offsets.clone()),
            };
            (id.as_str(), spec)
        });
        specs.collect()
    }
}

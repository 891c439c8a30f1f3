//! Computes the target assignment.

use super::assignor::{self, Subscription};
use super::group::ShareGroup;
use super::heartbeat::Context;
use super::records::{Change, TargetEpoch};
use crate::Turn;
use std::collections::BTreeMap;
use std::rc::Rc;

impl ShareGroup {
    /// Whether the target assignment is out of date and the assignment interval has elapsed.
    pub(super) fn is_target_due(&self, cx: Context<'_>) -> bool {
        let interval = i64::from(cx.settings.assignment_interval_ms);
        let is_old = |at: i64| cx.turn.clock_ms - at >= interval;
        self.epoch > self.target_epoch && self.assigned_ms.is_none_or(is_old)
    }

    /// Computes the target assignment for the group epoch. Only the changes are written.
    pub(super) fn compute_target(&mut self, turn: &Turn, changes: &mut Vec<Change>) {
        let mut members: BTreeMap<&str, Rc<Subscription>> = BTreeMap::new();
        for (names, ids) in self.subscribers.iter() {
            let topics = names.iter().filter_map(|name| turn.image.topic(name));
            let sizes = topics.map(|topic| (topic.id, topic.partitions.len() as i32));
            let subscription: Rc<Subscription> = Rc::new(sizes.collect());
            members.extend(ids.iter().map(|id| (id.as_str(), subscription.clone())));
        }
        let target = assignor::assign(&members);
        for (id, partitions) in target {
            if self.target.get(&id) != Some(&partitions) {
                self.change(changes, Change::TargetMember(id, Some(partitions)));
            }
        }
        let target = TargetEpoch {
            epoch: self.epoch,
            assigned_ms: turn.now_ms,
        };
        self.change(changes, Change::Target(Some(target)));
        self.assigned_ms = Some(turn.clock_ms);
    }
}

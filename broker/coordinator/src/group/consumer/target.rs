//! Computes the target assignment.

use super::assignor::{Assignor, GroupSpec, MemberSpec};
use super::group::ConsumerGroup;
use super::heartbeat::Context;
use super::records::Change;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_broker_metadata::metadata::MetadataImage;
use uuid::Uuid;

impl ConsumerGroup {
    /// The assignor that most members request, or the default.
    pub fn assignor(&self, assignors: &[Assignor]) -> Assignor {
        let mut votes: BTreeMap<Assignor, usize> = BTreeMap::new();
        for member in self.members.values() {
            let name = member.metadata.assignor.as_deref();
            if let Some(assignor) = name.and_then(Assignor::from_name)
                && assignors.contains(&assignor)
            {
                *votes.entry(assignor).or_default() += 1;
            }
        }
        let most = votes.into_iter().max_by_key(|(_, votes)| *votes);
        most.map(|(assignor, _)| assignor)
            .or(assignors.first().copied())
            .unwrap_or(Assignor::Uniform)
    }

    /// Whether the target assignment is out of date and the assignment interval has elapsed.
    pub(super) fn is_target_due(&self, cx: Context<'_>) -> bool {
        let interval = i64::from(cx.settings.assignment_interval_ms);
        let is_old = |at: i64| cx.turn.clock_ms - at >= interval;
        self.epoch > self.target_epoch && self.assigned_ms.is_none_or(is_old)
    }

    /// Computes the target assignment for the group epoch. Only the changes are written.
    pub(super) fn compute_target(&mut self, cx: Context<'_>, changes: &mut Vec<Change>) {
        let assignor = self.assignor(&cx.settings.assignors);
        let target = assignor.assign(&self.spec(&cx.turn.image));
        for (id, partitions) in target {
            if self.target.get(&id) != Some(&partitions) {
                self.change(changes, Change::TargetMember(id, Some(partitions)));
            }
        }
        self.change(changes, Change::Target(Some(self.epoch)));
        self.assigned_ms = Some(cx.turn.clock_ms);
    }

    fn spec(&self, image: &MetadataImage) -> GroupSpec<'_> {
        let mut topics = BTreeMap::new();
        let mut subscribed: BTreeMap<&str, Arc<BTreeSet<Uuid>>> = BTreeMap::new();
        for (subscription, members) in self.subscribers.iter() {
            let by_pattern = self.matches_of(subscription.pattern.as_deref());
            let names = subscription.topics.iter().chain(by_pattern);
            let found: Vec<_> = names.filter_map(|name| image.topic(name)).collect();
            topics.extend(found.iter().map(|t| (t.id, t.partitions.len() as u32)));
            let ids = Arc::new(found.iter().map(|t| t.id).collect::<BTreeSet<Uuid>>());
            subscribed.extend(members.iter().map(|id| (id.as_str(), ids.clone())));
        }
        let mut members = BTreeMap::new();
        for (id, member) in &self.members {
            members.insert(
                id.as_str(),
                MemberSpec {
                    instance_id: member.metadata.instance_id.as_deref(),
                    topics: subscribed.remove(id.as_str()).unwrap_or_default(),
                    previous: self.target.get(id),
                },
            );
        }
        GroupSpec { members, topics }
    }
}

//! Deletes a share group with its declared queue.
//!
//! The group stores the id of its queue, so a coordinator also notices a deletion that happened
//! while no broker led its partition.

use super::shard::write;
use super::topics::OwningQueue;
use crate::Turn;
use crate::group::protocol::Group;
use crate::group::{Effects, GroupResponse, GroupShard};
use tidelog_messaging::catalog::QueueId;
use uuid::Uuid;

fn queue_of(turn: &Turn, group: &str) -> Option<OwningQueue> {
    let queue = turn.image.catalog.queue_of_group(group)?;
    queue.has_share_group().then(|| OwningQueue {
        id: queue.id.0,
        topic: Uuid::from_bytes(queue.topic_id),
    })
}

impl GroupShard {
    pub(in super::super) fn follow_queues(
        &mut self,
        turn: &Turn,
        effects: &mut Effects<GroupResponse>,
    ) {
        let changed = self
            .share_ids
            .iter()
            .filter(|id| match self.groups.get(*id) {
                Some(Group::Share(group)) => group.topics.queue != queue_of(turn, id),
                _ => false,
            });
        let ids: Vec<String> = changed.cloned().collect();
        for id in ids {
            self.follow_queue(turn, &id, effects);
        }
    }

    /// Records the group's queue, or deletes the group if that queue was deleted. A group that also
    /// reads other topics stays for those.
    pub(super) fn follow_queue(
        &mut self,
        turn: &Turn,
        id: &str,
        effects: &mut Effects<GroupResponse>,
    ) {
        let queue = queue_of(turn, id);
        let Some(group) = self.share(id).filter(|group| group.topics.queue != queue) else {
            return;
        };
        let mut next = group.topics.clone();
        if let Some(earlier) = std::mem::replace(&mut next.queue, queue)
            && queue.is_none()
        {
            if !turn.image.catalog.was_deleted(QueueId(earlier.id)) {
                // This broker's metadata is behind.
                return;
            }
            let used = next.used.remove(&earlier.topic);
            if next.is_empty() {
                if !group.is_empty() {
                    self.evicted_groups.insert(id.to_owned());
                }
                return self.drop_group(id, effects);
            }
            // The members must not take the topic for a new one, which they would read from 0.
            if let (Some(mut used), Some(topic)) = (used, turn.image.topic_by_id(earlier.topic))
                && group.is_subscribed_to(&topic.name)
            {
                used.first_partitions = topic.partitions.len() as i32;
                next.used.insert(earlier.topic, used);
            }
        }
        let mut changes = Vec::new();
        group.set_topics(next, &mut changes);
        write(id, &changes, effects);
    }
}

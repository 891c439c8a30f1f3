//! A group shard's part in a forced recovery.

use super::request::{BoundsByPartition, GroupResponse, OffsetsByPartition};
use super::{Effects, GroupShard, records};

impl GroupShard {
    pub(super) fn highest_offsets(&self) -> OffsetsByPartition {
        let mut highest = OffsetsByPartition::new();
        for (topic, partition, committed) in self.offsets.committed_and_pending() {
            let known = highest.entry((topic.to_owned(), partition));
            let known = known.or_insert(committed.offset);
            *known = committed.offset.max(*known);
        }
        highest
    }

    /// A group beyond the end would skip the new records up to its offset, because not every client
    /// checks the leader epoch of a committed offset. A group before the start would be reset, by
    /// default to the end.
    pub(super) fn clamp_offsets(
        &mut self,
        bounds: &BoundsByPartition,
        effects: &mut Effects<GroupResponse>,
    ) {
        let mut moved = Vec::new();
        for group in self.offsets.groups() {
            for (topic, partition, committed) in self.offsets.of_group(group) {
                let Some((start, end)) = bounds.get(&(topic.to_owned(), partition)) else {
                    continue;
                };
                let offset = committed.offset.max(*start).min(*end);
                // A negative offset means that the group has none.
                if offset != committed.offset && committed.offset >= 0 {
                    let mut value = committed.clone();
                    (value.offset, value.leader_epoch) = (offset, None);
                    moved.push((group.to_owned(), topic.to_owned(), partition, value));
                }
            }
        }
        for (group, topic, partition, value) in moved {
            effects.write(records::offset_commit(&group, &topic, partition, &value));
            self.offsets.commit(&group, &topic, partition, value);
        }
    }
}

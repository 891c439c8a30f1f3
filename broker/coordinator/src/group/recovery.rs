//! A group shard's part in a forced recovery.

use super::request::{GroupResponse, OffsetsByPartition};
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

    /// A group would otherwise skip the new records up to its offset. An offset with a leader epoch
    /// stays, because its consumer detects the truncation and lets the application decide.
    pub(super) fn lower_offsets(
        &mut self,
        ends: &OffsetsByPartition,
        effects: &mut Effects<GroupResponse>,
    ) {
        let mut lowered = Vec::new();
        for group in self.offsets.groups() {
            for (topic, partition, committed) in self.offsets.of_group(group) {
                let end = ends.get(&(topic.to_owned(), partition));
                if let Some(end) = end.filter(|end| committed.offset > **end)
                    && committed.leader_epoch.is_none()
                {
                    let mut value = committed.clone();
                    value.offset = *end;
                    lowered.push((group.to_owned(), topic.to_owned(), partition, value));
                }
            }
        }
        for (group, topic, partition, value) in lowered {
            effects.write(records::offset_commit(&group, &topic, partition, &value));
            self.offsets.commit(&group, &topic, partition, value);
        }
    }
}

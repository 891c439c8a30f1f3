//! The record count and size of a topic, as reported by its partition leaders.

use crate::console::format::{count, counted, size};
use std::collections::BTreeMap;
use tidelog_client::{PartitionContents, TieredSize, TopicInfo, TopicPartition};

/// Totals for a whole topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TopicSize {
    /// `None` if a partition's leader has not reported.
    pub records: Option<i64>,
    /// The size of one replica.
    pub bytes: Option<i64>,
    /// The number of partitions without a leader.
    pub leaderless: usize,
}

impl TopicSize {
    pub fn of(
        topic: &TopicInfo,
        contents: &BTreeMap<TopicPartition, PartitionContents>,
    ) -> TopicSize {
        let of_each = || {
            let partitions = topic.partitions.iter();
            partitions.map(|p| contents.get(&TopicPartition::new(&*topic.name, p.index)))
        };
        let leaderless = topic.partitions.iter().filter(|p| p.leader.is_none());
        TopicSize {
            records: of_each().map(|reported| reported.map(records)).sum(),
            bytes: of_each().map(|reported| reported?.bytes).sum(),
            leaderless: leaderless.count(),
        }
    }

    pub fn records_text(&self) -> Option<String> {
        self.records.map(count)
    }

    pub fn size_text(&self) -> Option<String> {
        self.bytes.map(size)
    }

    /// A short description of the topic's problem, if any.
    pub fn problem(&self) -> Option<String> {
        let partitions = || counted(self.leaderless, "partition");
        (self.leaderless > 0).then(|| format!("{} without a leader", partitions()))
    }
}

/// The totals of a tiered topic; `None` if a partition's leader has not reported.
pub fn tiered_text(
    topic: &TopicInfo,
    sizes: &BTreeMap<TopicPartition, TieredSize>,
) -> Option<String> {
    let total = |field: fn(&TieredSize) -> i64| size(sizes.values().map(field).sum::<i64>());
    (sizes.len() == topic.partitions.len()).then(|| {
        format!(
            "{} local · {} remote · {} upload lag",
            total(|size| size.local_bytes),
            total(|size| size.remote_bytes),
            total(|size| size.upload_lag_bytes)
        )
    })
}

/// The offset span of a partition. It overcounts records where compaction or transactions left
/// gaps.
pub fn records(reported: &PartitionContents) -> i64 {
    (reported.end_offset - reported.start_offset).max(0)
}

//! What a topic holds, as far as its partitions' leaders have told it.

use crate::console::amounts::{count, counted, size};
use std::collections::BTreeMap;
use tidelog_client::{PartitionContents, TopicInfo, TopicPartition};

/// Of a whole topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// None when a partition's leader has not told it.
    pub records: Option<i64>,
    /// Of each replica.
    pub bytes: Option<i64>,
    /// Partitions that nobody leads.
    pub leaderless: usize,
}

impl Held {
    pub fn of(topic: &TopicInfo, contents: &BTreeMap<TopicPartition, PartitionContents>) -> Held {
        let of_each = || {
            let partitions = topic.partitions.iter();
            partitions.map(|p| contents.get(&TopicPartition::new(&*topic.name, p.index)))
        };
        let leaderless = topic.partitions.iter().filter(|p| p.leader.is_none());
        Held {
            records: of_each().map(|held| held.map(records)).sum(),
            bytes: of_each().map(|held| held?.bytes).sum(),
            leaderless: leaderless.count(),
        }
    }

    pub fn records_text(&self) -> Option<String> {
        self.records.map(count)
    }

    pub fn size_text(&self) -> Option<String> {
        self.bytes.map(size)
    }

    /// What is wrong with the topic, in a few words.
    pub fn trouble(&self) -> Option<String> {
        let partitions = || counted(self.leaderless, "partition");
        (self.leaderless > 0).then(|| format!("{} without leader", partitions()))
    }
}

/// How many there are between its first and its last; compaction and transactions leave gaps.
pub fn records(held: &PartitionContents) -> i64 {
    (held.end_offset - held.start_offset).max(0)
}

//! The sizes that `tidelog topic list` and `describe` show. A topic's size is that of one replica: the
//! sum of its partitions on their leaders' disks.

use crate::output::Table;
use crate::units::size;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Admin, PartitionSize, TieredSize, TopicInfo, TopicPartition};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The sizes by partition, as far as the leaders report them.
pub struct Sizes(BTreeMap<TopicPartition, PartitionSize>);

impl Sizes {
    pub async fn find(admin: &Admin, topics: &[Arc<TopicInfo>]) -> Sizes {
        Sizes(admin.partition_sizes(topics, TIMEOUT).await)
    }

    pub fn of(&self, topic: &TopicInfo, index: i32) -> Option<PartitionSize> {
        self.0
            .get(&TopicPartition::new(&*topic.name, index))
            .copied()
    }

    /// The bytes on disk, or `None` unless every partition has reported them.
    pub fn bytes(&self, topic: &TopicInfo) -> Option<i64> {
        let partitions = topic.partitions.iter();
        partitions
            .map(|p| Some(self.of(topic, p.index)?.bytes))
            .sum()
    }

    /// Like [`Sizes::bytes`] for remote storage. It is also `None` unless the topic is tiered.
    pub fn remote_bytes(&self, topic: &TopicInfo) -> Option<i64> {
        let partitions = topic.partitions.iter();
        partitions
            .map(|p| Some(self.tiered(topic, p.index)?.remote_bytes))
            .sum()
    }

    pub fn text(&self, topic: &TopicInfo) -> String {
        match (self.bytes(topic), self.remote_bytes(topic)) {
            (None, _) => "-".to_owned(),
            (Some(bytes), None) => size(bytes),
            (Some(bytes), Some(remote)) => {
                format!("{} local, {} remote", size(bytes), size(remote))
            }
        }
    }

    fn tiered(&self, topic: &TopicInfo, index: i32) -> Option<TieredSize> {
        self.of(topic, index)?.tiered
    }

    fn has_tiered(&self) -> bool {
        self.0.values().any(|size| size.tiered.is_some())
    }

    /// Prints nothing unless the topic is tiered.
    pub fn print_tiered(&self, out: &mut impl Write, topic: &TopicInfo) -> io::Result<()> {
        if !self.has_tiered() {
            return Ok(());
        }
        writeln!(out)?;
        let mut table = Table::new([
            "PARTITION",
            "LOCAL START",
            "LOCAL BYTES",
            "REMOTE BYTES",
            "UPLOAD LAG BYTES",
        ]);
        for partition in &topic.partitions {
            let cell = |field: fn(&TieredSize) -> i64| {
                let size = self.tiered(topic, partition.index);
                size.map_or("-".to_owned(), |size| field(&size).to_string())
            };
            table.row([
                partition.index.to_string(),
                cell(|size| size.local_start_offset),
                cell(|size| size.local_bytes),
                cell(|size| size.remote_bytes),
                cell(|size| size.upload_lag_bytes),
            ]);
        }
        table.print(out)
    }

    /// Adds the sizes of partition `index` to its JSON object. Unreported sizes are `null`.
    pub fn add_to_json(&self, topic: &TopicInfo, index: i32, partition: &mut Value) {
        partition["bytes"] = json!(self.of(topic, index).map(|size| size.bytes));
        if !self.has_tiered() {
            return;
        }
        let size = self.tiered(topic, index);
        partition["local_start_offset"] = json!(size.map(|size| size.local_start_offset));
        partition["pending_upload_offset"] = json!(size.map(|size| size.pending_upload_offset));
        partition["local_bytes"] = json!(size.map(|size| size.local_bytes));
        partition["remote_bytes"] = json!(size.map(|size| size.remote_bytes));
        partition["upload_lag_bytes"] = json!(size.map(|size| size.upload_lag_bytes));
    }
}

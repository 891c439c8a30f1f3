//! `tidelog topic delete-records`: advances the start offsets of partitions.

use crate::output::Table;
use crate::partitions::position::{self, Position, position};
use anyhow::Result;
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::Write;
use tidelog_client::{Admin, StartPosition, TopicPartition};

#[derive(Debug, Args)]
pub struct DeleteRecords {
    name: String,
    /// First record to keep: an offset, end, -N for the last N records, a time such as 2026-12-20
    /// or 2026-12-20T13:30:00+01:00, @MILLISECONDS since 1970, or a duration ago such as 1h30m or
    /// 7d
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = position)]
    before: Position,
    /// Only this partition. Can be repeated
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
}

type Offsets = BTreeMap<TopicPartition, i64>;

impl DeleteRecords {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let topic = admin.describe_topic(&self.name).await?;
        let all = topic.partitions.iter().map(|p| p.index);
        let partitions = if self.partition.is_empty() {
            all.collect()
        } else {
            self.partition.clone()
        };
        let starts = admin
            .delete_records(&self.first_kept_offsets(admin, partitions).await?)
            .await?;
        let mut out = std::io::stdout().lock();
        let mut table = Table::new(["TOPIC", "PARTITION", "START"]);
        for (topic_partition, start) in starts {
            if json {
                let line = json!({
                    "topic": &*topic_partition.topic, "partition": topic_partition.partition, "start_offset": start,
                });
                writeln!(out, "{line}")?;
            }
            let topic = topic_partition.topic.to_string();
            table.row([
                topic,
                topic_partition.partition.to_string(),
                start.to_string(),
            ]);
        }
        if !json {
            table.print(&mut out)?;
        }
        Ok(())
    }

    /// The first offset to keep in each partition. `None` means the end, which the broker resolves.
    async fn first_kept_offsets(
        &self,
        admin: &Admin,
        partitions: Vec<i32>,
    ) -> Result<BTreeMap<TopicPartition, Option<i64>>> {
        let topic_partitions = || {
            let partitions = partitions.iter();
            partitions.map(|&p| TopicPartition::new(self.name.as_str(), p))
        };
        let at = async |at: StartPosition| -> Result<Offsets> {
            let requests = topic_partitions()
                .map(|topic_partition| (self.name.clone(), topic_partition.partition, at));
            let found = admin.offsets(requests).await?.into_iter();
            Ok(found
                .map(|(t, p, offset)| (TopicPartition::new(t, p), offset))
                .collect())
        };
        let same = |offset| {
            Ok(topic_partitions()
                .map(|topic_partition| (topic_partition, offset))
                .collect())
        };
        let found = match self.before {
            Position::At(StartPosition::Latest) => return same(None),
            Position::At(StartPosition::Offset(offset)) | Position::Forward(offset) => {
                return same(Some(offset));
            }
            Position::At(topic_partition) => at(topic_partition).await?,
            Position::Ago(ms) => at(position::ago(ms)).await?,
            Position::Back(count) => {
                let first = at(StartPosition::Earliest).await?;
                last(&first, at(StartPosition::Latest).await?, count)
            }
        };
        Ok(found
            .into_iter()
            .map(|(topic_partition, offset)| (topic_partition, Some(offset)))
            .collect())
    }
}

/// The offset of the last `count` records in each partition, no lower than the start offset.
fn last(first: &Offsets, mut ends: Offsets, count: i64) -> Offsets {
    for (topic_partition, offset) in &mut ends {
        let first = first.get(topic_partition).copied().unwrap_or(0);
        *offset = offset.saturating_sub(count).max(first);
    }
    ends
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_records_are_kept() {
        let of = |offset| Offsets::from([(TopicPartition::new("t", 0), offset)]);
        assert_eq!(last(&of(3), of(10), 2), of(8));
        assert_eq!(last(&of(3), of(10), 9), of(3));
    }
}

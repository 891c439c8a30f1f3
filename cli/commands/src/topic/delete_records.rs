//! `tidelog topic delete-records`: advances the start offsets of partitions.

use crate::dry_run::{DryRun, effects, would};
use crate::output::Table;
use crate::partitions::position::{Position, position};
use anyhow::{Result, anyhow};
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::Write;
use tidelog_client::{Admin, StartPosition, TopicInfo, TopicPartition};
use tidelog_ops::plan::record_deletion::{execute, plan, resolve};
use tidelog_values::cold::CollectMap as _;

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
    #[command(flatten)]
    dry_run: DryRun,
}

impl DeleteRecords {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let topic = admin.describe_topic(&self.name).await?;
        let all = topic.partitions.iter().map(|p| p.index);
        let partitions = if self.partition.is_empty() {
            all.collect()
        } else {
            self.partition.clone()
        };
        if self.dry_run.is_on() {
            return self.preview(admin, &topic, partitions, json).await;
        }
        let before = self.first_kept_offsets(admin, partitions).await?;
        let starts = execute(admin, &topic, &before).await.map_err(|mut parts| {
            match parts.failed.pop() {
                Some((_, error)) if parts.done.is_empty() => error.into(),
                last => {
                    parts.failed.extend(last);
                    anyhow!("the deletion is {parts}")
                }
            }
        })?;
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

    async fn preview(
        &self,
        admin: &Admin,
        topic: &TopicInfo,
        partitions: Vec<i32>,
        json: bool,
    ) -> Result<()> {
        let kept = resolve(admin, &self.name, &partitions, self.before).await?;
        let (deletion, plan) = plan(admin, topic, kept).await?;
        for (partition, lost) in deletion {
            let (count, first) = (lost.end - lost.start, lost.end);
            would(
                json,
                &format!("delete up to {count} records of {partition}, before offset {first}"),
            )?;
        }
        effects(json, &plan)
    }

    /// The first offset to keep in each partition. `None` means the end, which the broker resolves.
    async fn first_kept_offsets(
        &self,
        admin: &Admin,
        partitions: Vec<i32>,
    ) -> Result<BTreeMap<TopicPartition, Option<i64>>> {
        if self.before == Position::At(StartPosition::Latest) {
            let end = |index| (TopicPartition::new(self.name.as_str(), index), None);
            return Ok(partitions.into_iter().map(end).collect_map());
        }
        let found = resolve(admin, &self.name, &partitions, self.before).await?;
        let found = found.into_iter().map(|(key, offset)| (key, Some(offset)));
        Ok(found.collect_map())
    }
}

//! `tidelog topic elect`: triggers preferred or unclean leader elections.

use crate::dry_run::{DryRun, would};
use crate::output::Table;
use crate::partial::Partial;
use crate::partitions::{self, PartitionSelector, hidden, parse_selector};
use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use std::io::Write;
use tidelog_client::{Admin, Election, Error, ErrorCode, TopicPartition};

#[derive(Debug, Args)]
pub struct Elect {
    /// TOPIC or TOPIC:PARTITION,...; by default, all partitions that need an election
    #[arg(value_parser = parse_selector, value_name = "TOPIC")]
    of: Vec<PartitionSelector>,
    /// If no replica is in sync, elect any live replica and lose the records that it lacks. Only for
    /// Apache Kafka: Tidelog brokers never elect such a replica
    #[arg(long)]
    unclean: bool,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    partial: Partial,
}

/// Describes the election result for one partition.
fn outcome(result: &Result<(), Error>) -> String {
    match result {
        Ok(()) => "elected".to_owned(),
        Err(error) if error.code() == Some(ErrorCode::ELECTION_NOT_NEEDED) => {
            "already leader".to_owned()
        }
        Err(error) => error.to_string(),
    }
}

impl Elect {
    async fn preview(&self, admin: &Admin, json: bool) -> Result<()> {
        for topic in admin.list_topics().await? {
            for partition in &topic.partitions {
                let key = TopicPartition::new(&*topic.name, partition.index);
                let is_needed = match self.unclean {
                    true => partition.leader.is_none(),
                    false => partition.leader != partition.replicas.first().copied(),
                };
                if is_needed && (self.of.is_empty() || self.of.iter().any(|it| it.contains(&key))) {
                    would(json, &format!("elect a leader for {key}"))?;
                }
            }
        }
        Ok(())
    }

    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let election = if self.unclean {
            Election::Unclean
        } else {
            Election::Preferred
        };
        hidden::check(admin, &self.of, self.partial).await?;
        let partitions: Vec<_> = partitions::find(admin, &self.of)
            .await?
            .into_iter()
            .collect();
        if self.dry_run.is_on() {
            return self.preview(admin, json).await;
        }
        let partitions = (!self.of.is_empty()).then_some(partitions.as_slice());
        let outcomes = admin.elect_leaders(election, partitions).await?;
        let mut out = std::io::stdout().lock();
        if outcomes.is_empty() && !json {
            writeln!(out, "nothing to elect")?;
            return Ok(());
        }
        let mut failed = 0;
        let mut table = Table::new(["TOPIC", "PARTITION", "OUTCOME"]);
        for (topic_partition, result) in outcomes {
            let text = outcome(&result);
            let not_needed = text == "already leader";
            failed += usize::from(result.is_err() && !not_needed);
            if json {
                let line = json!({
                    "topic": &*topic_partition.topic, "partition": topic_partition.partition,
                    "elected": result.is_ok(), "leads_already": not_needed,
                    "error": (result.is_err() && !not_needed).then_some(text),
                });
                writeln!(out, "{line}")?;
            } else {
                table.row([
                    topic_partition.topic.to_string(),
                    topic_partition.partition.to_string(),
                    text,
                ]);
            }
        }
        if !json {
            table.print(&mut out)?;
        }
        if failed > 0 {
            bail!("leader election failed for {failed} partitions");
        }
        Ok(())
    }
}

//! `tidelog topic`: create, list, describe, alter, copy, move, recover and delete topics.

mod copy;
mod create;
mod delete;
mod delete_records;
mod describe;
mod elect;
mod erase;
mod list;
pub mod names;
mod reassign;
mod recover;
mod sizes;
mod two_replicas;

pub use reassign::ongoing_reassignments;

use crate::dry_run::effects;
use crate::output::Target;
use crate::settings::{self, Assignment, assignment};
use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;
use std::io::Write;
use tidelog_client::{Admin, ConfigChange, ConfigResource, TopicInfo};
use tidelog_ops::plan::{partitions, topic_settings};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog topic create orders --partitions 6\n  tidelog topic list"
)]
pub struct Topic {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create topics
    #[command(
        after_help = "Examples:\n  tidelog topic create orders --partitions 12 --config retention.ms=7d\n  \
                      tidelog topic create orders --if-not-exists"
    )]
    Create(create::Create),
    /// List topics
    #[command(
        after_help = "Examples:\n  tidelog topic list 'orders*'\n  tidelog topic list --output json"
    )]
    List(list::List),
    /// Show topics with their partitions and settings
    #[command(after_help = "Example:\n  tidelog topic describe orders --all-configs")]
    Describe(describe::Describe),
    /// Change a topic's settings or add partitions
    #[command(
        after_help = "Example: tidelog topic alter orders --config retention.ms=12h \
                            --delete-config cleanup.policy"
    )]
    Alter(Alter),
    /// Copy or replay selected records, also into another cluster
    #[command(
        after_help = "Examples:\n  tidelog topic copy orders orders-replay --since 2026-12-20 --until 2026-12-21\n  \
                      tidelog topic copy orders c7-orders --where 'customer.id = c7' --execute\n  \
                      tidelog topic copy orders-dlt --to-header kafka_dlt-original-topic --rate 100 --execute\n\n\
                      After an interruption, the same command continues without a gap or a duplicate."
    )]
    Copy(Box<copy::CopyCommand>),
    /// Remove selected records for good, from all replicas and from remote storage
    #[command(after_help = "Examples:\n  tidelog topic erase people --key c7\n  \
                      tidelog topic erase orders --where 'customer.id = c7' --execute\n  \
                      tidelog topic erase orders --status")]
    Erase(Box<erase::EraseCommand>),
    /// Delete the records before a position, or all records
    #[command(
        name = "delete-records",
        after_help = "Examples:\n  tidelog topic delete-records orders --partition 0 --before 1000\n  \
                      tidelog topic delete-records orders --before 7d"
    )]
    DeleteRecords(delete_records::DeleteRecords),
    /// Reassign partitions to other brokers, change their replication factor, or cancel
    /// reassignments
    #[command(
        after_help = "Examples:\n  tidelog topic move orders:0 --to 4,2,3 --wait 600\n  \
                      tidelog topic move orders --replication-factor 3 --wait 600\n  \
                      tidelog topic move orders payments --to 1,2,3,4,5 --replication-factor 3\n  \
                      tidelog topic move orders --cancel"
    )]
    Move(reassign::Move),
    /// Elect the preferred replicas as leaders, or any live replica
    #[command(after_help = "Examples:\n  tidelog topic elect\n  tidelog topic elect orders:0,2")]
    Elect(elect::Elect),
    /// Recover a tiered topic from remote storage, with its offsets
    #[command(after_help = "Examples:\n  tidelog topic recover orders --dry-run\n  \
                      tidelog topic recover orders --read-only\n  \
                      tidelog topic recover orders --take-over --config retention.ms=-1")]
    Recover(recover::Recover),
    /// Delete topics with all their records, queues and subscriptions
    #[command(after_help = "Example:\n  tidelog topic delete orders")]
    Delete(delete::Delete),
}

#[derive(Debug, Args)]
struct Alter {
    name: String,
    /// New total number of partitions
    #[arg(long, short, required_unless_present_any = ["config", "delete_config"], value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Set a topic setting. Can be repeated. Durations and sizes may have units: 7d, 1h30m, 10MB,
    /// 1GiB
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = assignment)]
    config: Vec<Assignment>,
    /// Reset a setting to its default. Can be repeated
    #[arg(long, value_name = "NAME")]
    delete_config: Vec<String>,
    /// Only validate the changes, and show their effects on records
    #[arg(long)]
    dry_run: bool,
}

impl Topic {
    pub fn run(self) -> Result<()> {
        self.target
            .administer(async |admin, json| match self.command {
                Command::Create(create) => create.run(admin, json).await,
                Command::List(list) => list.run(admin, json).await,
                Command::Describe(describe) => describe.run(admin, json).await,
                Command::Alter(alter) => alter.run(admin, json).await,
                Command::Copy(copy) => Box::pin(copy.run(admin, &self.target)).await,
                Command::Erase(erase) => Box::pin(erase.run(admin, &self.target)).await,
                Command::DeleteRecords(delete) => delete.run(admin, json).await,
                Command::Move(moves) => moves.run(admin, json).await,
                Command::Elect(elect) => elect.run(admin, json).await,
                Command::Recover(recover) => recover.run(admin, json).await,
                Command::Delete(delete) => delete.run(admin, json).await,
            })
    }
}

/// Prints the action taken, as a sentence or a JSON object.
fn print_result(json: bool, name: &str, action: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    if json {
        writeln!(out, "{}", json!({"topic": name, "done": action}))?;
    } else {
        writeln!(out, "{action} topic {name}")?;
    }
    Ok(())
}

fn replication_factor(topic: &TopicInfo) -> usize {
    topic
        .partitions
        .iter()
        .map(|p| p.replicas.len())
        .max()
        .unwrap_or(0)
}

impl Alter {
    async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let set = self.config.iter().map(Assignment::change);
        let deleted = self.delete_config.into_iter().map(ConfigChange::Delete);
        let changes: Vec<_> = set.chain(deleted).collect();
        let resource = ConfigResource::Topic(self.name.clone());
        if let Some(total) = self.partitions.filter(|_| !self.dry_run) {
            // New partitions cannot be removed, so an invalid setting must be refused first.
            if !changes.is_empty() {
                admin.alter_configs(&resource, &changes, true).await?;
            }
            admin.add_partitions(&self.name, total).await?;
        }
        if self.dry_run {
            preview(admin, &self.name, (&changes, self.partitions), json).await?;
        } else {
            if !changes.is_empty() {
                admin.alter_configs(&resource, &changes, false).await?;
            }
            print_result(json, &self.name, "altered")?;
        }
        settings::print_conversions(&self.config);
        warn_if_too_few_replicas(admin, &self.name, &self.config).await;
        Ok(())
    }
}

async fn preview(
    admin: &Admin,
    name: &str,
    (changes, total): (&[ConfigChange], Option<i32>),
    json: bool,
) -> Result<()> {
    let topic = admin.describe_topic(name).await?;
    let mut plans = Vec::new();
    if let Some(total) = total {
        plans.push(partitions::plan(admin, &topic, total).await?);
    }
    if !changes.is_empty() {
        plans.push(topic_settings::plan(admin, &topic, changes).await?.plan);
    }
    if json {
        // Programs read one object.
        let all = || plans.iter().flat_map(|plan| &plan.effects);
        let mut line = json!({"topic": name, "done": "could alter"});
        for (field, is_harm) in [("losses", true), ("notes", false)] {
            let texts = Vec::from_iter(
                all()
                    .filter(|it| it.is_harm() == is_harm)
                    .map(|it| &it.text),
            );
            if !texts.is_empty() {
                line[field] = json!(texts);
            }
        }
        return Ok(writeln!(std::io::stdout().lock(), "{line}")?);
    }
    print_result(json, name, "could alter")?;
    plans.iter().try_for_each(|plan| effects(json, plan))
}

/// Warns on standard error if `min.insync.replicas` exceeds the replication factor. The change is
/// already applied, so a failed lookup is ignored.
async fn warn_if_too_few_replicas(admin: &Admin, name: &str, set: &[Assignment]) {
    let Some(min_isr) = settings::number(set, "min.insync.replicas") else {
        return;
    };
    if let Ok(topic) = admin.describe_topic(name).await
        && let Some(warning) = too_few_replicas(name, replication_factor(&topic), min_isr)
    {
        eprintln!("tidelog: {warning}");
    }
}

/// Brokers cap `min.insync.replicas` at the replica count, but older ones reject every record.
fn too_few_replicas(name: &str, replicas: usize, min_isr: i64) -> Option<String> {
    if i64::try_from(replicas).is_ok_and(|replicas| min_isr <= replicas) {
        return None;
    }
    let majority = replicas / 2 + 1;
    Some(format!(
        "topic {name:?} has {replicas} replicas, fewer than min.insync.replicas={min_isr}: \
         writes with acks=all are rejected as soon as one replica is unavailable; fix this with \
         `tidelog topic alter {name} --config min.insync.replicas={majority}`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_when_min_isr_exceeds_the_replication_factor() {
        assert_eq!(too_few_replicas("t", 3, 3), None);
        let warning = too_few_replicas("t", 3, 5).unwrap();
        assert!(
            warning.contains("--config min.insync.replicas=2`"),
            "{warning}"
        );
    }
}

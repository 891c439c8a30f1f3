//! `tidelog topic delete`, which also names the queues and subscriptions that it deletes.

use super::names;
use crate::color::plain;
use crate::dry_run::{DryRun, effects, would};
use crate::queue::targets;
use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Write;
use tidelog_client::{Admin, DeclaredQueue, Error};
use tidelog_ops::plan::topic_deletion::{effects_on_queues, plan};
use tidelog_ops::queue::declarations;

#[derive(Debug, Args)]
pub struct Delete {
    #[arg(required = true)]
    names: Vec<String>,
    #[command(flatten)]
    dry_run: DryRun,
}

impl Delete {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        names::reject_patterns(admin, &self.names).await?;
        if self.dry_run.is_on() {
            return preview(admin, &self.names, json).await;
        }
        let declared = declarations(admin).await;
        // A share group outlives the topics that it reads, so only the plan names it.
        let mut lost = effects_on_queues(admin, &self.names).await;
        let queues = BTreeSet::from_iter(declared.iter().flatten().map(|it| &it.name));
        lost.retain(|effect| queues.contains(&effect.resource));
        targets::warn_of_lost_targets(&lost);
        let mut failed = Vec::new();
        for (name, result) in admin.delete_topics(&self.names).await? {
            match result {
                Ok(()) => print_deleted(&name, declared.as_deref(), json)?,
                Err(Error::UnknownTopic { topic }) => {
                    let topics = admin.list_topics().await?;
                    let known: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
                    failed.push(names::unknown(&topic, &known));
                }
                Err(error) => failed.push(error.to_string()),
            }
        }
        if !failed.is_empty() {
            bail!("{}", failed.join("; "));
        }
        Ok(())
    }
}

async fn preview(admin: &Admin, topics: &[String], json: bool) -> Result<()> {
    for name in topics {
        let topic = admin.describe_topic(name).await?;
        let (plan, partitions) = (plan(admin, &topic).await?, topic.partitions.len());
        would(
            json,
            &format!("delete topic {name} with the records of {partitions} partitions"),
        )?;
        effects(json, &plan)?;
    }
    Ok(())
}

/// `declared` has the queues from before the deletion, if they could be listed.
fn print_deleted(topic: &str, declared: Option<&[DeclaredQueue]>, json: bool) -> Result<()> {
    let of_topic = declared
        .unwrap_or_default()
        .iter()
        .filter(|queue| queue.topic == topic);
    let names = of_topic.map(|queue| queue.name.as_str());
    let (queues, subscriptions): (Vec<&str>, Vec<&str>) = names.partition(|name| *name == topic);
    let mut out = std::io::stdout().lock();
    if json {
        let line = json!({
            "topic": topic, "done": "deleted", "queues": declared.map(|_| queues),
            "subscriptions": declared.map(|_| subscriptions),
        });
        return Ok(writeln!(out, "{line}")?);
    }
    writeln!(out, "deleted topic {topic}")?;
    for (kind, names) in [("queue", queues), ("subscription", subscriptions)] {
        for name in names {
            writeln!(out, "deleted {kind} {} with topic {topic}", plain(name))?;
        }
    }
    if declared.is_none() {
        eprintln!(
            "tidelog: any queues and subscriptions of topic {topic:?} were deleted with it, but \
             could not be listed"
        );
    }
    Ok(())
}

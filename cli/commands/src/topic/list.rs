//! `tidelog topic list`: all topics, or those that match names or patterns.

use super::names::{doubt, lacks_controller, unknown};
use super::replication_factor;
use super::sizes::Sizes;
use crate::output::{Table, topic_id};
use crate::partitions::pattern::{is_pattern, matches};
use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use std::io::Write;
use std::sync::Arc;
use tidelog_client::{Admin, TopicInfo};

#[derive(Debug, Args)]
pub struct List {
    /// Only topics that match this name or pattern; * matches any characters and ? matches one, as
    /// in 'orders*'
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Include internal topics
    #[arg(long)]
    internal: bool,
}

impl List {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let topics = admin.list_topics().await?;
        let shown = topics.iter().filter(|topic| self.shows(topic));
        let shown: Vec<Arc<TopicInfo>> = shown.cloned().collect();
        let missing = self.names.iter();
        let missing = missing.filter(|name| !shown.iter().any(|topic| matches(name, &topic.name)));
        let (patterns, names): (Vec<_>, Vec<_>) = missing.partition(|name| is_pattern(name));
        if !shown.is_empty() || self.names.is_empty() {
            print(&shown, &Sizes::find(admin, &shown).await, json)?;
        }
        for pattern in patterns {
            eprintln!("tidelog: no topic matches {pattern:?}");
        }
        if let Some(name) = names.first() {
            if let Some(doubt) = doubt(admin, name).await {
                return Err(doubt);
            }
            let known: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
            let messages = names.iter().map(|name| not_listed(name, &known));
            bail!("{}", messages.collect::<Vec<_>>().join("; "));
        }
        if lacks_controller(admin).await {
            eprintln!(
                "tidelog: the list may be incomplete, because the metadata quorum has no leader"
            );
        }
        Ok(())
    }

    /// Internal topics are hidden like dotfiles in a shell: they match only a name or pattern that
    /// starts with an underscore.
    fn shows(&self, topic: &TopicInfo) -> bool {
        let hidden = topic.internal && !self.internal;
        if self.names.is_empty() {
            return !hidden;
        }
        let mut names = self.names.iter();
        names.any(|name| matches(name, &topic.name) && (!hidden || name.starts_with('_')))
    }
}

/// A name is not treated as a prefix, so suggest the pattern if it would match.
fn not_listed(name: &str, known: &[&str]) -> String {
    if known.iter().any(|topic| topic.starts_with(name)) {
        return format!(
            "topic {name:?} does not exist; '{name}*' lists the topics with that prefix"
        );
    }
    unknown(name, known)
}

fn print(topics: &[Arc<TopicInfo>], sizes: &Sizes, json: bool) -> Result<()> {
    let mut out = std::io::stdout().lock();
    if json {
        for topic in topics {
            let line = json!({
                "name": topic.name,
                "id": topic_id(&topic.id),
                "internal": topic.internal,
                "partitions": topic.partitions.len(),
                "replication_factor": replication_factor(topic),
                "bytes": sizes.bytes(topic),
                "remote_bytes": sizes.remote_bytes(topic),
            });
            writeln!(out, "{line}")?;
        }
        return Ok(());
    }
    let mut table = Table::new(["TOPIC", "PARTITIONS", "REPLICAS", "SIZE"]);
    for topic in topics {
        table.row([
            topic.name.clone(),
            topic.partitions.len().to_string(),
            replication_factor(topic).to_string(),
            sizes.text(topic),
        ]);
    }
    Ok(table.print(&mut out)?)
}

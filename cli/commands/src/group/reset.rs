//! `tidelog group reset-offsets`: moves a group's offsets backward or forward.

use super::{check_offsets_exist, explain, offsets_file};
use crate::output::Table;
use crate::partial::Partial;
use crate::partitions::position::{Position, position, seconds_hint, time_hint};
use crate::partitions::{self, PartitionSelector, hidden, parse_selector};
use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::io::Write;
use std::path::PathBuf;
use tidelog_client::{Admin, StartPosition, TopicPartition};
use tidelog_ops::reset::{Plan, ResetTarget, execute, plan, progress};
use tidelog_ops::{DEAD, Offsets};
use tidelog_values::cold::CollectMap as _;

#[derive(Debug, Args)]
pub struct ResetOffsets {
    group: String,
    /// TOPIC or TOPIC:PARTITION,... Can be repeated. Defaults to every partition with a committed
    /// offset
    #[arg(long, value_parser = parse_selector)]
    topic: Vec<PartitionSelector>,
    /// Reset every partition with a committed offset (the default without --topic)
    #[arg(long, conflicts_with = "topic")]
    all_topics: bool,
    /// New position: earliest, latest, now, an offset, +N or -N from the current offset,
    /// @MILLISECONDS since 1970, a date or time such as 2026-11-25 or 2026-11-25T13:30:00+01:00
    /// (UTC by default), or a duration ago such as 90s, 15m, 1h30m or 7d
    #[arg(
        long,
        value_name = "POSITION",
        required_unless_present_any = ["to_group", "to_file"],
        allow_hyphen_values = true,
        value_parser = position
    )]
    to: Option<Position>,
    /// Copy the offsets of another group; without --topic, for all partitions that it has offsets
    /// for
    #[arg(long, value_name = "GROUP", conflicts_with = "to")]
    to_group: Option<String>,
    /// Read offsets from a file with a topic, partition and offset on each line, separated by
    /// spaces or commas, as written by `kafka-consumer-groups --export`
    #[arg(long, value_name = "FILE", conflicts_with_all = ["to", "to_group"])]
    to_file: Option<PathBuf>,
    /// Apply the new offsets instead of only showing them
    #[arg(long)]
    execute: bool,
    /// Only show the plan; this is the default
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    #[command(flatten)]
    force: super::force::Force,
    #[command(flatten)]
    partial: Partial,
}

impl ResetOffsets {
    pub async fn run(&self, admin: &Admin, json: bool) -> Result<()> {
        if let Some(hint) = self.to.and_then(seconds_hint) {
            eprintln!("tidelog: {hint}");
        }
        let file_offsets = match &self.to_file {
            Some(file) => Some(offsets_file::read(file, admin, self.partial).await?),
            None => None,
        };
        // A broker omits a group's offsets in hidden topics.
        if self.topic.is_empty() && (self.all_topics || self.to_file.is_none()) {
            hidden::check_all(admin, self.partial).await?;
        }
        hidden::check(admin, &self.topic, self.partial).await?;
        let description = admin.describe_group(&self.group).await?;
        let committed = progress(admin, &self.group, &description.kind).await?;
        let model = match &self.to_group {
            Some(group) => Some(source_offsets(admin, group).await?),
            None => file_offsets,
        };
        let partitions = self.partitions(admin, &committed, model.as_ref()).await?;
        let is_new = committed.is_empty() && description.state == DEAD;
        if partitions.is_empty() && is_new {
            bail!(
                "group {:?} does not exist; `tidelog group list` shows the existing groups, or \
                 use --topic to create a new one",
                self.group
            );
        }
        if partitions.is_empty() && model.is_some() {
            bail!("the source group or file has no offsets for these topics");
        }
        if partitions.is_empty() {
            bail!(
                "group {:?} has no committed offsets; specify topics with --topic",
                self.group
            );
        }
        if let (Some(group), Some(offsets)) = (&self.to_group, &model) {
            check_offsets_exist(group, &self.topic, offsets, self.partial)?;
        }
        let goal = match (self.to, model) {
            (Some(to), _) => ResetTarget::At(to),
            (None, source_offsets) => ResetTarget::SameAs(source_offsets.unwrap_or_default()),
        };
        if let ResetTarget::At(Position::Forward(_) | Position::Back(_)) = goal
            && let Some(topic_partition) = partitions
                .iter()
                .find(|topic_partition| !committed.contains_key(topic_partition))
        {
            bail!("the group has no committed offset for {topic_partition} to shift from");
        }
        let plan = plan(admin, &partitions, &committed, &goal).await?;
        if let ResetTarget::At(Position::At(StartPosition::Offset(offset))) = goal
            && plan.values().all(|step| step.end < offset)
            && let Some(hint) = time_hint(offset)
        {
            eprintln!("tidelog: --to {offset} is beyond the end of every partition; {hint}");
        }
        // The broker would refuse only the topics without a permission, and reset the others.
        let effects = tidelog_ops::plan::group::reset(admin, &description, &plan).await?;
        self.force.free(admin, &description, self.execute).await?;
        if self.execute {
            let to = plan
                .iter()
                .map(|(topic_partition, step)| (topic_partition.clone(), step.to));
            let done = execute(admin, &self.group, &description.kind, &to.collect_map()).await;
            done.map_err(|error| explain(error, &self.group))?;
        }
        self.print(&plan, is_new, json)?;
        if !self.execute {
            // Programs read the table.
            let is_wanted = self.dry_run || std::io::stderr().is_terminal();
            for effect in effects.effects.iter().filter(|_| is_wanted && !is_new) {
                eprintln!("tidelog: {}", crate::color::plain(&effect.text));
            }
            if !description.members.is_empty() && !self.force.removes_all(&description) {
                eprintln!(
                    "tidelog: the group has members, so the broker refuses the reset until they stop"
                );
            }
        }
        Ok(())
    }

    async fn partitions(
        &self,
        admin: &Admin,
        committed: &Offsets,
        source_offsets: Option<&Offsets>,
    ) -> Result<BTreeSet<TopicPartition>> {
        let mut partitions = match source_offsets {
            Some(source_offsets) if self.topic.is_empty() && !self.all_topics => {
                source_offsets.keys().cloned().collect()
            }
            _ if self.topic.is_empty() => committed.keys().cloned().collect(),
            _ => partitions::find(admin, &self.topic).await?,
        };
        if let Some(source_offsets) = source_offsets {
            partitions.retain(|topic_partition| source_offsets.contains_key(topic_partition));
        }
        Ok(partitions)
    }

    fn print(&self, plan: &Plan, is_new: bool, json: bool) -> Result<()> {
        let mut out = std::io::stdout().lock();
        let mut table = Table::new(["TOPIC", "PARTITION", "FROM", "TO"]);
        for (topic_partition, step) in plan {
            let (from, to) = (step.from, step.to);
            if json {
                let line = json!({
                    "topic": &*topic_partition.topic, "partition": topic_partition.partition, "from": from, "to": to,
                    "executed": self.execute, "new_group": is_new,
                    "skipped_max": step.skipped_max(), "repeated_max": step.repeated_max(),
                });
                writeln!(out, "{line}")?;
            }
            table.row([
                topic_partition.topic.to_string(),
                topic_partition.partition.to_string(),
                from.map_or("-".to_owned(), |from| from.to_string()),
                to.to_string(),
            ]);
        }
        if !json {
            table.print(&mut out)?;
            match (is_new, self.execute) {
                (false, true) => {}
                (false, false) => writeln!(
                    out,
                    "\nnothing was changed; add --execute to set these offsets"
                )?,
                (true, true) => writeln!(out, "\ncreated group {:?}", self.group)?,
                (true, false) => writeln!(
                    out,
                    "\ngroup {:?} does not exist; nothing was changed; add --execute to create \
                     it with these offsets",
                    self.group
                )?,
            }
        }
        Ok(())
    }
}

/// The offsets of the group given by `--to-group`.
async fn source_offsets(admin: &Admin, group: &str) -> Result<Offsets> {
    let kind = admin.describe_group(group).await?.kind;
    let progress = progress(admin, group, &kind).await?;
    if progress.is_empty() {
        bail!(
            "group {group:?} has no committed offsets; `tidelog group lag` shows the groups \
             that do"
        );
    }
    Ok(progress)
}

//! `tidelog group`: lists consumer groups, shows their progress ([`lag`], [`describe`]) and resets
//! their offsets ([`reset`]).

mod describe;
mod force;
mod lag;
mod offsets_file;
mod reset;

use crate::dry_run::{DryRun, effects, would};
use crate::output::{Table, Target};
use crate::partial::Partial;
use crate::partitions::{PartitionSelector, hidden, parse_selector};
use crate::settings::{self, Changes};
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use reset::ResetOffsets;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use tidelog_client::{Admin, ConfigResource, Error, ErrorCode, GroupListing, TopicPartition};
use tidelog_ops::plan::group as plan;
use tidelog_ops::reset::progress;
use tidelog_ops::{DEAD, SHARE, listing};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog group lag\n  tidelog group describe billing\n  \
                  tidelog group reset-offsets billing --topic orders --to 2h --execute"
)]
pub struct Group {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List all groups
    #[command(after_help = "Example:\n  tidelog group list --output json")]
    List,
    /// Show the lag of each group, highest first
    ///
    /// In a partition without a committed offset, all retained records count as lag. For share
    /// groups, see `tidelog queue list`.
    #[command(after_help = "Example:\n  tidelog group lag")]
    Lag,
    /// Show a group's members, offsets and lag
    #[command(after_help = "Example:\n  tidelog group describe billing")]
    Describe { group: String },
    /// Reset the offsets of a group that has no members; a dry run unless --execute is given
    #[command(
        after_help = "Examples:\n  tidelog group reset-offsets billing --topic orders --to earliest\n  \
                      tidelog group reset-offsets billing --topic orders:0,2 --to -100 --execute\n  \
                      tidelog group reset-offsets billing --all-topics --to 2h --execute\n  \
                      tidelog group reset-offsets billing --all-topics --to 2026-11-25T13:30:00Z\n  \
                      tidelog group reset-offsets billing-new --to-group billing --execute"
    )]
    ResetOffsets(ResetOffsets),
    /// Delete a group's committed offsets for topics or partitions that its members do not consume
    #[command(
        name = "delete-offsets",
        after_help = "Example:\n  tidelog group delete-offsets billing --topic orders:0,1"
    )]
    DeleteOffsets {
        group: String,
        /// TOPIC or TOPIC:PARTITION,... Can be repeated
        #[arg(long, required = true, value_parser = parse_selector)]
        topic: Vec<PartitionSelector>,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        partial: Partial,
    },
    /// Show a group's settings
    #[command(after_help = "Example:\n  tidelog group settings billing --all-configs")]
    Settings {
        group: String,
        /// Include settings that have their default value
        #[arg(long = "all-configs")]
        all: bool,
    },
    /// Change a group's settings
    #[command(
        after_help = "Example:\n  tidelog group alter billing --config consumer.session.timeout.ms=30000"
    )]
    Alter {
        group: String,
        #[command(flatten)]
        changes: Changes,
    },
    /// Delete groups that have no members, with their offsets
    #[command(after_help = "Example:\n  tidelog group delete billing")]
    Delete {
        #[arg(required = true)]
        groups: Vec<String>,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

impl Group {
    pub fn run(self) -> Result<()> {
        self.target
            .administer(async |admin, json| match self.command {
                Command::List => list(admin, json).await,
                Command::Lag => lag::lag(admin, json).await,
                Command::Describe { group } => describe::describe(admin, &group, json).await,
                Command::ResetOffsets(reset) => reset.run(admin, json).await,
                Command::DeleteOffsets {
                    group,
                    topic,
                    dry_run,
                    partial,
                } => delete_offsets(admin, &group, &topic, dry_run, partial, json).await,
                Command::Settings { group, all } => {
                    settings::show(admin, &ConfigResource::Group(group), all, json).await
                }
                Command::Alter { group, changes } => {
                    let targets = ConfigResource::Group(group.clone());
                    let action = changes.apply(admin, &targets).await?;
                    settings::print_result(json, "group", group, action)
                }
                Command::Delete { groups, dry_run } if dry_run.is_on() => {
                    preview_deletion(admin, &groups, json).await
                }
                Command::Delete { groups, .. } => delete(admin, &groups, json).await,
            })
    }
}

async fn list(admin: &Admin, json: bool) -> Result<()> {
    let (groups, gap) = listing::groups(admin).await?;
    print_list(groups, json)?;
    fail_if_incomplete(gap.iter().map(ToString::to_string))
}

/// Fails a command whose output is incomplete, so that scripts notice.
pub(crate) fn fail_if_incomplete(reasons: impl IntoIterator<Item = String>) -> Result<()> {
    let reasons: Vec<String> = reasons.into_iter().collect();
    if !reasons.is_empty() {
        let reasons = reasons.join("; ");
        bail!(crate::lost_majority::Symptom(format!(
            "the output is incomplete: {reasons}; see `tidelog cluster status`"
        )));
    }
    Ok(())
}

fn print_list(groups: Vec<GroupListing>, json: bool) -> Result<()> {
    let mut out = std::io::stdout().lock();
    if json {
        for group in groups {
            let line = json!({
                "group": group.group_id, "state": group.state, "type": group.kind,
                "protocol_type": group.protocol_type,
            });
            writeln!(out, "{line}")?;
        }
        return Ok(());
    }
    let mut table = Table::new(["GROUP", "STATE", "TYPE"]);
    for group in groups {
        table.row([group.group_id, dash(group.state), dash(group.kind)]);
    }
    Ok(table.print(&mut out)?)
}

fn dash(text: String) -> String {
    if text.is_empty() {
        "-".to_owned()
    } else {
        text
    }
}

async fn preview_deletion(admin: &Admin, groups: &[String], json: bool) -> Result<()> {
    for group in groups {
        let description = admin.describe_group(group).await?;
        if description.state == DEAD {
            bail!("group {group:?} does not exist; `tidelog group list` shows the existing groups");
        }
        let partitions =
            Vec::from_iter(progress(admin, group, &description.kind).await?.into_keys());
        let plan = plan::deletion(admin, &description, &partitions).await;
        let plan = plan.map_err(|error| explain(error, group))?;
        would(json, &format!("delete group {group} with its offsets"))?;
        effects(json, &plan)?;
    }
    Ok(())
}

async fn delete(admin: &Admin, groups: &[String], json: bool) -> Result<()> {
    let mut out = std::io::stdout().lock();
    for group in groups {
        if admin
            .describe_group(group)
            .await
            .is_ok_and(|it| it.kind == SHARE)
        {
            plan::refuse_declared_queue(admin, &format!("delete group {group:?}"), group).await?;
        }
        admin
            .delete_group(group)
            .await
            .map_err(|e| explain(e, group))?;
        if json {
            writeln!(out, "{}", json!({ "deleted": group }))?;
        } else {
            writeln!(out, "deleted group {group}")?;
        }
    }
    Ok(())
}

async fn delete_offsets(
    admin: &Admin,
    group: &str,
    targets: &[PartitionSelector],
    dry_run: DryRun,
    partial: Partial,
    json: bool,
) -> Result<()> {
    hidden::check(admin, targets, partial).await?;
    let description = admin.describe_group(group).await?;
    let is_queue = description.kind == SHARE;
    let selection = select_offsets(admin, (group, is_queue), targets, partial).await?;
    let plan = plan::offset_deletion(admin, &description, &selection).await;
    let plan = plan.map_err(|error| explain(error, group))?;
    // Share group offsets can only be deleted for whole topics.
    let described = |key: &TopicPartition| match is_queue {
        true => (
            format!("offsets of {}", key.topic),
            json!({"topic": &*key.topic}),
        ),
        false => (
            format!("offset of {key}"),
            json!({"topic": &*key.topic, "partition": key.partition}),
        ),
    };
    let mut lines = Vec::from_iter(selection.iter().map(|key| (&*key.topic, described(key))));
    lines.dedup();
    if dry_run.is_on() {
        for (_, (text, _)) in lines {
            would(json, &format!("delete the {text}"))?;
        }
        return effects(json, &plan);
    }
    let parts = plan::delete_offsets(admin, &description, &selection).await;
    let done = BTreeSet::from_iter(parts.done.iter().map(String::as_str));
    for (_, (text, mut object)) in lines.into_iter().filter(|(topic, _)| done.contains(topic)) {
        (object["group"], object["deleted"]) = (json!(group), json!(true));
        let line = if json {
            object.to_string()
        } else {
            format!("deleted the {text}")
        };
        writeln!(std::io::stdout().lock(), "{line}")?;
    }
    if !parts.is_done() {
        bail!("the deletion of the offsets is {parts}");
    }
    Ok(())
}

async fn select_offsets(
    admin: &Admin,
    (group, is_queue): (&str, bool),
    targets: &[PartitionSelector],
    partial: Partial,
) -> Result<Vec<TopicPartition>> {
    if let Some(target) = targets
        .iter()
        .find(|it| is_queue && it.partitions.is_some())
    {
        let topic = &target.topic;
        bail!(
            "{group:?} is a queue, whose offsets can only be deleted for whole topics: use \
             --topic {topic}"
        );
    }
    let known: BTreeMap<TopicPartition, ()> = match is_queue {
        true => (admin.share_group_progress(group).await?.into_keys())
            .map(|it| (it, ()))
            .collect(),
        false => (admin.group_offsets(group).await?.into_keys())
            .map(|it| (it, ()))
            .collect(),
    };
    let selection = known
        .keys()
        .filter(|key| targets.iter().any(|named| named.contains(key)));
    let selection = Vec::from_iter(selection.cloned());
    match (selection.is_empty(), is_queue) {
        (true, true) => bail!(
            "queue {group:?} has no offsets for these topics; `tidelog queue describe {group}` \
             shows its topics"
        ),
        (true, false) => bail!(
            "group {group:?} has no committed offsets for these partitions; `tidelog group \
             describe {group}` shows its offsets"
        ),
        _ => check_offsets_exist(group, targets, &known, partial).map(|()| selection),
    }
}

/// A selector without any of the group's `offsets` is mistyped, or names a hidden topic.
fn check_offsets_exist<T>(
    group: &str,
    selectors: &[PartitionSelector],
    offsets: &BTreeMap<TopicPartition, T>,
    partial: Partial,
) -> Result<()> {
    let mut gaps = Vec::new();
    for selector in selectors {
        if !offsets.keys().any(|partition| selector.contains(partition)) {
            let topic = &selector.topic;
            gaps.push(format!(
                "group {group:?} has no offset that you may see in the selected partitions of {topic:?}"
            ));
        }
    }
    partial.check("the command would skip a topic", &gaps)
}

fn explain(error: Error, group: &str) -> anyhow::Error {
    match error.code() {
        Some(ErrorCode::NON_EMPTY_GROUP | ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC) => anyhow::anyhow!(
            "group {group:?} has members; stop them first (`tidelog group describe {group}` shows them)"
        ),
        Some(ErrorCode::GROUP_ID_NOT_FOUND) => anyhow::anyhow!(
            "group {group:?} does not exist; `tidelog group list` shows the existing groups"
        ),
        _ => error.into(),
    }
}

//! `tidelog queue create`, `alter`, `purge` and `delete`, for declared queues.

use super::targets;
use crate::color::plain;
use crate::dry_run::{DryRun, effects, would};
use crate::output::name_value;
use crate::units::milliseconds;
use anyhow::{Context as _, Result, bail};
use clap::{ArgGroup, Args};
use serde_json::json;
use std::io::{IsTerminal as _, Write};
use std::time::Duration;
use tidelog_client::{Admin, DeclaredQueue, ErrorCode, QueueDeletion, QueueSettings};
use tidelog_ops::holders::deletes_consumed;
use tidelog_ops::plan::broker::EFFECTS_UNKNOWN;
use tidelog_ops::plan::group;
use tidelog_ops::plan::queue::{MESSAGES_DISCARDED, QueueChange, effects_on_queues, plan};
use tidelog_ops::queue::{QueueDescription, declaration};
use tidelog_ops::queue_declaration::conflict;
use tidelog_values::units::plain_number;

#[derive(Debug, Args)]
struct Settings {
    /// Deliver no record earlier than this after it was sent, such as 30s
    #[arg(long, value_name = "DURATION", value_parser = milliseconds)]
    delay: Option<u64>,
    /// Deliver higher priorities first, from 0 up to this one; needs one partition
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    max_priority: Option<u8>,
    /// Deliver no record later than this after it was sent, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = milliseconds)]
    ttl: Option<u64>,
    /// Deliver the records of each key one at a time, in order
    #[arg(long)]
    ordered: bool,
    /// Send rejected, expired and undeliverable records to this queue. By default, rejected and
    /// undeliverable records go to QUEUE.dlq
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    dead_letter_queue: Option<String>,
    /// Set a queue setting, such as delivery.limit=5. Can be repeated
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = assignment)]
    config: Vec<(String, String)>,
}

fn is_target(setting: &str) -> bool {
    setting.starts_with("dead.letter.")
}

/// Durations and sizes may have units.
fn assignment(text: &str) -> Result<(String, String), String> {
    let (name, value) = name_value(text)?;
    let number = plain_number(&name, &value).map_err(|error| error.to_string())?;
    Ok((name, number.map_or(value, |number| number.to_string())))
}

impl Settings {
    fn sets_target(&self) -> bool {
        self.dead_letter_queue.is_some() || self.config.iter().any(|(name, _)| is_target(name))
    }

    fn changes(&self) -> QueueSettings {
        let mut settings = QueueSettings::default();
        for (name, value) in &self.config {
            settings = settings.with(name, value);
        }
        if let Some(ms) = self.delay {
            settings = settings.with_delay(Duration::from_millis(ms));
        }
        if let Some(priority) = self.max_priority {
            settings = settings.with_max_priority(priority);
        }
        if let Some(ms) = self.ttl {
            settings = settings.with_ttl(Duration::from_millis(ms));
        }
        if let Some(queue) = &self.dead_letter_queue {
            settings = settings
                .with("dead.letter.exchange", "")
                .with("dead.letter.routing.key", queue);
        }
        if self.ordered {
            settings = settings.with_ordered(true);
        }
        settings
    }
}

#[derive(Debug, Args)]
pub struct Create {
    /// Name of the queue, its share group and its topic
    name: String,
    /// Number of partitions of a new topic
    #[arg(long, short, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// Subscribe to this topic: deliver the records that are produced to it from now on
    #[arg(long, value_name = "TOPIC", conflicts_with = "partitions")]
    topic: Option<String>,
    /// Deliver only the records whose headers match this SQL selector
    #[arg(long, value_name = "SELECTOR", requires = "topic")]
    filter: Option<String>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    dry_run: DryRun,
}

impl Create {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let settings = self.settings.changes();
        let (name, filter) = (&self.name, self.filter.as_deref());
        if self.dry_run.is_on() {
            let (partitions, topic, settings) = (self.partitions, self.topic.as_deref(), &settings);
            let plan = plan(
                admin,
                name,
                QueueChange::Create {
                    partitions,
                    topic,
                    filter,
                    settings,
                },
            )
            .await?;
            would(json, &format!("create queue {name}"))?;
            return effects(json, &plan);
        }
        if let Some(reason) = conflict(admin, name, self.topic.as_ref().unwrap_or(name)).await {
            bail!(reason);
        }
        let (queue, is_new) = match &self.topic {
            Some(topic) => (admin.create_subscription(name, topic, filter, &settings)).await?,
            None => admin.create_queue(name, self.partitions, &settings).await?,
        };
        if self.settings.sets_target() {
            targets::warn_if_missing(admin, &queue.name).await;
        }
        let done = if is_new { "created" } else { "kept" };
        print_result(json, &queue.name, done, None)
    }
}

const CHANGES: [&str; 7] = [
    "dead_letter_queue",
    "delay",
    "max_priority",
    "ttl",
    "ordered",
    "config",
    "delete_config",
];

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("changes").args(CHANGES).multiple(true).required(true))]
pub struct Alter {
    /// Queue name
    group: String,
    #[command(flatten)]
    settings: Settings,
    /// Turn a queue setting off, such as delay.ms. Can be repeated
    #[arg(long, value_name = "NAME")]
    delete_config: Vec<String>,
    /// Allow a change that discards records which the queue has now, such as a lower max.length
    #[arg(long)]
    allow_data_loss: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

impl Alter {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let (name, mut changes) = (&self.group, self.settings.changes());
        for setting in &self.delete_config {
            changes = changes.without(setting);
        }
        if self.dry_run.is_on() || !self.allow_data_loss {
            let plan = explained(name, plan(admin, name, QueueChange::Alter(&changes)).await)?;
            // A broker of the previous release makes no plan.
            let may_discard = changes.encoded().iter().any(|it| match &it.value {
                Some(_) => it.name.starts_with("max.length"),
                None => ["former.policies", "dead.letter.exchange"].contains(&it.name.as_str()),
            });
            let losses = plan.harms().filter(|it| {
                it.code == MESSAGES_DISCARDED || (it.code == EFFECTS_UNKNOWN && may_discard)
            });
            let losses = Vec::from_iter(losses.map(|it| it.text.as_str())).join("; ");
            if !losses.is_empty() && !self.allow_data_loss {
                bail!(
                    "queue {name:?} was not altered, because {losses}; add --allow-data-loss to accept that"
                );
            }
            if self.dry_run.is_on() {
                would(
                    json,
                    &format!("alter {}", with_contents(admin, name).await?),
                )?;
                return effects(json, &plan);
            }
        }
        explained(&self.group, admin.alter_queue(&self.group, &changes).await)?;
        if self.settings.sets_target() || self.delete_config.iter().any(|name| is_target(name)) {
            targets::warn_if_missing(admin, &self.group).await;
        }
        print_result(json, &self.group, "altered", None)
    }
}

#[derive(Debug, Args)]
pub struct Purge {
    /// Queue name
    group: String,
    /// Also discard the dead letters that wait for their target
    #[arg(long)]
    dead_letters: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

impl Purge {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        if self.dry_run.is_on() {
            let change = QueueChange::Purge {
                includes_dead_letters: self.dead_letters,
            };
            let plan = explained(&self.group, plan(admin, &self.group, change).await)?;
            let queue = described(admin, &self.group).await?;
            would(
                json,
                &format!("purge {}", contents(&queue, self.dead_letters)),
            )?;
            return effects(json, &plan);
        }
        let purged = match self.dead_letters {
            true => admin.purge_queue_with_dead_letters(&self.group).await,
            false => admin.purge_queue(&self.group).await,
        };
        let removed = explained(&self.group, purged)?;
        print_result(json, &self.group, "purged", Some(removed))
    }
}

#[derive(Debug, Args)]
pub struct Delete {
    /// Queue name
    group: String,
    /// Fail if records are waiting
    #[arg(long)]
    if_empty: bool,
    /// Fail if the queue has consumers
    #[arg(long)]
    if_unused: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

impl Delete {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let conditions = QueueDeletion {
            if_empty: self.if_empty,
            if_unused: self.if_unused,
        };
        let name = &self.group;
        let topic = declaration(admin, name).await.map(|queue| queue.topic);
        if self.dry_run.is_on() {
            return self.preview(admin, conditions, json).await;
        }
        targets::warn_of_lost_targets(
            &effects_on_queues(admin, name, QueueChange::Delete(conditions)).await,
        );
        let records = match admin.delete_queue(name, conditions).await {
            Err(error)
                if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) && topic.is_none() =>
            {
                let records = self.delete_share_group(admin).await?;
                return print_kept(json, name, records, "its topics keep their records");
            }
            deleted => explained(name, deleted)?,
        };
        // Scripts rely on the line that the deletion of a subscription prints.
        let topic = topic.filter(|topic| topic == name || std::io::stdout().is_terminal());
        if let Some(topic) = topic
            && (admin.existing_topics(std::slice::from_ref(&topic)).await)
                .is_ok_and(|found| !found.is_empty())
        {
            let fate = match deletes_consumed(admin, &topic).await {
                Ok(false) => "keeps its records",
                Ok(true) => "stays, and deletes the records that all other readers have finished",
                Err(_) => "stays",
            };
            return print_kept(json, name, records, &format!("topic {topic} {fate}"));
        }
        print_result(json, name, "deleted", Some(records))
    }

    async fn preview(&self, admin: &Admin, conditions: QueueDeletion, json: bool) -> Result<()> {
        let name = &self.group;
        let queue = super::status::describe(admin, name).await?;
        let plan = match queue.declared {
            Some(_) => plan(admin, name, QueueChange::Delete(conditions)).await?,
            None => {
                self.check_share_group(&queue)?;
                let partitions = Vec::from_iter(queue.partitions.keys().cloned());
                group::deletion(admin, &queue.description, &partitions).await?
            }
        };
        let depth = queue
            .depth()
            .map_or("unknown".to_owned(), |depth| depth.to_string());
        would(
            json,
            &format!("delete queue {name}; unfinished records: {depth}"),
        )?;
        effects(json, &plan)
    }

    /// Deletes a share group that was not declared, and returns its depth.
    async fn delete_share_group(&self, admin: &Admin) -> Result<u64> {
        let queue = super::status::describe(admin, &self.group).await?;
        let depth = self.check_share_group(&queue)?;
        admin.delete_group(&self.group).await?;
        Ok(depth)
    }

    /// Applies the conditions to a share group that was not declared, and returns its depth.
    fn check_share_group(&self, queue: &QueueDescription) -> Result<u64> {
        let (name, depth) = (&self.group, queue.depth().unwrap_or(0).max(0) as u64);
        if self.if_empty && (depth > 0 || !queue.partition_errors.is_empty()) {
            bail!("queue {name:?} is not empty, or some of its partitions are unavailable");
        }
        if !queue.description.members.is_empty() {
            bail!("queue {name:?} is in use; stop its workers first");
        }
        Ok(depth)
    }
}

/// Reports the deletion of a queue whose topics stay.
fn print_kept(json: bool, name: &str, records: u64, kept: &str) -> Result<()> {
    if json {
        return print_result(json, name, "deleted", Some(records));
    }
    let line = format!("deleted queue {name}; unfinished records: {records}; {kept}");
    Ok(writeln!(std::io::stdout().lock(), "{}", plain(&line))?)
}

/// Names a declared queue with the number of its records, for a dry run.
pub async fn with_contents(admin: &Admin, name: &str) -> Result<String> {
    Ok(contents(&described(admin, name).await?, true))
}

async fn described(admin: &Admin, name: &str) -> Result<DeclaredQueue> {
    admin
        .describe_queue(name)
        .await?
        .with_context(|| not_declared(name))
}

fn contents(queue: &DeclaredQueue, has_dead_letters: bool) -> String {
    let name = &queue.name;
    match queue.counts {
        Some(counts) => {
            let dead_letters = counts.waiting_dead_letters * u64::from(has_dead_letters);
            let waiting = counts.ready + counts.delayed + dead_letters;
            format!("queue {name}; waiting records: {waiting}")
        }
        None => format!("queue {name}"),
    }
}

pub fn not_declared(name: &str) -> String {
    format!(
        "queue {name:?} is not declared; `tidelog queue create` declares a queue, and `tidelog \
         group` manages other share groups"
    )
}

pub fn explained<T>(name: &str, result: tidelog_client::Result<T>) -> Result<T> {
    match result {
        Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => {
            bail!(not_declared(name))
        }
        result => Ok(result?),
    }
}

pub fn print_result(json: bool, name: &str, done: &str, records: Option<u64>) -> Result<()> {
    let mut line = json!({"queue": name, "done": done});
    let mut text = format!("{done} queue {}", plain(name));
    if let Some(records) = records {
        line["records"] = records.into();
        text += &format!("; records removed: {records}");
    }
    let shown = if json { line.to_string() } else { text };
    Ok(writeln!(std::io::stdout().lock(), "{shown}")?)
}

//! `tidelog topic erase`: removes selected records from all copies in the cluster.

use super::copy::plain_error;
use crate::color::{cell, plain_json};
use crate::output::Target;
use crate::progress::ProgressLine;
use crate::selection::{CONTENTS, Selection, schemas};
use crate::units;
use anyhow::{Context as _, Result, bail, ensure};
use clap::{ArgGroup, Args};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{Write as _, stdout};
use std::time::Duration;
use tidelog_client::Admin;
use tidelog_ops::erase::{self, ErasureResponse, Found, Progress, Report, Selector};
use tidelog_ops::numbers::counted;
use tokio::time::{Instant, sleep};

const POLL_MIN: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[command(group(ArgGroup::new(CONTENTS).multiple(true)))]
pub struct EraseCommand {
    /// Topic with the records
    name: String,
    #[command(flatten)]
    selection: Selection,
    /// Erase the matching records, and succeed, although a condition cannot decode others
    #[arg(long)]
    skip_undecodable: bool,
    /// Proceed without a selection or a match, to remove from all files the records that are deleted already
    #[arg(long)]
    remnants: bool,
    /// Erase the records instead of only showing the plan. This cannot be undone
    #[arg(long)]
    execute: bool,
    /// Only show the plan; this is the default
    #[arg(long = "dry-run", conflicts_with = "execute")]
    _dry_run: bool,
    /// Only report on the topic's unfinished erasures
    #[arg(long, conflicts_with_all = [CONTENTS, "execute", "remnants", "since", "until", "partition"])]
    status: bool,
    /// Stop waiting for the standby with this cluster id, which no longer exists
    #[arg(
        long,
        value_name = "ID",
        requires = "status",
        allow_hyphen_values = true
    )]
    forget_standby: Option<String>,
    /// How long to wait for the last copy. The default is 60 seconds, and 0 with --status
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    wait: Option<u64>,
}

impl EraseCommand {
    pub async fn run(self, admin: &Admin, options: &Target) -> Result<()> {
        let (name, is_json) = (&self.name, options.json());
        if self.status {
            if let Some(id) = &self.forget_standby {
                erase::forget_standby(admin, id).await?;
            }
            if erase::unfinished(admin, name).await?.is_empty() {
                admin.describe_topic(name).await?;
            }
            let report = self
                .await_end(admin, self.wait.unwrap_or(0), is_json)
                .await?;
            return self.print_result(&report, None, is_json);
        }
        let criteria = self.selection.criteria()?;
        ensure!(
            criteria.names_records() || self.remnants,
            "the selection is empty; add --key, --header, --where, --since, --until or --offsets, or use \
             `tidelog topic delete-records` for all records"
        );
        let topic = admin.describe_topic(name).await?;
        let (facts, client) = (erase::check(admin, name).await?, options.client()?);
        let selector = Selector::new(
            (admin, &client),
            (&topic, &facts),
            (criteria, schemas(options)),
        );
        let line = ProgressLine::new();
        let found = selector
            .find(&|percent| line.show(&format!("searching: {percent} %")))
            .await;
        drop(line);
        let found = found.map_err(plain_error)?;
        self.print_plan(&found, &facts, is_json)?;
        self.check(&found, &facts)?;
        if !self.execute {
            eprintln!("tidelog: nothing was erased; add --execute");
            return Ok(());
        }
        let ordered = erase::order(admin, &found).await;
        ordered.context("the cluster has not confirmed the order; the same command repeats it")?;
        let report = self
            .await_end(admin, self.wait.unwrap_or(60), is_json)
            .await?;
        let records = found.records.values().sum::<u64>() + found.earlier_values;
        self.print_result(&report, Some(records), is_json)
    }

    /// Refuses a selection whose erasure would be reported as more than it is.
    fn check(&self, found: &Found, facts: &ErasureResponse) -> Result<()> {
        if let Some(first) = found
            .first_undecodable
            .as_ref()
            .filter(|_| !self.skip_undecodable)
        {
            bail!(
                "nothing was erased, because {} may match too: {first}; select them in another way, or add \
                 --skip-undecodable",
                counted(found.undecodable, "record")
            );
        }
        if found.is_empty() && !self.remnants {
            ensure!(
                facts.unfinished.is_empty(),
                "no record matches, but an earlier erasure is unfinished; `tidelog topic erase {} --status` \
                 says what it waits for",
                self.name
            );
            bail!(
                "no record matches, so nothing was erased; files may still have records that retention, \
                 compaction or a queue has deleted, which --remnants removes"
            );
        }
        Ok(())
    }

    fn print_plan(&self, found: &Found, facts: &ErasureResponse, is_json: bool) -> Result<()> {
        let records: u64 = found.records.values().sum();
        let mut notes = Vec::new();
        if self.skip_undecodable && found.undecodable > 0 {
            notes.push(format!(
                "{} cannot be decoded, and will stay",
                counted(found.undecodable, "record")
            ));
        }
        if found.omits_gaps {
            notes.push("a replica that lags in its compaction keeps superseded values of other keys until then, even if they would match".to_owned());
        }
        notes.extend(
            facts
                .standbys
                .iter()
                .map(|id| format!("standby {id} must confirm")),
        );
        let line = match is_json {
            true => plain_json(json!({"plan": {
                "topic": self.name, "records": records, "partitions": found.records,
                "earlier_values": found.earlier_values, "retained_messages": found.retained_messages,
                "undecodable": found.undecodable, "standbys": facts.standbys,
            }}).to_string()),
            false if found.is_empty() && !self.remnants => String::new(),
            false => {
                let verb = if self.execute { "erasing" } else { "would erase" };
                let (records, partitions) = (counted(records, "record"), found.records.len() as u64);
                let mut line = format!("{verb} {records} in {} of {}", counted(partitions, "partition"), self.name);
                let others = [(found.earlier_values, "earlier value"), (found.retained_messages, "retained MQTT message")];
                for (count, noun) in others.into_iter().filter(|it| it.0 > 0) {
                    line += &format!(", and {}", counted(count, noun));
                }
                line
            }
        };
        let is_refused = found.undecodable > 0 && !self.skip_undecodable;
        if is_json || !(line.is_empty() || is_refused) {
            writeln!(stdout(), "{line}")?;
        }
        notes
            .iter()
            .for_each(|note| eprintln!("tidelog: {}", cell(note)));
        Ok(())
    }

    /// Waits for all erasures of the topic, because a search does not find the records of an earlier one.
    async fn await_end(&self, admin: &Admin, seconds: u64, is_json: bool) -> Result<Report> {
        let (line, began) = (ProgressLine::new(), Instant::now());
        let context = "cannot tell whether the erasure is finished; the cluster continues, and --status reports on it";
        let unfinished = loop {
            let is_late = began.elapsed().as_secs() >= seconds;
            match erase::unfinished(admin, &self.name).await {
                Ok(orders) if orders.is_empty() || is_late => break orders,
                Ok(orders) => {
                    line.show(&cell(&format!("waiting for {}", waits(&orders).join(", "))))
                }
                Err(error) if is_late => return Err(error).context(context),
                Err(_) => {}
            }
            sleep((began.elapsed() / 10).clamp(POLL_MIN, POLL_MAX)).await;
        };
        drop(line);
        let report = erase::report(admin, &self.name).await.context(context)?;
        if unfinished.is_empty() {
            return Ok(report);
        }
        let (waits, reasons) = (waits(&unfinished), reasons(&unfinished, &report));
        if is_json {
            let line = json!({"waiting": waits, "reasons": reasons});
            writeln!(stdout(), "{}", plain_json(line.to_string()))?;
        }
        reasons
            .iter()
            .for_each(|reason| eprintln!("tidelog: {}", cell(reason)));
        bail!(
            "the erasure is not finished, and waits for {}; the cluster finishes it by itself, and \
             `tidelog topic erase {} --status` reports on it",
            waits.join(", "),
            self.name
        )
    }

    /// `erased` is the number of records, if this run has ordered an erasure.
    fn print_result(&self, report: &Report, erased: Option<u64>, is_json: bool) -> Result<()> {
        let mut unreached = vec![
            "backups, and snapshots of the disks".to_owned(),
            "what consumers, routes, dead letters and links of single topics have copied elsewhere"
                .to_owned(),
            "the free blocks of the disks, which are not overwritten".to_owned(),
        ];
        if report.values().any(|it| it.is_tiered) {
            unreached.push("earlier versions that the object store keeps, and the objects that a forced recovery has moved to lost-*".to_owned());
        }
        for (broker, response) in report.iter().filter(|it| !it.1.set_aside.is_empty()) {
            let names = response.set_aside.join(", ");
            unreached.push(format!(
                "the data that broker {broker} has set aside in its data.dir: {names}"
            ));
        }
        let mut out = stdout().lock();
        if is_json {
            let mut line = json!({"topic": self.name, "waiting": [], "not_reached": unreached});
            if let Some(records) = erased {
                (line["done"], line["records"]) = (json!("erased"), json!(records));
            }
            return Ok(writeln!(out, "{}", plain_json(line.to_string()))?);
        }
        let summary = match erased {
            None => format!("topic {} has no unfinished erasure", self.name),
            Some(0) => {
                "no file of this cluster has the records that were deleted before".to_owned()
            }
            Some(records) => format!(
                "erased {}; no file of this cluster has the bytes",
                counted(records, "record")
            ),
        };
        writeln!(out, "{summary}\nan erasure does not reach:")?;
        Ok(unreached
            .iter()
            .try_for_each(|copy| writeln!(out, "  - {}", cell(copy)))?)
    }
}

fn waits(orders: &[Progress]) -> Vec<String> {
    let mut waits = Vec::from_iter(BTreeSet::from_iter(orders.iter().flat_map(Progress::waits)));
    waits.extend(waits.is_empty().then(|| "the controller".to_owned()));
    waits
}

fn reasons(orders: &[Progress], report: &Report) -> BTreeSet<String> {
    let mut reasons = BTreeSet::new();
    for (broker, response) in report {
        reasons.extend(
            response
                .obstacles
                .iter()
                .map(|it| format!("broker {broker}: {it}")),
        );
    }
    for order in orders {
        let absent = order.brokers.iter().filter(|id| !report.contains_key(id));
        reasons.extend(absent.map(|id| {
            format!("broker {id} does not respond; start it, or replace or remove it if it is lost")
        }));
        reasons.extend(order.standbys.iter().map(|id| {
            format!("standby {id} has not confirmed; if it no longer exists, use --status --forget-standby {id}")
        }));
    }
    reasons
}

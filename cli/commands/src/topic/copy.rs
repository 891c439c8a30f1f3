//! `tidelog topic copy`: copies or replays selected records.

use crate::color::{cell, plain_json};
use crate::date_time::rfc3339;
use crate::interrupts::Interrupts;
use crate::output::{Target, addresses};
use crate::progress::ProgressLine;
use crate::selection::{CONTENTS, Selection, schemas};
use crate::units::{self, size};
use anyhow::{Context as _, Error, Result, anyhow, ensure};
use clap::{ArgGroup, Args};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::io::{Write, stdout};
use std::time::Instant;
use tidelog_client::{Admin, Compression, TopicInfo};
use tidelog_ops::copy::{self, Checkpoint, Cluster, Job, Plan, Rate, Request};
use tidelog_ops::numbers::counted;
use tidelog_ops::open_transactions;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new(CONTENTS).multiple(true)))]
pub struct CopyCommand {
    /// Topic to read
    from: String,
    /// Topic to write, which must exist. With --to-header, it gets the records without that header
    #[arg(required_unless_present = "to_header")]
    to: Option<String>,
    /// Write each record to the topic that this header names, such as kafka_dlt-original-topic
    #[arg(long, value_name = "NAME")]
    to_header: Option<String>,
    /// Write to the cluster of this profile
    #[arg(long, value_name = "NAME", requires = "to")]
    to_profile: Option<String>,
    /// Write to the cluster with these brokers, without the source's credentials
    #[arg(long, value_name = "ADDRESSES", requires = "to", value_parser = addresses)]
    to_bootstrap: Option<String>,
    #[command(flatten)]
    selection: Selection,
    /// Leave out the records that a condition cannot decode, instead of failing
    #[arg(long)]
    skip_undecodable: bool,
    /// Give the copies the current time instead of their own
    #[arg(long)]
    new_timestamps: bool,
    /// At most this many records per second, or this size per second, such as 10MB
    #[arg(long, value_parser = rate)]
    rate: Option<Rate>,
    /// Batch compression
    #[arg(
        long,
        short = 'z',
        default_value = "none",
        value_name = "none|gzip|snappy|lz4|zstd"
    )]
    compression: Compression,
    /// Also copy the records that a finished run of the same command has copied
    #[arg(long)]
    again: bool,
    /// Copy the records instead of only showing the plan
    #[arg(long)]
    execute: bool,
    /// Only show the plan; this is the default
    #[arg(long = "dry-run", conflicts_with = "execute")]
    _dry_run: bool,
}

fn rate(text: &str) -> Result<Rate, String> {
    match text
        .parse()
        .map(Rate::Records)
        .or_else(|_| units::bytes(text).map(Rate::Bytes))
    {
        Ok(Rate::Records(0) | Rate::Bytes(0)) | Err(_) => {
            Err("expected a number such as 500, or a size such as 10MB".to_owned())
        }
        rate => rate,
    }
}

/// Keeps the client's error, for which the command has remedies.
pub fn plain_error(error: copy::Error) -> Error {
    match error {
        copy::Error::Client(error) => error.into(),
        copy::Error::Refused(reason) => anyhow!(reason),
    }
}

impl CopyCommand {
    pub async fn run(self, admin: &Admin, options: &Target) -> Result<()> {
        let source = Cluster {
            admin: admin.clone(),
            client: options.client()?,
        };
        let mut elsewhere = None;
        if self.to_profile.is_some() || self.to_bootstrap.is_some() {
            let client =
                Target::elsewhere(self.to_bootstrap.clone(), self.to_profile.clone()).client()?;
            let admin = Admin::new(client.clone())
                .await
                .context("connect to the target's cluster")?;
            elsewhere = Some(Cluster { admin, client });
        }
        let target = elsewhere.as_ref().unwrap_or(&source);
        let topic = admin.describe_topic(&self.from).await?;
        let is_same_topic = self.to.as_ref() == Some(&self.from)
            && target.admin.describe_topic(&self.from).await?.id == topic.id;
        let request = Request {
            target: self.to.clone(),
            header: self.to_header.clone(),
            is_same_cluster: elsewhere.is_none() || is_same_topic,
            criteria: self.selection.criteria()?,
            schemas: schemas(options),
            fingerprint: self.fingerprint(&topic),
            source: topic,
            starts_again: self.again,
            skips_undecodable: self.skip_undecodable,
            keeps_timestamps: !self.new_timestamps,
            compression: self.compression,
            rate: self.rate,
        };
        let mut job = Job::new((&source, target), &request, self.execute)
            .await
            .map_err(plain_error)?;
        let (line, offsets) = (ProgressLine::new(), job.checkpoint.remaining());
        let on_progress =
            |read: u64| line.show(&format!("planning: {} %", 100 * read / offsets.max(1)));
        let plan = job.plan(&on_progress).await.map_err(plain_error)?;
        drop(line);
        self.print_plan(&job, &plan, options.json())?;
        if self.execute {
            self.execute(&mut job, options.json()).await?;
        }
        ensure!(
            job.lost == 0,
            "the copy has a gap: {} were deleted from {} before they were copied",
            counted(job.lost, "offset"),
            self.from
        );
        Ok(())
    }

    /// Covers what decides which records go where. A recreated source is another one.
    fn fingerprint(&self, source: &TopicInfo) -> String {
        let parts = json!([
            source.id,
            source.name,
            self.to_header,
            self.selection.options()
        ]);
        let hash = Sha256::digest(parts.to_string());
        String::from_iter(hash[..6].iter().map(|byte| format!("{byte:02x}")))
    }

    fn print_plan(&self, job: &Job, plan: &Plan, is_json: bool) -> Result<()> {
        let (mut out, mut notes) = (stdout().lock(), Vec::new());
        let checkpoint = &job.checkpoint;
        if checkpoint.copied > 0 {
            notes.push(format!(
                "earlier runs have copied {}; once the copy is finished, --again repeats it",
                counted(checkpoint.copied, "record")
            ));
        }
        if checkpoint.undecodable > 0 {
            notes.push(format!("earlier runs have left out {} that they could not decode; --again reads everything again", counted(checkpoint.undecodable, "record")));
        }
        for (word, time) in [("from", checkpoint.times.0), ("before", checkpoint.times.1)] {
            notes.extend(
                time.and_then(rfc3339)
                    .map(|time| format!("only records {word} {time} are selected")),
            );
        }
        notes.extend(
            open_transactions::listed(&job.hidden)
                .map(|it| format!("open transactions hide {it}, which this run leaves out")),
        );
        if plan.undecodable > 0 {
            notes.push(format!(
                "{} cannot be decoded, and will be left out",
                counted(plan.undecodable, "record")
            ));
        }
        for target in &plan.targets {
            let name = &*target.name;
            if target.has_append_time && !self.new_timestamps {
                notes.push(format!(
                    "topic {name} replaces the timestamps, because it has LogAppendTime"
                ));
            }
            if !target.keeps_partitions && self.to_header.is_none() {
                notes.push(format!("topic {name} has another number of partitions, so keys are hashed as Java's clients do"));
            }
            let bytes = plan.is_exact.then(|| target.bytes.iter().sum::<u64>());
            let records = if plan.is_exact {
                target.records
            } else {
                checkpoint.remaining()
            };
            let line = match is_json {
                true => plain_json(json!({"plan": {"from": self.from, "to": name, "records": records, "exact": plan.is_exact, "bytes": bytes}}).to_string()),
                false => format!(
                    "{} {}{}{} from {} to {name}",
                    if self.execute { "copying" } else { "would copy" },
                    if plan.is_exact { "" } else { "up to " },
                    counted(records, "record"),
                    bytes.map_or_default(|it| format!(" ({})", size(it as i64))),
                    self.from
                ),
            };
            writeln!(out, "{line}")?;
        }
        if plan.targets.is_empty() {
            notes.push("no record is selected".to_owned());
        }
        if !self.execute {
            notes.push("nothing was copied; add --execute".to_owned());
        }
        for note in notes {
            eprintln!("tidelog: {}", cell(&note));
        }
        Ok(())
    }

    async fn execute(&self, job: &mut Job<'_>, is_json: bool) -> Result<()> {
        let (line, began, before) = (ProgressLine::new(), Instant::now(), job.checkpoint.clone());
        let on_commit = |now: &Checkpoint| {
            let percent = 100 - 100 * now.remaining() / before.remaining().max(1);
            line.show(&format!(
                "{percent} %: copied {}",
                counted(now.copied - before.copied, "record")
            ));
        };
        let mut interrupts = Interrupts::new()?;
        let result = tokio::select! {
            result = job.run(&on_commit) => result.map_err(plain_error),
            () = interrupts.next() => Err(anyhow!("interrupted")),
        };
        drop(line);
        let records = job.checkpoint.copied - before.copied;
        if result.is_err() {
            let _ = job.abort().await;
        }
        result.with_context(|| {
            format!(
                "stopped after {}; the same command continues",
                counted(records, "record")
            )
        })?;
        let line = match is_json {
            true => json!({"done": "copied", "records": records, "seconds": began.elapsed().as_secs_f64(), "group": job.name()}).to_string(),
            false => format!("copied {}", counted(records, "record")),
        };
        Ok(writeln!(stdout(), "{line}")?)
    }
}

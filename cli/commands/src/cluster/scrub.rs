//! `tidelog cluster scrub`: has all brokers verify their stored records, and shows their progress.

use crate::color::plain;
use crate::output::{Table, ids};
use crate::partial::Partial;
use crate::units::{self, size};
use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use clap::Args;
use prost::Message as _;
use serde_json::{Value, json};
use std::io::Write;
use std::time::Duration;
use tidelog_client::Admin;
use tidelog_proto_recovery::scrub::{
    Action, Pass, ScrubReport, ScrubRequest, ScrubResponse, TAG, Unrepaired,
};
use tidelog_values::date_time::rfc3339;
use tokio::time::{Instant, sleep};

const OPERATION: &str = "scrub the cluster";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);
/// A wait ends once only brokers remain that have been silent for this long. A restart takes less.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub struct Scrub {
    /// Only show the progress, and start no pass
    #[arg(long)]
    status: bool,
    /// Follow the progress until all passes have ended, or for at most this many seconds
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds, num_args = 0..=1)]
    wait: Option<Option<u64>>,
    /// Let the running passes continue slowly, like scheduled ones
    #[arg(long, conflicts_with_all = ["status", "wait"])]
    slow_down: bool,
    #[command(flatten)]
    partial: Partial,
}

impl Scrub {
    pub async fn run(&self, admin: &Admin, json: bool) -> Result<()> {
        let action = match (self.status, self.slow_down) {
            (true, _) => Action::Describe,
            (_, true) => Action::SlowDown,
            _ => Action::Start,
        };
        // A broker that returns meanwhile has not got the request.
        let unreached = match action {
            Action::Describe => Vec::new(),
            change => call(admin, change).await?.silent,
        };
        let mut response = call(admin, Action::Describe).await?;
        if let Some(seconds) = self.wait {
            response = follow(admin, response, seconds.map(Duration::from_secs)).await?;
        }
        let mut out = std::io::stdout().lock();
        match json {
            true => writeln!(out, "{}", to_json(&response))?,
            false => print_text(&response, &mut out)?,
        }
        let damaged = brokers(&response, |report| !report.unrepaired.is_empty());
        if !damaged.is_empty() {
            bail!(
                "damage remains on broker {}; see docs/runbooks/damaged-files.md",
                ids(&damaged)
            );
        }
        let running = brokers(&response, |report| report.running.is_some());
        if self.wait.is_some() && !running.is_empty() {
            bail!("broker {} is still scrubbing", ids(&running));
        }
        if !json && !running.is_empty() {
            writeln!(
                out,
                "\n`tidelog cluster scrub --status --wait` follows the progress."
            )?;
        }
        self.partial
            .check("the scrub is incomplete", &gaps(&response, unreached))
    }
}

/// Returns the state once the passes have ended, or `limit` has passed.
async fn follow(
    admin: &Admin,
    mut response: ScrubResponse,
    limit: Option<Duration>,
) -> Result<ScrubResponse> {
    let began = Instant::now();
    let (mut noticed, mut heard) = (began, began);
    let mut awaited = brokers(&response, |report| report.running.is_some());
    loop {
        let passes = Vec::from_iter(response.brokers.iter().filter_map(|report| report.running));
        awaited.retain(|id| {
            !response
                .brokers
                .iter()
                .any(|r| r.broker == *id && r.running.is_none())
        });
        if !passes.is_empty() {
            heard = Instant::now();
        }
        let is_late = limit.is_some_and(|limit| began.elapsed() >= limit);
        if awaited.is_empty() || is_late || heard.elapsed() >= SILENCE_MAX {
            return Ok(response);
        }
        if noticed.elapsed() >= NOTICE_INTERVAL {
            noticed = Instant::now();
            let sum = |bytes: fn(&Pass) -> u64| size(passes.iter().map(bytes).sum::<u64>() as i64);
            eprintln!(
                "waiting for broker {}: {} verified, {} to go",
                ids(&awaited),
                sum(|pass| pass.verified_bytes),
                sum(|pass| pass.remaining_bytes)
            );
        }
        sleep(POLL_INTERVAL).await;
        response = call(admin, Action::Describe).await?;
    }
}

async fn call(admin: &Admin, action: Action) -> Result<ScrubResponse> {
    let request = ScrubRequest {
        action: action.into(),
    };
    let (field, is_read) = (request.encode_to_vec().into(), action == Action::Describe);
    let response = admin.call_tagged(OPERATION, is_read, (TAG, field), |it| read(it).map(drop));
    let response = response.await?;
    Ok(read(&response.context(
        "the controller is not Tidelog, or must be upgraded first",
    )?)?)
}

fn read(field: &Bytes) -> tidelog_client::Result<ScrubResponse> {
    super::decode(OPERATION, field, |it| (it.error_code, &it.error_message))
}

fn brokers(response: &ScrubResponse, is_wanted: impl Fn(&ScrubReport) -> bool) -> Vec<i32> {
    let wanted = response.brokers.iter().filter(|report| is_wanted(report));
    wanted.map(|report| report.broker).collect()
}

fn gaps(response: &ScrubResponse, mut silent: Vec<i32>) -> Vec<String> {
    silent.extend(&response.silent);
    silent.sort_unstable();
    silent.dedup();
    let silent = silent.iter().map(|broker| {
        format!("broker {broker} is down, has not responded, or must be upgraded first")
    });
    let skipped = response.brokers.iter().filter_map(|report| {
        let count = report.running.or(report.ended)?.skipped_replicas;
        let broker = report.broker;
        (count > 0).then(|| format!("broker {broker} could not read {count} replicas; see its log"))
    });
    silent.chain(skipped).collect()
}

fn to_json(response: &ScrubResponse) -> Value {
    let pass = |pass: Pass| {
        json!({
            "began_ms": pass.began_ms, "ended_ms": pass.ended_ms, "requested": pass.is_requested,
            "verified_bytes": pass.verified_bytes, "remaining_bytes": pass.remaining_bytes,
            "skipped_replicas": pass.skipped_replicas,
        })
    };
    let damage = |damage: &Unrepaired| match damage.topic.is_empty() {
        true => json!({ "topic": null, "partition": null, "offset": null }),
        false => json!({
            "topic": damage.topic, "partition": damage.partition, "offset": damage.offset,
        }),
    };
    let broker = |report: &ScrubReport| {
        json!({
            "id": report.broker, "running": report.running.map(pass),
            "ended": report.ended.map(pass), "overdue": report.is_overdue,
            "repaired": report.repaired,
            "unrepaired": Vec::from_iter(report.unrepaired.iter().map(damage)),
        })
    };
    json!({
        "brokers": Vec::from_iter(response.brokers.iter().map(broker)),
        "silent_brokers": response.silent,
    })
}

fn print_text(response: &ScrubResponse, out: &mut impl Write) -> Result<()> {
    let mut table = Table::new([
        "BROKER",
        "PASS",
        "BEGAN",
        "VERIFIED",
        "REMAINING",
        "REPAIRED",
        "UNREPAIRED",
    ]);
    let mut places = Table::new(["BROKER", "PARTITION", "OFFSET"]);
    for report in &response.brokers {
        let pass = report.running.or(report.ended);
        let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let state = match pass {
            None => "none yet",
            Some(pass) if pass.ended_ms.is_some() => "ended",
            Some(pass) if pass.is_requested => "running",
            Some(_) => "running slowly",
        };
        table.row([
            report.broker.to_string(),
            format!(
                "{state}{}",
                if report.is_overdue { ", overdue" } else { "" }
            ),
            cell(pass.and_then(|pass| rfc3339(pass.began_ms))),
            cell(pass.map(|pass| size(pass.verified_bytes as i64))),
            cell(pass.map(|pass| size(pass.remaining_bytes as i64))),
            report.repaired.to_string(),
            report.unrepaired.len().to_string(),
        ]);
        for damage in report.unrepaired.iter().filter(|it| !it.topic.is_empty()) {
            places.row([
                report.broker.to_string(),
                plain(&format!("{}-{}", damage.topic, damage.partition)),
                damage.offset.to_string(),
            ]);
        }
    }
    table.print(out)?;
    let mut all = response.brokers.iter().flat_map(|r| &r.unrepaired);
    if all.any(|damage| !damage.topic.is_empty()) {
        writeln!(out, "\nDamage that remains:")?;
        places.print(out)?;
    }
    Ok(())
}

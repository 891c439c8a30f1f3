//! `tidelog-jepsen life`: plays an operator's years against real brokers in three racks, under a
//! light load and with shortened periods.
//!
//! - Environment: `site` has the machines, `certificates` their TLS files, and `addresses` tells
//!   clients where they are.
//! - Events: `schedule` derives them from the seed, and `events` plays them with the procedures of
//!   the `operator`, who runs each `command` of the guides.
//! - Observations: the `probe` writes to every partition, while the `observer` reads the status and
//!   scrapes the metrics for the `alerts`. `usage` measures the brokers.
//! - Checks: `settling` waits after an event, and `inspection` then applies [`crate::check::life`]
//!   and the checkers of the history. `report` lists what has failed.
//!
//! [`tight`] plays shorter lives, whose resources the seed draws.

mod addresses;
mod alerts;
mod certificates;
mod command;
mod events;
mod inspection;
mod observer;
mod operator;
mod probe;
mod report;
mod schedule;
mod settling;
mod site;
pub mod tight;
mod usage;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::Instant;

use super::clients::{Client, Clients};
use super::final_reads::LAST_READER;
use super::readers::Reader;
use super::{Run, TRANSFERRED, transfers};
use crate::check::life::status::Condition;
use alerts::Alerts;
use command::Cli;
use inspection::Inspector;
use observer::Observer;
use operator::Operator;
pub use report::Report;
use schedule::Schedule;
pub use schedule::{EventKind, Script};
use site::Site;

/// The options of a life.
pub struct Options {
    pub seed: u64,
    pub script: Script,
    pub binary: PathBuf,
    pub promtool: PathBuf,
    /// The directory for logs, disks and the report.
    pub dir: PathBuf,
}

/// Plays a life and checks it. Everything that it started is stopped when it returns or is dropped.
///
/// # Errors
/// Fails if the cluster cannot be formed. Failed checks are in the report.
pub async fn run(options: &Options) -> Result<Report> {
    let mut operator = prepare(options).await?;
    operator.report.begin(0, "a new cluster".to_owned());
    operator.form_cluster().await.context("form the cluster")?;
    let observer = Arc::clone(&operator.observer);
    let clients = Clients::start_light(&observer.run, &observer.recorder, probe::PARTITIONS);
    let observations = observer.start();
    let mut inspector = Inspector::default();
    inspector.inspect(&mut operator).await?;
    let began = Instant::now();
    let mut has_ended_early = false;
    for event in Schedule::new(options.seed, &options.script) {
        let is_over = |duration| began.elapsed() >= duration;
        if has_ended_early
            || matches!(options.script, Script::Random { duration, .. } if is_over(duration))
        {
            break;
        }
        observer.declare(Condition::Disturbed);
        operator
            .report
            .begin(observer.recorder.now_ms(), event.to_string());
        let played = match operator.play(&event).await {
            Ok(()) => inspector.inspect(&mut operator).await,
            Err(error) => Err(error),
        };
        has_ended_early = played.is_err();
        operator.expect("procedure", played.context("the life ends here"));
        inspector.review(&mut operator, Some(event.kind)).await?;
        write_files(&mut operator)?;
    }
    drop(observations);
    operator
        .report
        .begin(observer.recorder.now_ms(), "the final reads".to_owned());
    for failure in clients.end().await {
        operator.fail("history", failure);
    }
    let read = read_everything(&observer).await;
    operator.expect("history", read.context("the final read failed"));
    if !has_ended_early {
        inspector.forget_comparisons();
        inspector.compare_replicas(&mut operator).await;
    }
    let history = observer.recorder.observed().history.to_json_lines();
    fs::write(options.dir.join("history.jsonl"), history).context("write history.jsonl")?;
    inspector.check_history(&mut operator, true).await?;
    inspector.review(&mut operator, None).await?;
    write_files(&mut operator)?;
    Ok(operator.report)
}

async fn prepare(options: &Options) -> Result<Operator> {
    let site = Site::create(options).await?;
    let mut report = Report::default();
    report.seed = options.seed;
    let unknown = site.unknown_settings.iter();
    report
        .skipped
        .extend(unknown.map(|name| format!("{name}: the binary lacks this setting")));
    let alerts = Alerts::create(&options.promtool, &options.dir).await;
    if let Err(error) = &alerts {
        let remedy = "install promtool (Debian: apt install prometheus), or pass --promtool";
        report
            .skipped
            .push(format!("the alert rules: {error:#}; {remedy}"));
    }
    for line in &report.skipped {
        println!("skipped {line}");
    }
    let run = Run {
        bootstrap: addresses::BOOTSTRAP.to_owned(),
        large_batches: false,
        duration: Duration::ZERO,
        is_tiered: false,
        is_relayed: false,
        replicas: super::BROKERS as i16,
        connector: Some(site.addresses.clone()),
    };
    let observer = Observer {
        run: Arc::new(run),
        recorder: Arc::default(),
        cli: Cli {
            binary: options.binary.clone(),
            addresses: Arc::clone(&site.addresses),
        },
        alerts: alerts.ok(),
        timeline: Default::default(),
    };
    Ok(Operator {
        site,
        observer: Arc::new(observer),
        report,
        clocks_right_ms: 0,
    })
}

/// Reads the topics of the workloads from their beginnings.
async fn read_everything(observer: &Observer) -> Result<()> {
    let client = |process, topic: &str| Client {
        run: Arc::clone(&observer.run),
        recorder: Arc::clone(&observer.recorder),
        stop: Arc::default(),
        process,
        topic: topic.to_owned(),
        partitions: probe::PARTITIONS,
        group: None,
        pause: Duration::ZERO,
    };
    for (process, topic) in (LAST_READER + 1..).zip(probe::KEPT) {
        Reader(client(process, topic)).read_all(None).await?;
    }
    transfers::last_snapshot(&client(LAST_READER, TRANSFERRED)).await
}

/// Writes `report.txt` and `status.json` after each event, so that an interrupted run leaves them.
fn write_files(operator: &mut Operator) -> Result<()> {
    let (dir, timeline) = (operator.site.dir(), operator.observer.timeline());
    operator.report.set_coverage(&timeline);
    fs::write(dir.join("status.json"), serde_json::to_string(&*timeline)?)?;
    fs::write(dir.join("report.txt"), operator.report.to_string()).context("write report.txt")
}

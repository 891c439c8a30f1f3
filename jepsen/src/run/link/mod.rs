//! A run with two clusters and a link that copies everything. Under faults, the `operator` alternates
//! promotions with failovers, and reverses the link after each, while clients try both sites.
//!
//! `sites` has the brokers and their faults. `clients` writes to the `topics`; `queue` and `schemas`
//! are the other workloads.

mod clients;
mod operator;
mod queue;
mod schemas;
mod sites;
mod topics;

use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::clients::Client;
use super::random::Random;
use crate::check::link::{LinkHistory, Log, ReportKind, Site, Write};
use crate::history::{Kind, ProcessId};
use operator::Operator;
use sites::Sites;

/// The pause between two descriptions of the link.
const WATCH_PAUSE: Duration = Duration::from_millis(700);
/// Longer than a leader keeps the messages of a consumer that has vanished.
const DRAIN_LIMIT: Duration = Duration::from_secs(90);

fn client(operator: &Operator<'_>, site: Site, stop: &Arc<AtomicBool>) -> Client {
    Client {
        run: Arc::clone(&operator.runs[site]),
        recorder: Arc::clone(&operator.recorder),
        stop: Arc::clone(stop),
        process: site as ProcessId,
        topic: String::new(),
        partitions: 1,
        group: None,
        pause: Duration::ZERO,
    }
}

/// Creates everything on site 0, and waits for its copy, so that no client creates it on site 1.
async fn set_up(operator: &Operator<'_>) -> Result<()> {
    let client = client(operator, 0, &Arc::default());
    let create = async || {
        topics::create(&client.run).await?;
        topics::enable_tiering(&client.run).await?;
        queue::declare(&client).await?;
        let write = schemas::register(&client, &mut Random::new(0)).await;
        let is_registered = write.outcome == Kind::Ok;
        operator.history.borrow_mut().writes.push(write);
        ensure!(
            is_registered,
            "cannot register a schema: {:?}",
            operator.recorder.observed().errors
        );
        Ok(())
    };
    operator.repeat("site 0: set up", create).await?;
    let words = "create standby --source other --everything";
    operator.change(1, words, None).await?;
    operator.catch_up().await
}

/// Each site has a writer for each log, and a transactional one.
fn start_writers(
    operator: &Operator<'_>,
    random: &mut Random,
    stop: &Arc<AtomicBool>,
) -> JoinSet<Vec<Write>> {
    let mut writers = JoinSet::new();
    for site in [0, 1] {
        let client = client(operator, site, stop);
        for log in [&topics::TRANSACTED[..], &[Log::Compacted, Log::Tiered]].concat() {
            writers.spawn(clients::produce(client.clone(), vec![log]));
        }
        writers.spawn(clients::produce(client.clone(), topics::TRANSACTED.into()));
        writers.spawn(queue::publish(client.clone(), Random::new(random.number())));
        let random = Random::new(random.number());
        writers.spawn(schemas::register_until_stopped(client, random));
    }
    writers
}

async fn inject_faults(
    operator: &Operator<'_>,
    sites: &RefCell<Sites>,
    mut random: Random,
    end: Instant,
) -> Result<()> {
    loop {
        sleep(Duration::from_millis(random.between(1000, 8000))).await;
        while operator.is_stalled() {
            sleep(WATCH_PAUSE).await;
        }
        if Instant::now() >= end {
            return Ok(());
        }
        operator.log(&sites.borrow_mut().inject(&mut random)?);
        sleep(Duration::from_millis(random.between(500, 7000))).await;
        sites.borrow_mut().heal()?;
        operator.log("healed");
    }
}

/// Collects the link's reports, and never returns.
async fn watch(operator: &Operator<'_>) -> Result<()> {
    loop {
        // A lag is no error, and an unreachable standby reports nothing.
        let _ = operator.expect_no_lag().await;
        sleep(WATCH_PAUSE).await;
    }
}

/// Waits for the consumers and the standby, reads both sites, and compares all six replicas.
async fn read_everything(operator: &Operator<'_>) -> Result<()> {
    let active = &operator.runs[1 - operator.standby()];
    // This read ends once the last transaction has its markers.
    let read = async || topics::read(active, topics::ends(active).await?).await;
    let mut messages = operator.repeat("read the active site", read).await?;
    messages.retain(|record| record.log == Log::Queue);
    let deadline = Instant::now() + DRAIN_LIMIT;
    while !messages.is_empty() && Instant::now() < deadline {
        sleep(WATCH_PAUSE).await;
        let consumed = queue::consumed(&operator.recorder);
        messages.retain(|message| !consumed.contains(&message.value));
    }
    operator.verify().await?;
    let describe = async || operator.expect_no_lag().await;
    operator.repeat("wait for a lag of 0", describe).await?;
    let ends = async || topics::ends(active).await;
    let ends = operator.repeat("list the ends", ends).await?;
    for (site, run) in operator.runs.iter().enumerate() {
        let read = async || {
            let mut records = topics::read(run, ends.clone()).await?;
            records.extend(schemas::read(run).await?);
            Ok(records)
        };
        let records = operator.repeat(&format!("site {site}: read"), read).await?;
        operator.history.borrow_mut().records[site] = records;
    }
    let addresses = operator.runs.iter().flat_map(|it| it.bootstrap.split(','));
    if let Err(error) = topics::compare_replicas(&Vec::from_iter(addresses), &ends).await {
        operator.failures.borrow_mut().push(format!("{error:#}"));
    }
    Ok(())
}

/// Prints what the run has exercised, and returns what it should have but has not.
fn summarize(history: &LinkHistory, dir: &Path) -> Vec<String> {
    let mut gaps = Vec::new();
    for site in [0, 1] {
        let mut counts = Vec::new();
        for log in [
            Log::Plain(0),
            Log::Compacted,
            Log::Tiered,
            Log::Queue,
            Log::Schemas,
        ] {
            let is_counted = |write: &&Write| {
                write.site == site && write.outcome == Kind::Ok && write.positions[0].0 == log
            };
            let count = history.writes.iter().filter(is_counted).count();
            counts.push((topics::partition_of(log).0, count));
        }
        println!("site {site} acknowledged {counts:?}");
        if counts.iter().all(|(_, count)| *count == 0) {
            gaps.push(format!("site {site} was never writable"));
        }
    }
    if !(0..2).any(|site| topics::has_objects(&dir.join(format!("site-{site}")))) {
        gaps.push("no site has uploaded a segment".to_owned());
    }
    let planned = history.switches.iter().filter(|it| it.is_planned).count();
    let reports = |kind| history.reports.iter().filter(|it| it.kind == kind).count();
    println!(
        "{planned} promotions, {} failovers, {} reports of no lag, {} successful checks, {} messages consumed",
        history.switches.len() - planned,
        reports(ReportKind::NoLag),
        reports(ReportKind::Check),
        history.consumed.len(),
    );
    gaps
}

/// Runs the test, and returns its anomalies and failures. The history and logs are left in `dir`.
///
/// # Errors
/// Fails if the run cannot be carried out.
pub async fn run(binary: &Path, dir: &Path, seed: u64, duration: Duration) -> Result<Vec<String>> {
    let sites = RefCell::new(Sites::start(binary, dir)?);
    let operator = Operator::new(binary, dir, &sites.borrow());
    set_up(&operator).await?;

    let (end, stop, mut random) = (
        Instant::now() + duration,
        Arc::default(),
        Random::new(!seed),
    );
    let writers = start_writers(&operator, &mut random, &stop);
    // The consumers run until this set is dropped.
    let mut consumers = JoinSet::new();
    for site in [0, 1] {
        let client = client(&operator, site, &Arc::default());
        consumers.spawn(queue::consume(client, Random::new(random.number())));
    }
    let switching = async {
        tokio::try_join!(
            inject_faults(&operator, &sites, Random::new(seed), end),
            operator.switch_sides(&sites, random, end),
        )
    };
    let switched = tokio::select! {
        result = switching => result.map(drop),
        result = watch(&operator) => result,
    };
    stop.store(true, Ordering::Relaxed);
    sites.borrow_mut().restore()?;
    let writes = writers.join_all().await.concat();
    let read = match switched {
        Ok(()) => read_everything(&operator).await,
        Err(error) => Err(error),
    };

    let mut history = operator.history.take();
    history.writes.extend(writes);
    history.consumed = queue::consumed(&operator.recorder);
    std::fs::write(dir.join("history.json"), serde_json::to_vec(&history)?)?;
    let mut failures = sites.borrow().logged_errors()?;
    failures.extend(operator.failures.take());
    failures.extend(summarize(&history, dir));
    // Without the final records, every write would count as lost.
    if let Err(error) = read {
        failures.push(format!("{error:#}"));
        return Ok(failures);
    }
    println!(
        "{} resyncs, {} acknowledged writes lost",
        operator.resyncs.get(),
        history.lost_writes()
    );
    for (name, values) in history.anomalies() {
        let first = Vec::from_iter(values.iter().take(5));
        failures.push(format!("{name}: {} values, first {first:?}", values.len()));
    }
    Ok(failures)
}

//! Puts three brokers on disks that fail, rot or fill, and demands that they lose nothing and go on.
//!
//! The seed draws the `plan` of a case, and the [`model`] chooses its damage. A `trial` runs one of the
//! `cases` with its `writes` and `reads` on a [`Site`], which is either `processes` or the simulation.
//! [`crate::check::storage`] checks the observations.

mod cases;
pub mod model;
mod plan;
mod processes;
mod reads;
mod trial;
mod writes;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use super::disk::has_own_network;
use super::liveness::time_of_day;
use crate::check::liveness::Violation;
use crate::check::storage::{Goal, violations};
pub use plan::{Case, Disks, Plan};
use processes::Processes;
pub use trial::{BROKERS, Site, Trial};

/// The options of a run.
pub struct Options {
    pub binary: PathBuf,
    /// Each case gets a directory in this one, which stays only after a failure.
    pub dir: PathBuf,
    /// The seed of the first case. Each further case has the next one.
    pub seed: u64,
    /// An empty list selects all cases.
    pub cases: Vec<Case>,
    /// No case starts after this time. Without it, each case runs once.
    pub duration: Option<Duration>,
    /// Broker settings with TOML values, which replace those of the run. An empty value removes one.
    pub settings: Vec<(String, String)>,
}

/// Runs the cases, prints their results, and returns whether all have passed.
///
/// # Errors
/// Fails if a case could not be carried out, and no other case has found an anomaly.
pub async fn run(options: &Options) -> Result<bool> {
    ensure!(has_own_network(), "the run needs unshare and root");
    let cases = match &options.cases[..] {
        [] => Case::value_variants(),
        selected => selected,
    };
    let began = Instant::now();
    let (mut passed, mut failed, mut not_run) = (0, 0, 0);
    for (index, &case) in cases.iter().cycle().enumerate() {
        let plan = Plan::draw(case, options.seed.wrapping_add(index as u64));
        let dir = options.dir.join(format!("{case}-seed-{}", plan.seed));
        if dir.exists() {
            fs::remove_dir_all(&dir).context("remove the previous report")?;
        }
        fs::create_dir_all(&dir)?;
        println!(
            "--case {case} --seed {}\n  {plan:?}, from {}",
            plan.seed,
            time_of_day()
        );
        match run_case(options, plan, &dir).await {
            Ok(found) if found.is_empty() => {
                passed += 1;
                fs::remove_dir_all(dir).context("remove the brokers' logs")?;
            }
            Ok(found) => {
                failed += 1;
                for Violation { check, text } in found {
                    println!("  FAILED {check}: {text}");
                }
            }
            Err(error) => {
                not_run += 1;
                println!("  NOT RUN: {error:#}");
            }
        }
        if options
            .duration
            .map_or(index + 1 == cases.len(), |limit| began.elapsed() >= limit)
        {
            break;
        }
    }
    println!(
        "observations, logs and files of failed cases: {}",
        options.dir.display()
    );
    println!("cases: {passed} passed, {failed} failed, {not_run} not run");
    ensure!(failed > 0 || not_run == 0, "not every case could be run");
    Ok(failed == 0)
}

async fn run_case(options: &Options, plan: Plan, dir: &Path) -> Result<Vec<Violation>> {
    let site = Processes::start(&options.binary, &plan, &options.settings, dir)?;
    let trial = Trial::new(&site, plan);
    let ended = tokio::select! {
        result = trial.run() => result,
        result = site.supervise(&trial) => result,
    };
    let mut seen = trial.seen.take();
    seen.mistakes
        .extend(site.unexplained_lines().map(|line| ("log", line)));
    let longest = |goal: Goal| {
        let waits = seen.waits.iter().filter(|wait| wait.goal == goal);
        let wait = waits.max_by_key(|wait| wait.took)?;
        Some(format!("{:.1?} until {}; ", wait.took, wait.what))
    };
    let goals = [
        Goal::Client,
        Goal::Start,
        Goal::Space,
        Goal::Work,
        Goal::Scrub,
    ];
    let longest = String::from_iter(goals.into_iter().filter_map(longest));
    let growth = seen
        .memory_bytes
        .values()
        .map(|bytes| bytes.end - bytes.start)
        .max();
    site.note(&format!(
        "longest waits: {longest}most growth of memory: {} MiB",
        growth.unwrap_or(0) >> 20
    ));
    let found = violations(&seen);
    if found.is_empty() {
        return ended.map(|()| found);
    }
    fs::write(dir.join("observations.json"), serde_json::to_vec(&seen)?)?;
    site.keep_files(dir).await?;
    Ok(found)
}

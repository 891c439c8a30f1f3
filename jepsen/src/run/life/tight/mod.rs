//! `tidelog-jepsen life --tight`: short lives with little space and bandwidth, in which every repair
//! that fits must finish without stopping writes.
//!
//! Each seed draws a `shape`, whose brokers run on a new `site`. The `phases` play one incident under
//! the `load`, and apply [`crate::check::life::repairs`].

mod load;
mod phases;
mod shape;
mod site;

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::check::liveness::Violation;
use crate::run::disk::has_own_network;
use phases::Life;
pub use shape::Overrides;
use shape::Shape;
use site::Site;

/// The options of a run.
pub struct Options {
    pub binary: PathBuf,
    /// Each life gets a directory in this one.
    pub dir: PathBuf,
    /// The seed of the first life. Each further life has the next one.
    pub seed: u64,
    /// No further life starts after this time.
    pub duration: Duration,
    pub overrides: Overrides,
    /// Broker settings with TOML values, which replace those of the run. An empty value removes one.
    pub settings: Vec<(String, String)>,
}

/// Plays the lives, prints their results, and returns whether all have passed.
///
/// # Errors
/// Fails if a cluster could not be formed, and no other life has found an anomaly.
pub async fn run(options: &Options) -> Result<bool> {
    ensure!(has_own_network(), "the run needs unshare and root");
    let began = Instant::now();
    let (mut passed, mut failed, mut not_run) = (0, 0, 0);
    for seed in options.seed..=u64::MAX {
        match run_life(options, seed).await {
            Ok(found) if found.is_empty() => passed += 1,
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
        // If not even the first cluster forms, the cause is the machine or an option.
        if began.elapsed() >= options.duration || passed + failed == 0 {
            break;
        }
    }
    println!("observations and logs: {}", options.dir.display());
    println!("lives: {passed} passed, {failed} failed, {not_run} not run");
    ensure!(failed > 0 || not_run == 0, "not every life could be run");
    Ok(failed == 0)
}

async fn run_life(options: &Options, seed: u64) -> Result<Vec<Violation>> {
    let shape = Shape::draw(seed, &options.overrides);
    println!("--seed {seed}: {shape}");
    let dir = options.dir.join(format!("seed-{seed}"));
    let scratch = dir.join("data");
    fs::create_dir_all(&scratch)?;
    let site = Site::create(&options.binary, &shape, &options.settings, &dir, &scratch)?;
    let life = Life::begin(&shape, site, &dir).await;
    let found = life.context("form the cluster")?.play().await;
    if found.is_empty() {
        fs::remove_dir_all(scratch).context("remove the brokers' disks")?;
    }
    Ok(found)
}

//! Leaves a fault in place, and demands that the healthy majority serves clients meanwhile.
//!
//! A *case* is one `fault` in a new cluster. `site` runs the brokers on `wire`, the model of a
//! network, and with `name_servers`. In the `phases` of a case, the `observer` collects the successes
//! of the `clients` and the reports of the `sources`. [`crate::check::liveness`] checks them.

mod clients;
mod fault;
mod name_servers;
pub(super) mod observer;
mod phases;
mod site;
pub(super) mod sources;
pub(super) mod wire;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use super::disk::has_own_network;
use super::peer::Peer;
use super::random::Random;
use crate::check::liveness::progress::{Age, longest_stalls};
use crate::check::liveness::{Observations, Violation, leadership, violations};
use clients::Clients;
pub use fault::Fault;
use observer::Observer;
use site::{Site, neighbours};

/// The broker that suffers a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Victim {
    Controller,
    Other,
}

/// The options of a run.
pub struct Options {
    pub binary: PathBuf,
    /// Each case gets a directory in this one.
    pub dir: PathBuf,
    /// The seed of the first case. Each further case has the next one.
    pub seed: u64,
    /// An empty list selects all faults.
    pub faults: Vec<Fault>,
    /// No case starts after this time. Without it, each fault has one case.
    pub duration: Option<Duration>,
    /// By default, the seed chooses.
    pub brokers: Option<i32>,
    /// By default, the seed chooses.
    pub victim: Option<Victim>,
    pub stall_max_ms: u64,
    /// The least time for which a fault stays.
    pub hold: Duration,
    /// Broker settings with TOML values, which replace those of the run. An empty value removes one.
    pub settings: Vec<(String, String)>,
}

/// Runs the cases, prints their results, and returns whether all have passed.
///
/// # Errors
/// Fails if a case could not be carried out, and no other case has found an anomaly.
pub async fn run(options: &Options) -> Result<bool> {
    ensure!(has_own_network(), "the run needs unshare and root");
    let faults = match &options.faults[..] {
        [] => Fault::value_variants(),
        selected => selected,
    };
    let began = Instant::now();
    let (mut passed, mut failed, mut not_run) = (0, 0, 0);
    for (index, &fault) in faults.iter().cycle().enumerate() {
        let seed = options.seed.wrapping_add(index as u64);
        let dir = options.dir.join(format!("{fault}-seed-{seed}"));
        if dir.exists() {
            fs::remove_dir_all(&dir).context("remove the previous report")?;
        }
        let scratch = dir.join("data");
        fs::create_dir_all(&scratch)?;
        println!("--fault {fault} --seed {seed}");
        match run_case(options, fault, seed, &dir, &scratch).await {
            Ok(found) if found.is_empty() => {
                passed += 1;
                fs::remove_dir_all(scratch).context("remove the brokers' data")?;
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
            .map_or(index + 1 == faults.len(), |limit| began.elapsed() >= limit)
        {
            break;
        }
    }
    println!("observations and logs: {}", options.dir.display());
    println!("cases: {passed} passed, {failed} failed, {not_run} not run");
    ensure!(failed > 0 || not_run == 0, "not every case could be run");
    Ok(failed == 0)
}

async fn run_case(
    options: &Options,
    fault: Fault,
    seed: u64,
    dir: &Path,
    scratch: &Path,
) -> Result<Vec<Violation>> {
    let mut random = Random::new(seed);
    let brokers = options.brokers.unwrap_or(random.pick(&[3, 5]));
    let role = options
        .victim
        .unwrap_or(random.pick(&[Victim::Controller, Victim::Other]));
    let program = Peer::Tidelog {
        binary: options.binary.clone(),
    };
    let mut site = Site::start(program, fault, brokers, &options.settings, dir, scratch).await?;
    let observer = Arc::new(Observer::new(options.binary.clone(), site.hosts()));
    let clients = Clients::new(Arc::clone(&observer))?;
    let controller = phases::warm_up(&observer, &clients)
        .await
        .context("before the fault")?;

    let candidates = (1..=brokers).filter(|id| (*id == controller) == (role == Victim::Controller));
    let victim = random.pick(&Vec::from_iter(candidates));
    let peer = random.pick(&neighbours(victim, brokers));
    let expected = fault.expectation(victim, peer, options.stall_max_ms);
    site.inject(fault, victim, peer).await?;
    println!(
        "  {brokers} brokers, controller {controller}, victim {victim}, peer {peer}, from {}",
        time_of_day()
    );
    phases::hold(&observer, &clients, &expected, options.hold).await;
    site.heal()?;
    print_summary(&observer.seen());

    let seen = phases::conclude(&observer, victim).await?;
    fs::write(dir.join("observations.json"), serde_json::to_vec(&seen)?)?;
    Ok([violations(&seen, &expected), site.crashes()?].concat())
}

/// The time as in the brokers' logs.
pub(super) fn time_of_day() -> String {
    let seconds = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs();
    format!(
        "{:02}:{:02}:{:02} UTC",
        seconds / 3_600 % 24,
        seconds / 60 % 60,
        seconds % 60
    )
}

fn print_summary(seen: &Observations) {
    let changes = seen
        .placements
        .values()
        .map(|p| leadership::leaders(p).len().saturating_sub(1));
    println!(
        "  healed after {} s, with {} changes of leaders and {} acknowledged records",
        (seen.fault_ms.end - seen.fault_ms.start) / 1_000,
        changes.sum::<usize>(),
        seen.acknowledged.len()
    );
    let stalls = longest_stalls(&seen.activities, &seen.fault_ms);
    for (age, label) in [(Age::Running, "running"), (Age::New, "new")] {
        let of_age = stalls.iter().filter(|((of, _), _)| *of == age);
        let each = of_age.map(|((_, workload), stall)| format!("{} {stall}", workload.name()));
        println!(
            "  longest stalls of {label} clients: {}",
            Vec::from_iter(each).join(", ")
        );
    }
}

//! Runs each seed in its own process, so that process-wide counters start from zero and a broker
//! abort ends only that run.

use crate::entropy;
use crate::world::{Options, PANICKED, Report, STEPS, TICK};
use crate::{broker, formation, liveness, logs, recovery, replication, script, storage_faults};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Wall-clock timeout of one step. Tasks that wake each other forever stop simulated time from advancing.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const REPORT: &str = "simulation report: ";

/// The kind of simulation.
#[derive(Clone, Copy)]
pub enum SimulationKind {
    Replication,
    /// The metadata group on both Raft engines.
    MixedEngines,
    Brokers,
    /// Whole brokers with AMQP clients.
    Queues,
    /// Two clusters and a link.
    Links,
    /// Programs whose calls of the client are cancelled.
    Cancellation,
    /// A cluster of any shape forms, and loses a broker.
    Shapes,
    /// The special cases of a forced recovery.
    Recoveries,
    /// A cluster of any shape loses any of its brokers for good.
    LostMajorities,
    /// A cluster of any shape is restored from snapshots.
    Restores,
    /// Clients are served while a fault stays in place.
    Liveness,
    /// Disks fail, rot or fill.
    StorageFaults,
}

impl SimulationKind {
    const ALL: [SimulationKind; 12] = [
        SimulationKind::Replication,
        SimulationKind::MixedEngines,
        SimulationKind::Brokers,
        SimulationKind::Queues,
        SimulationKind::Links,
        SimulationKind::Cancellation,
        SimulationKind::Shapes,
        SimulationKind::Recoveries,
        SimulationKind::LostMajorities,
        SimulationKind::Restores,
        SimulationKind::Liveness,
        SimulationKind::StorageFaults,
    ];

    fn name(self) -> &'static str {
        match self {
            SimulationKind::Replication => "replication",
            SimulationKind::MixedEngines => "mixed-engines",
            SimulationKind::Brokers => "brokers",
            SimulationKind::Queues => "queues",
            SimulationKind::Links => "links",
            SimulationKind::Cancellation => "cancellation",
            SimulationKind::Shapes => "shapes",
            SimulationKind::Recoveries => "recoveries",
            SimulationKind::LostMajorities => "lost-majorities",
            SimulationKind::Restores => "restores",
            SimulationKind::Liveness => "liveness",
            SimulationKind::StorageFaults => "storage-faults",
        }
    }

    /// The test that runs many seeds.
    fn test(self) -> &'static str {
        match self {
            SimulationKind::Replication => "seeds_hold",
            SimulationKind::MixedEngines => "seeds_of_mixed_engines_hold",
            SimulationKind::Brokers => "seeds_of_brokers_hold",
            SimulationKind::Queues => "seeds_of_queues_hold",
            SimulationKind::Links => "seeds_of_links_hold",
            SimulationKind::Cancellation => "seeds_of_cancelled_calls_hold",
            SimulationKind::Shapes => "seeds_of_shapes_hold",
            SimulationKind::Recoveries => "seeds_of_recoveries_hold",
            SimulationKind::LostMajorities => "seeds_of_lost_majorities_hold",
            SimulationKind::Restores => "seeds_of_restores_hold",
            SimulationKind::Liveness => "seeds_of_lasting_faults_hold",
            SimulationKind::StorageFaults => "seeds_of_storage_faults_hold",
        }
    }
}

/// How a run ended.
pub enum RunOutcome {
    Passed(Report),
    /// Contains the output of the process.
    Failed(String),
}

/// The parameters of a run other than its seed.
#[derive(Default)]
pub struct Environment {
    pub lying_disks: bool,
}

/// Reads a number from an environment variable.
pub fn env_number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|e| panic!("{name}={text}: {e}")),
    )
}

/// Runs seeds in parallel on all cores and returns those that failed.
pub fn run_many(kind: SimulationKind, first: u64, seeds: u64) -> Vec<u64> {
    let next = AtomicU64::new(first);
    let failed = Mutex::new(Vec::new());
    let totals = Mutex::new((0, Duration::ZERO));
    let started = Instant::now();
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + seeds {
                return;
            }
            match run_in_process(kind, seed, &Environment::default()) {
                RunOutcome::Passed(report) => {
                    let mut totals = totals.lock().expect("the lock is not poisoned");
                    totals.0 += report.acknowledged;
                    totals.1 += report.simulated;
                }
                RunOutcome::Failed(output) => {
                    println!(
                        "seed {seed} failed:\n{output}\nReplay: SIMULATION_SEED={seed} SIMULATION_SEEDS=1 \
                         SIMULATION_SHOW=1 cargo test --workspace --test simulation {} -- --exact \
                         --include-ignored --nocapture",
                        kind.test()
                    );
                    failed.lock().expect("the lock is not poisoned").push(seed);
                }
            }
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(work);
        }
    });
    let (acknowledged, simulated) = *totals.lock().expect("the lock is not poisoned");
    let took = started.elapsed();
    println!(
        "{}: {seeds} runs starting at seed {first}: {acknowledged} acknowledged, {:.0} s \
         simulated in {:.1} s, {:.0} runs an hour",
        kind.name(),
        simulated.as_secs_f64(),
        took.as_secs_f64(),
        seeds as f64 * 3600.0 / took.as_secs_f64()
    );
    failed.into_inner().expect("the lock is not poisoned")
}

/// Runs one seed in a child process.
pub fn run_in_process(kind: SimulationKind, seed: u64, environment: &Environment) -> RunOutcome {
    let program = std::env::current_exe().expect("the path of this program");
    let output = Command::new(program)
        .args(["--exact", "one_run", "--ignored", "--nocapture"])
        .env("SIMULATION_OF", kind.name())
        .env("SIMULATION_SEED", seed.to_string())
        .env(
            "SIMULATION_LYING_DISKS",
            u64::from(environment.lying_disks).to_string(),
        )
        .stderr(Stdio::inherit())
        .output()
        .expect("the child process starts");
    let text = String::from_utf8_lossy(&output.stdout);
    if env_number("SIMULATION_SHOW").is_some() {
        println!("{text}");
    }
    let report = text.lines().find_map(|l| l.split(REPORT).nth(1));
    match report.and_then(parse) {
        Some(report) if output.status.success() => RunOutcome::Passed(report),
        _ => RunOutcome::Failed(format!("{text}{}", output.status)),
    }
}

fn parse(report: &str) -> Option<Report> {
    let mut numbers = report.split(' ').map(str::parse);
    let mut next = || numbers.next()?.ok();
    Some(Report {
        fingerprint: next()?,
        acknowledged: next()?,
        simulated: Duration::from_millis(next()?),
    })
}

/// Runs the seed that the environment variables select, and prints the report that
/// [`run_in_process`] parses.
pub fn run_here() {
    let memory = Path::new("/dev/shm");
    let dir = match memory.is_dir() {
        true => tempfile::tempdir_in(memory),
        false => tempfile::tempdir(),
    };
    let dir = dir.expect("a temporary directory");
    let kept = std::env::var_os("SIMULATION_DIR").map(PathBuf::from);
    let requested = std::env::var("SIMULATION_OF").unwrap_or_default();
    let kind = SimulationKind::ALL
        .into_iter()
        .find(|kind| kind.name() == requested);
    let kind = kind.expect("SIMULATION_OF is set");
    let options = Options {
        tick: match kind {
            SimulationKind::Liveness => liveness::TICK,
            _ => TICK,
        },
        seed: env_number("SIMULATION_SEED").expect("SIMULATION_SEED is set"),
        dir: kept.clone().unwrap_or_else(|| dir.path().to_owned()),
        keeps_history: kept.is_some(),
        show: env_number("SIMULATION_SHOW").is_some(),
        lying_disks: env_number("SIMULATION_LYING_DISKS") == Some(1),
    };
    logs::install();
    std::panic::set_hook(Box::new(move |panic| {
        PANICKED.store(true, Ordering::Relaxed);
        println!("{panic}\n{}", std::backtrace::Backtrace::force_capture());
    }));
    std::thread::spawn(|| {
        let mut steps = u64::MAX;
        while steps != STEPS.load(Ordering::Relaxed) {
            steps = STEPS.load(Ordering::Relaxed);
            std::thread::sleep(STEP_TIMEOUT);
        }
        println!("simulated time has not advanced for {STEP_TIMEOUT:?}");
        std::process::exit(1);
    });
    // A new thread has not drawn any random numbers yet.
    let thread = std::thread::spawn(move || {
        entropy::seed_thread(options.seed);
        match kind {
            SimulationKind::Replication => replication::run(&options),
            SimulationKind::MixedEngines => crate::metadata::run(&options),
            SimulationKind::Brokers => broker::run(&options, broker::any_workloads),
            SimulationKind::Queues => broker::run(&options, broker::queue_workloads),
            SimulationKind::Links => crate::link::run(&options),
            SimulationKind::Cancellation => crate::cancellation::run(&options),
            SimulationKind::Shapes => script::run(&options, formation::run),
            SimulationKind::Recoveries => script::run(&options, recovery::run_case),
            SimulationKind::LostMajorities => script::run(&options, recovery::any_loss::run),
            SimulationKind::Restores => script::run(&options, recovery::snapshots::run),
            SimulationKind::Liveness => script::run(&options, liveness::run),
            SimulationKind::StorageFaults => script::run(&options, storage_faults::run),
        }
    });
    let outcome = thread.join();
    // `exit` runs no destructors.
    drop(dir);
    match outcome {
        Ok(Ok(report)) => println!(
            "{REPORT}{} {} {}",
            report.fingerprint,
            report.acknowledged,
            report.simulated.as_millis()
        ),
        Ok(Err(violations)) => {
            println!("{}", violations.join("\n"));
            std::process::exit(1);
        }
        Err(_) => std::process::exit(1),
    }
}

//! `tidelog-jepsen run`: injects faults into a cluster of real brokers and checks the resulting
//! history.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Parser, Subcommand};
use tidelog_jepsen::run::disk::DiskOptions;
use tidelog_jepsen::run::life::{self, EventKind, Script, tight};
use tidelog_jepsen::run::liveness::{self, Fault, Victim};
use tidelog_jepsen::run::peer::Peer;
use tidelog_jepsen::run::storage::{self, Case};
use tidelog_jepsen::run::{self, Options, WORKLOADS, schedule};
use tokio::signal::unix::{SignalKind, signal};

/// Fault-injection tests for a Tidelog cluster.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start brokers, run workloads under faults, heal, read everything back and check for
    /// anomalies
    Run(Run),
    /// Start two linked clusters, and promote or fail over between them under kills, pauses and partitions
    Link(Setup),
    /// Play an operator's years against brokers in three racks, and check the cluster and its status after each event
    Life(Life),
    /// Leave a fault in place, and demand that clients are served and that the status names the cause
    Liveness(Liveness),
    /// Put brokers on disks that fail, rot or fill, and demand all records, progress and a true status
    Storage(Storage),
}

#[derive(Args)]
struct Setup {
    /// How long to inject faults
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// Seed of the fault schedule; the same seed gives the same schedule
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Path of the broker binary
    #[arg(long, env = "TIDELOG_BIN", default_value = "target/debug/tidelog")]
    binary: PathBuf,
    /// Directory for reports, logs and data; default: target/jepsen/seed-N
    #[arg(long)]
    out: Option<PathBuf>,
}

fn find_binary(path: &Path) -> Result<PathBuf> {
    path.canonicalize().with_context(|| {
        format!(
            "{} not found: run cargo build -p tidelog, or pass --binary",
            path.display()
        )
    })
}

impl Setup {
    fn binary(&self) -> Result<PathBuf> {
        find_binary(&self.binary)
    }

    /// Empties the report's directory, whose default name starts with `prefix`.
    fn directory(&self, prefix: &str) -> Result<PathBuf> {
        let default = format!("target/jepsen/{prefix}seed-{}", self.seed);
        let out = self.out.clone().unwrap_or(default.into());
        if out.exists() {
            std::fs::remove_dir_all(&out).context("remove the previous report")?;
        }
        std::fs::create_dir_all(&out)?;
        Ok(out)
    }

    fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.minutes * 60.0)
    }
}

#[derive(Args)]
struct Run {
    #[command(flatten)]
    setup: Setup,
    /// Any of append, plain, txn, group, large, transfers, churn, queue, retention, many, mqtt, amqp, sqs; or all
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "append,plain,txn,group,transfers,churn,queue,retention"
    )]
    workload: Vec<String>,
    /// Any of kill, pause, restart, partition, slow, lossy, power-loss, disk-error, disk-full,
    /// disk-stall, disk-slow, damage, wipe, wipe-return, clock, move, drain, maintenance, join,
    /// move-crash, join-damage, busy, older-copy; with --tiered also store-down, store-loss; or none;
    /// default: all but older-copy
    #[arg(long, value_delimiter = ',')]
    faults: Vec<String>,
    /// Make each fault last this many times its usual 1 to 9 seconds
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=100))]
    stretch: u64,
    /// Tier the topics, with a directory as the store and a small local retention
    #[arg(long)]
    tiered: bool,
    /// Also replicate the topics through that store, between three racks
    #[arg(long, requires = "tiered")]
    relayed: bool,
    /// Brokers to test: tidelog, or kafka from the jars in the directory that KAFKA_LIBS names
    #[arg(long, default_value = "tidelog", value_parser = ["tidelog", "kafka"])]
    peer: String,
    #[command(flatten)]
    disks: DiskOptions,
    /// A setting for all brokers, with a TOML value; with an empty value, the broker's default applies
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
    /// Partitions per topic
    #[arg(long, default_value_t = 4)]
    partitions: i32,
    /// Partitions of the topic used by the `many` workload
    #[arg(long, default_value_t = 1_000)]
    many_partitions: i32,
    /// Partitions to create and delete before the clients start, to simulate a long-lived cluster
    #[arg(long, default_value_t = 0)]
    deleted_partitions: i32,
    /// Time after healing within which appends must be acknowledged again
    #[arg(long, default_value_t = 5_000)]
    recovery_limit_ms: u64,
    /// Number of spin loops for the `busy` fault; default: 8 per CPU
    #[arg(long)]
    busy_loops: Option<usize>,
}

#[derive(Args)]
struct Life {
    #[command(flatten)]
    setup: Setup,
    /// The events to choose from until the minutes have passed; default: all
    #[arg(long, value_delimiter = ',')]
    events: Vec<EventKind>,
    /// Play exactly these events in this order, however long they take
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["events", "minutes"])]
    sequence: Vec<EventKind>,
    /// Path of Prometheus' promtool, which evaluates the alert rules
    #[arg(long, env = "PROMTOOL", default_value = "promtool")]
    promtool: PathBuf,
    /// Play short lives with consecutive seeds, which draw full disks, slow lines, many partitions and one incident
    #[arg(long, conflicts_with_all = ["events", "sequence"])]
    tight: bool,
    /// With --tight, a setting for all brokers, with a TOML value; with an empty value, the broker's default applies
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = setting, requires = "tight")]
    settings: Vec<(String, String)>,
    #[command(flatten)]
    overrides: tight::Overrides,
}

#[derive(Args)]
struct Liveness {
    /// The faults, each of which gets a new cluster; default: all
    #[arg(long = "fault", value_name = "NAME", value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Go through the faults again and again for this long; default: once
    #[arg(long)]
    minutes: Option<f64>,
    /// Seed of the first case; each further case has the next seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of brokers; default: 3 or 5, by the seed
    #[arg(long, value_parser = clap::value_parser!(i32).range(3..=5))]
    brokers: Option<i32>,
    /// The broker that suffers the fault; default: by the seed
    #[arg(long)]
    victim: Option<Victim>,
    /// Longest time for which a client may make no progress
    #[arg(long, default_value_t = 15_000)]
    stall_limit_ms: u64,
    /// Keep each fault for at least this long; the checks need about 45 s anyway
    #[arg(long, default_value_t = 0)]
    hold_seconds: u32,
    /// A setting for all brokers, with a TOML value; with an empty value, the broker's default applies
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
    /// Path of the broker binary
    #[arg(long, env = "TIDELOG_BIN", default_value = "target/debug/tidelog")]
    binary: PathBuf,
    /// Directory in which each case replaces its subdirectory FAULT-seed-N
    #[arg(long, default_value = "target/jepsen/liveness")]
    out: PathBuf,
}

#[derive(Args)]
struct Storage {
    /// The cases, each of which gets a new cluster; default: all
    #[arg(long = "case", value_name = "NAME", value_delimiter = ',')]
    cases: Vec<Case>,
    /// Go through the cases again and again for this long; default: once
    #[arg(long)]
    minutes: Option<f64>,
    /// Seed of the first case; each further case has the next seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// A setting for all brokers, with a TOML value; with an empty value, the broker's default applies
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
    /// Path of the broker binary
    #[arg(long, env = "TIDELOG_BIN", default_value = "target/debug/tidelog")]
    binary: PathBuf,
    /// Directory in which each failed case leaves its subdirectory CASE-seed-N
    #[arg(long, default_value = "target/jepsen/storage")]
    out: PathBuf,
}

fn optional_duration(minutes: Option<f64>) -> Result<Option<Duration>> {
    let duration = minutes.map(|minutes| Duration::try_from_secs_f64(minutes * 60.0));
    duration.transpose().context("--minutes")
}

fn setting(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').context("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn validated(names: Vec<String>, all: &[&str], what: &str) -> Result<BTreeSet<String>> {
    let names: BTreeSet<String> = names.into_iter().filter(|name| name != "none").collect();
    for name in &names {
        ensure!(
            all.contains(&name.as_str()),
            "unknown {what} {name:?}; expected one of {all:?}"
        );
    }
    Ok(names)
}

async fn run(args: Run) -> Result<bool> {
    let mut kinds = schedule::KINDS.to_vec();
    if args.tiered {
        ensure!(args.peer == "tidelog", "--tiered needs --peer tidelog");
        kinds.extend(schedule::STORE_KINDS);
    }
    let faults = match args.faults.is_empty() {
        true => kinds.iter().map(|kind| (*kind).to_owned()).collect(),
        false => {
            kinds.push(schedule::OLDER_COPY);
            validated(args.faults, &kinds, "fault")?
        }
    };
    ensure!(
        args.peer == "tidelog" || !args.disks.journal_disk,
        "--journal-disk needs --peer tidelog"
    );
    let peer = if args.peer == "kafka" {
        Peer::kafka()?
    } else {
        Peer::Tidelog {
            binary: args.setup.binary()?,
        }
    };
    let out = args.setup.directory(match peer {
        Peer::Kafka { .. } => "kafka-",
        _ if args.relayed => "relayed-",
        _ if args.tiered => "tiered-",
        _ => "",
    })?;
    let options = Options {
        seed: args.setup.seed,
        duration: args.setup.duration(),
        workloads: match args.workload == ["all"] {
            true => WORKLOADS.map(str::to_owned).into(),
            false => validated(args.workload, &WORKLOADS, "workload")?,
        },
        faults,
        stretch: args.stretch,
        is_tiered: args.tiered,
        is_relayed: args.relayed,
        peer,
        disks: args.disks,
        settings: args.settings,
        dir: out.canonicalize()?,
        partitions: args.partitions,
        many_partitions: args.many_partitions,
        deleted_partitions: args.deleted_partitions,
        recovery_limit: Duration::from_millis(args.recovery_limit_ms),
        busy_loops: match args.busy_loops {
            Some(loops) => loops,
            None => 8 * std::thread::available_parallelism()?.get(),
        },
    };
    let verdict = run::run(options).await?;
    println!("report: {}", out.join("report.html").display());
    print!("{verdict}");
    Ok(verdict.is_valid())
}

async fn link(setup: Setup) -> Result<bool> {
    let (binary, dir) = (setup.binary()?, setup.directory("link-")?.canonicalize()?);
    let failures = run::link::run(&binary, &dir, setup.seed, setup.duration()).await?;
    println!("history and logs: {}", dir.display());
    for failure in &failures {
        println!("{failure}");
    }
    print_verdict(failures.is_empty());
    Ok(failures.is_empty())
}

fn print_verdict(is_valid: bool) {
    match is_valid {
        true => println!("verdict: no anomaly"),
        false => println!("verdict: ANOMALIES FOUND"),
    }
}

async fn liveness(args: Liveness) -> Result<bool> {
    let options = liveness::Options {
        duration: optional_duration(args.minutes)?,
        binary: find_binary(&args.binary)?,
        dir: std::path::absolute(args.out)?,
        seed: args.seed,
        faults: args.faults,
        brokers: args.brokers,
        victim: args.victim,
        stall_max_ms: args.stall_limit_ms,
        hold: Duration::from_secs(args.hold_seconds.into()),
        settings: args.settings,
    };
    let is_valid = liveness::run(&options).await?;
    print_verdict(is_valid);
    Ok(is_valid)
}

async fn storage(args: Storage) -> Result<bool> {
    let options = storage::Options {
        duration: optional_duration(args.minutes)?,
        binary: find_binary(&args.binary)?,
        dir: std::path::absolute(args.out)?,
        seed: args.seed,
        cases: args.cases,
        settings: args.settings,
    };
    let is_valid = storage::run(&options).await?;
    print_verdict(is_valid);
    Ok(is_valid)
}

async fn tight_lives(args: Life) -> Result<bool> {
    let options = tight::Options {
        duration: Duration::try_from_secs_f64(args.setup.minutes * 60.0).context("--minutes")?,
        binary: args.setup.binary()?,
        dir: args.setup.directory("tight-")?.canonicalize()?,
        seed: args.setup.seed,
        overrides: args.overrides,
        settings: args.settings,
    };
    let is_valid = tight::run(&options).await?;
    print_verdict(is_valid);
    Ok(is_valid)
}

async fn life(args: Life) -> Result<bool> {
    let script = match args.sequence.is_empty() {
        true => Script::Random {
            kinds: args.events,
            duration: args.setup.duration(),
        },
        false => Script::Sequence(args.sequence),
    };
    let options = life::Options {
        seed: args.setup.seed,
        script,
        binary: args.setup.binary()?,
        promtool: args.promtool,
        dir: args.setup.directory("life-")?.canonicalize()?,
    };
    let report = life::run(&options).await?;
    println!("report: {}", options.dir.join("report.txt").display());
    print!("{report}");
    Ok(report.is_valid())
}

async fn until_signal(command: Command) -> Result<bool> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let running = async {
        match command {
            Command::Run(args) => run(args).await,
            Command::Link(setup) => link(setup).await,
            Command::Life(args) if args.tight => tight_lives(args).await,
            Command::Life(args) => life(args).await,
            Command::Liveness(args) => liveness(args).await,
            Command::Storage(args) => storage(args).await,
        }
    };
    // Dropping the run stops its brokers and removes its namespaces.
    tokio::select! {
        is_valid = running => is_valid,
        _ = terminate.recv() => anyhow::bail!("terminated"),
        _ = interrupt.recv() => anyhow::bail!("interrupted"),
    }
}

fn main() -> ExitCode {
    let command = Cli::parse().command;
    match command {
        Command::Liveness(_) | Command::Storage(_) | Command::Life(Life { tight: true, .. }) => {
            run::disk::enter_mount_and_network_namespaces()
        }
        _ => run::disk::enter_mount_namespace(),
    }
    let runtime = tokio::runtime::Runtime::new().map_err(anyhow::Error::from);
    match runtime.and_then(|runtime| runtime.block_on(until_signal(command))) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error:#}");
            println!("verdict: NOT RUN");
            ExitCode::from(2)
        }
    }
}

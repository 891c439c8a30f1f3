//! One test run: starts brokers in separate namespaces, runs clients under a seeded fault schedule,
//! then heals the cluster, reads everything back and checks it.
//!
//! - Environment: [`network`] gives each broker a host and partitions them, [`disk`] a disk with
//!   faults, and [`clock`] a clock. [`corruption`] corrupts files, `wipe` replaces data
//!   directories, and `older_copy` restores their snapshots. [`process`] runs a broker, [`peer`]
//!   selects Tidelog or Apache Kafka, and [`busy`] creates CPU contention. With [`tiering`], the
//!   brokers share a [`store`] with faults, and may [`relay`] their batches through it.
//! - Faults: [`schedule`] derives them from the seed, [`nemesis`] injects them, [`members`]
//!   implements those that move replicas, and `replacements` those that replace directories.
//! - Workloads: [`clients`] starts [`writers`], [`plain`], [`readers`], [`transfers`], [`churn`],
//!   [`queue`] and [`retention`]. [`recorder`] records their results and timing. [`wire`] sends raw
//!   requests, [`share_session`] those of share group members, and [`dead_letters`] reads the dead
//!   letters. [`seeker`] reads old records of tiered topics. [`amqp`] and [`sqs`] have the clients
//!   of those protocols. `volume` bounds the data of long runs.
//! - Checks: [`stability`] checks stability under CPU contention alone, [`final_reads`] does the final reads,
//!   [`replicas`] compares the brokers' stored data, `logs` finds their errors, [`verdict`] computes
//!   the result, and [`html`] renders it. [`stalls`] finds the gaps between appends, and explains them
//!   with the answers to the [`probes`].
//!
//! [`link`] is a separate run with two clusters, [`life`] one that plays an operator's years,
//! [`liveness`] one that demands progress while a fault stays in place, and [`storage`] one with faulty disks.

pub mod amqp;
pub mod busy;
pub mod churn;
pub mod clients;
pub mod clock;
pub mod corruption;
pub mod dead_letters;
pub mod disk;
pub mod final_reads;
pub mod html;
pub mod life;
pub mod link;
pub mod liveness;
mod logs;
pub mod members;
pub mod mqtt;
pub mod nemesis;
pub mod network;
mod older_copy;
pub mod peer;
pub mod plain;
pub mod probes;
pub mod process;
pub mod queue;
pub mod random;
pub mod readers;
pub mod recorder;
pub mod relay;
mod replacements;
pub mod replicas;
pub mod retention;
pub mod schedule;
pub mod seeker;
pub mod share_session;
pub mod sqs;
pub mod stability;
pub mod stalls;
pub mod storage;
pub mod store;
pub mod tiering;
pub mod transfers;
pub mod verdict;
mod volume;
mod wipe;
pub mod wire;
pub mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tidelog_client::{Admin, ClientConfig, Connector, NewTopic};
use tokio::time::{Instant, sleep};

use amqp::AMQP;
use clients::Clients;
use disk::{Disk, DiskKind, DiskOptions};
use members::Members;
use mqtt::MQTT;
use nemesis::Nemesis;
use network::Network;
use peer::Peer;
use process::Process;
use queue::{DEAD_LETTERS, QUEUE};
use random::Random;
use recorder::Recorder;
use retention::RETENTION;
use sqs::SQS;
use stability::Baseline;
use store::Store;
use verdict::Verdict;

/// The number of brokers, and the replication factor of the topics.
pub const BROKERS: i32 = 3;
/// The number of brokers in a run that moves replicas. The fourth joins at the start, and the fifth
/// later.
const BROKERS_WITH_MOVES: i32 = 5;

/// The wait between the final healing and the final reads.
const SETTLE: Duration = Duration::from_secs(8);

/// Restarts make faults last longer than planned. No fault begins later than this after the run's end.
const OVERRUN_MAX: Duration = Duration::from_secs(30);

/// All workloads.
pub const WORKLOADS: [&str; 13] = [
    "append",
    "plain",
    "txn",
    "group",
    "large",
    "transfers",
    "churn",
    "many",
    queue::QUEUE,
    RETENTION,
    MQTT,
    AMQP,
    SQS,
];

/// The options of a run.
pub struct Options {
    pub seed: u64,
    pub duration: Duration,
    pub workloads: BTreeSet<String>,
    pub faults: BTreeSet<String>,
    /// Faults last this many times as long as usual.
    pub stretch: u64,
    /// Whether the topics use tiered storage, unless they are compacted.
    pub is_tiered: bool,
    /// Whether the topics of a tiered run also replicate through its store.
    pub is_relayed: bool,
    pub peer: Peer,
    pub disks: DiskOptions,
    /// Broker settings with TOML values, which replace those of the run. An empty value removes one.
    pub settings: Vec<(String, String)>,
    /// The directory for logs, data and reports.
    pub dir: PathBuf,
    pub partitions: i32,
    /// Partitions of the topic used by the `many` workload.
    pub many_partitions: i32,
    /// Partitions to create and delete before the clients start, to simulate a long-lived cluster.
    pub deleted_partitions: i32,
    /// Time after healing within which writes must be acknowledged again.
    pub recovery_limit: Duration,
    /// The number of spin loops for the `busy` fault.
    pub busy_loops: usize,
}

impl Options {
    /// Whether any selected fault moves replicas.
    #[must_use]
    pub fn moves(&self) -> bool {
        let mut kinds = schedule::MEMBER_KINDS.iter();
        kinds.any(|kind| self.faults.contains(*kind))
    }

    /// Whether CPU contention is the only fault.
    #[must_use]
    pub fn is_only_busy(&self) -> bool {
        self.faults.iter().eq([schedule::BUSY])
    }

    /// The number of brokers.
    #[must_use]
    pub fn brokers(&self) -> i32 {
        match self.moves() {
            true => BROKERS_WITH_MOVES,
            false => BROKERS,
        }
    }
}

/// The context shared by all clients of a run.
pub struct Run {
    /// The comma-separated broker addresses.
    pub bootstrap: String,
    pub large_batches: bool,
    /// The time over which the `large` and `many` workloads spread their data.
    pub duration: Duration,
    /// See [`Options::is_tiered`].
    pub is_tiered: bool,
    /// See [`Options::is_relayed`].
    pub is_relayed: bool,
    /// The replication factor of the workloads' topics.
    pub replicas: i16,
    /// A custom connector, used instead of TCP.
    pub connector: Option<Arc<dyn Connector>>,
}

impl Run {
    /// The client configuration for this cluster.
    #[must_use]
    pub fn client(&self) -> ClientConfig {
        let mut config = ClientConfig::new(&self.bootstrap)
            .with_client_id("jepsen")
            .with_request_timeout(Duration::from_secs(5));
        config.connect_timeout = Duration::from_secs(1);
        config.metadata_timeout = Duration::from_secs(1);
        config.connector.clone_from(&self.connector);
        config
    }
}

/// The name of a partition in histories.
#[must_use]
pub fn key_of(topic: &str, partition: i32) -> String {
    format!("{topic}-{partition}")
}

const APPENDED: &str = "append";
const PLAIN: &str = "plain";
const TRANSACTED: &str = "txn";
const TRANSFERRED: &str = "transfers";
const MANY: &str = "many";

/// Runs the test and checks it. Everything that it started is stopped when it returns or is
/// dropped.
///
/// # Errors
/// Fails if the run cannot be carried out. Anomalies are reported in the verdict.
pub async fn run(mut options: Options) -> Result<Verdict> {
    std::fs::create_dir_all(&options.dir).context("create the report directory")?;
    let mut skipped = Vec::new();
    if matches!(options.peer, Peer::Kafka { .. }) && options.moves() {
        skipped.push("faults that move replicas: supported only for Tidelog".to_owned());
        let moves = |kind: &String| schedule::MEMBER_KINDS.contains(&kind.as_str());
        options.faults.retain(|kind| !moves(kind));
    }
    let brokers = options.brokers();
    let network = Network::create(brokers)?;
    if options.faults.contains("lossy")
        && let Err(error) = network.check_lossy()
    {
        skipped.push(format!("lossy: {error:#}"));
        options.faults.remove("lossy");
    }
    if matches!(options.peer, Peer::Kafka { .. }) {
        for kind in ["damage", "wipe", "wipe-return", schedule::OLDER_COPY] {
            if options.faults.remove(kind) {
                skipped.push(format!("{kind}: supports only Tidelog's data directories"));
            }
        }
        if options.workloads.remove(MQTT) {
            skipped.push("mqtt: Kafka does not speak it".to_owned());
        }
        if options.workloads.remove(QUEUE) {
            skipped.push("queue: requires durable delivery counts".to_owned());
        }
        for protocol in [AMQP, SQS] {
            if options.workloads.remove(protocol) {
                skipped.push(format!("{protocol}: Kafka does not speak it"));
            }
        }
    }
    if options.workloads.contains(SQS) && options.faults.remove("clock") {
        skipped.push("clock: the timeouts of SQS follow the wall clock".to_owned());
    }
    let disks = disk_kind(&mut options, &mut skipped)?;
    if options.faults.contains("clock")
        && let Err(error) = clock::Clock::library()
    {
        skipped.push(format!("clock: {error:#}"));
        options.faults.remove("clock");
    }
    for line in &skipped {
        println!("skipped {line}");
    }
    let mut nemesis = nemesis(&options, network, disks.as_ref())?;
    nemesis.start_all()?;
    let topics = topics(&options);
    create_topics(&nemesis.run, &topics).await?;
    if options.workloads.contains(MQTT) {
        create_topics(&nemesis.run, &[(MQTT, mqtt::PARTITIONS)]).await?;
        mqtt::create_sessions(&nemesis.run).await?;
    }
    if options.workloads.contains(AMQP) {
        amqp::declare(&nemesis.run).await?;
    }
    if options.workloads.contains(SQS) {
        sqs::create_queues(&nemesis.run).await?;
    }
    churn::create_and_delete(&nemesis.run, options.deleted_partitions).await?;
    let recorder = Arc::new(Recorder::default());
    nemesis.recorder = Arc::clone(&recorder);
    let clients = Clients::start(&options, &nemesis.run, &recorder);
    let has_appends = topics.iter().any(|(topic, _)| *topic == APPENDED);
    let probes = has_appends.then(|| probes::start(&nemesis, APPENDED, options.partitions));
    let baseline = match options.is_only_busy() {
        true => Some(Baseline::begin(&nemesis).await?),
        false => None,
    };
    let millis = options.duration.as_millis() as u64;
    let steps = schedule::plan(options.seed, millis, brokers, &options.faults);
    let mut steps = schedule::stretched(steps, options.stretch, millis);
    let mut failures = Vec::new();
    let limit_ms = millis + OVERRUN_MAX.as_millis() as u64;
    let mut begun = 0;
    for step in steps.iter().take_while(|_| recorder.now_ms() < limit_ms) {
        begun += 1;
        if let Err(error) = nemesis.step(step).await {
            println!("            fault injection stopped: {error:#}");
            failures.push(format!("{error:#}"));
            break;
        }
    }
    steps.truncate(begun);
    let left = millis.saturating_sub(recorder.now_ms());
    sleep(Duration::from_millis(left)).await;
    nemesis.heal().await?;
    nemesis.settle().await;
    sleep(SETTLE).await;
    let disturbances = match &baseline {
        Some(baseline) => baseline.disturbances(&nemesis).await,
        None => Vec::new(),
    };
    drop(probes);
    failures.append(&mut nemesis.failures);
    failures.extend(clients.end().await);
    let mut verdict = Verdict {
        seed: options.seed,
        peer: options.peer.name(),
        steps,
        skipped,
        failures,
        disturbances,
        ..Verdict::default()
    };
    final_reads::read_everything(&options, &nemesis, &mut verdict).await;
    // Written first, so that it survives a checker that panics or is interrupted.
    let history = recorder.observed().history.to_json_lines();
    std::fs::write(options.dir.join("history.jsonl"), history).context("write history.jsonl")?;
    verdict.evaluate(&recorder, &nemesis, &options);
    verdict.write(&recorder.observed(), &options.dir)?;
    Ok(verdict)
}

/// The kind of the brokers' dedicated disks, if they need any. Removes the disk faults if this
/// machine has no such disks.
fn disk_kind(options: &mut Options, skipped: &mut Vec<String>) -> Result<Option<DiskKind>> {
    let is_disk_fault = |kind: &String| schedule::DISK_KINDS.contains(&kind.as_str());
    if !options.disks.is_explicit() && !options.faults.iter().any(is_disk_fault) {
        return Ok(None);
    }
    match DiskKind::choose(&options.disks, &options.dir, skipped) {
        Ok(kind) => Ok(Some(kind)),
        Err(error) if options.disks.is_explicit() => Err(error).context("create a disk"),
        Err(error) => {
            skipped.push(format!("disk faults: {error:#}"));
            options.faults.retain(|kind| !is_disk_fault(kind));
            Ok(None)
        }
    }
}

fn disks_of(id: i32, kind: &DiskKind, options: &Options) -> Result<Vec<Disk>> {
    // An older copy stays on the disk while its broker is rebuilt.
    let copies = 1 + u64::from(options.faults.contains(schedule::OLDER_COPY));
    let bytes = copies * volume::disk_bytes(&options.workloads, options.duration);
    let mut names = vec![format!("disk-{id}")];
    names.extend(options.disks.journal_disk.then(|| format!("journal-{id}")));
    let create = |name: &String| Disk::create(kind, &options.dir, name, bytes);
    names.iter().map(create).collect()
}

fn nemesis(options: &Options, network: Network, disk_kind: Option<&DiskKind>) -> Result<Nemesis> {
    let count = options.brokers();
    let store = options.is_tiered.then(|| Store::create(&options.dir));
    let store = store.transpose()?;
    let brokers: Result<Vec<Process>> = (1..=count)
        .map(|id| {
            let disks = disk_kind.map(|kind| disks_of(id, kind, options));
            let has_clock = options.faults.contains("clock");
            let clock =
                has_clock.then(|| clock::Clock::create(options.dir.join(format!("clock-{id}"))));
            let mut broker = Process::new(
                &network,
                id,
                1..=BROKERS,
                &options.dir,
                &options.peer,
                disks.transpose()?.unwrap_or_default(),
                clock.transpose()?,
            )?;
            broker.not_joined = id == BROKERS_WITH_MOVES;
            if let Some(store) = &store {
                broker.add_settings(&store.broker_settings())?;
            }
            if options.is_relayed {
                let settings = relay::broker_settings(usize::try_from(id)?);
                broker.add_settings(&settings.map(|(name, value)| (name, format!("{value:?}"))))?;
                broker.add_settings(&[(
                    "http.listener",
                    format!("\"0.0.0.0:{}\"", relay::HTTP_PORT),
                )])?;
            }
            if options.workloads.contains(MQTT) {
                broker.add_settings(&mqtt::broker_settings(options.workloads.contains(AMQP)))?;
            }
            if options.workloads.contains(AMQP) {
                broker.add_settings(&amqp::broker_settings(options.is_tiered))?;
            }
            if options.workloads.contains(SQS) {
                broker.add_settings(&sqs::broker_settings())?;
            }
            for (name, value) in &options.settings {
                broker.add_settings(&[(name.as_str(), value.clone())])?;
            }
            Ok(broker)
        })
        .collect();
    let brokers = brokers?;
    let addresses: Vec<&str> = brokers.iter().map(|broker| &*broker.address).collect();
    let run = Run {
        bootstrap: addresses.join(","),
        large_batches: options.workloads.contains("large"),
        duration: options.duration,
        is_tiered: options.is_tiered,
        is_relayed: options.is_relayed,
        replicas: BROKERS as i16,
        connector: None,
    };
    let mut topics = topics(options);
    if options.workloads.contains(MQTT) {
        topics.push((MQTT, mqtt::PARTITIONS));
    }
    if options.workloads.contains(AMQP) {
        topics.extend(amqp::QUEUES.map(|queue| (queue, 1)));
    }
    if options.workloads.contains(SQS) {
        topics.extend(sqs::QUEUES.map(|queue| (queue, 1)));
    }
    Ok(Nemesis {
        run: Arc::new(run),
        recorder: Arc::default(),
        brokers,
        network,
        store,
        off: BTreeSet::new(),
        has_restored_copy: false,
        losses: Random::new(options.seed),
        busy_loops: options.busy_loops,
        busy: None,
        failures: Vec::new(),
        peer: options.peer.clone(),
        members: Members::new(&topics),
        topic: topics
            .first()
            .map_or(APPENDED, |(topic, _)| topic)
            .to_owned(),
    })
}

/// The topics of the selected workloads, with their partition counts.
#[must_use]
pub fn topics(options: &Options) -> Vec<(&'static str, i32)> {
    let has = |names: &[&str]| names.iter().any(|name| options.workloads.contains(*name));
    let mut topics = Vec::new();
    // The `group` workload needs appended records to read, even on its own.
    if has(&["append", "large", "group"]) {
        topics.push((APPENDED, options.partitions));
    }
    if has(&["plain"]) {
        topics.push((PLAIN, options.partitions));
    }
    if has(&["txn"]) {
        topics.push((TRANSACTED, options.partitions));
    }
    if has(&["transfers"]) {
        topics.push((TRANSFERRED, options.partitions));
    }
    if has(&["many"]) {
        topics.push((MANY, options.many_partitions));
    }
    if has(&[QUEUE]) {
        topics.push((QUEUE, options.partitions));
        topics.push((DEAD_LETTERS, 1));
    }
    if has(&[RETENTION]) {
        topics.push((RETENTION, 1));
    }
    topics
}

/// The settings of a topic. Segments are small, so that they roll during faults.
fn configs(topic: &str, run: &Run) -> Vec<(String, String)> {
    let configs: &[(&str, &str)] = match topic {
        TRANSFERRED => &[
            ("segment.ms", "3000"),
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0.05"),
        ],
        DEAD_LETTERS => &[("errors.deadletterqueue.group.enable", "true")],
        RETENTION => &retention::CONFIGS,
        _ => &[("segment.bytes", "1048576"), ("segment.ms", "10000")],
    };
    let configs = configs.iter();
    let mut configs: BTreeMap<String, String> = configs
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    if topic == MANY {
        let segment_ms = (run.duration / volume::MANY_SEGMENTS).as_millis();
        configs.insert("segment.ms".to_owned(), segment_ms.max(10_000).to_string());
    }
    if run.is_tiered && topic != TRANSFERRED {
        configs.extend(tiering::topic_settings());
    }
    if run.is_relayed {
        configs.insert(relay::TOPIC_SETTING.to_owned(), "true".to_owned());
    }
    configs.into_iter().collect()
}

/// Creates the topics, retrying until the brokers are ready, and configures the share group. Lowers
/// `transaction.version` if the environment has `TRANSACTION_VERSION=1`.
///
/// # Errors
/// Fails if that takes more than a minute.
pub async fn create_topics(run: &Run, topics: &[(&str, i32)]) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(60);
    for (topic, partitions) in topics {
        let new = NewTopic {
            name: (*topic).to_owned(),
            partitions: Some(*partitions),
            replication_factor: Some(run.replicas),
            configs: configs(topic, run),
            ..NewTopic::default()
        };
        loop {
            let created = match Admin::new(run.client()).await {
                Ok(admin) => admin.create_topic(&new, false).await,
                Err(error) => Err(error),
            };
            match created {
                Ok(()) => break,
                Err(error) if error.to_string().contains("exists") => break,
                Err(error) if Instant::now() > deadline => {
                    return Err(error).context("create a topic");
                }
                Err(_) => sleep(Duration::from_millis(300)).await,
            }
        }
    }
    if topics.iter().any(|(topic, _)| *topic == QUEUE) {
        queue::configure(run).await?;
    }
    if std::env::var("TRANSACTION_VERSION").is_ok_and(|version| version == "1") {
        let admin = Admin::new(run.client()).await?;
        admin
            .update_feature("transaction.version", 1, true, false)
            .await?;
    }
    Ok(())
}

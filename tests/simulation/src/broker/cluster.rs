//! The brokers of one run, and the state shared by their tasks, the clients and the driver.

use super::clients::Phase;
use super::copies::{self, Copies};
use super::tiering;
use super::wipes::Wipes;
use crate::entropy::Random;
use crate::history::{History, StoredBatch};
use crate::machine::{Machine, MachineHost};
use crate::run;
use crate::shape::Shape;
use crate::world::{self, Options, REBUILD_MARKER, read};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker::config::Service;
use tidelog_broker::data_dir::set_aside;
use tidelog_broker::{Broker, RunningBroker};
use tidelog_jepsen::check;
use tidelog_jepsen::run::amqp::AMQP;
use tidelog_jepsen::run::disk::DiskOptions;
use tidelog_jepsen::run::peer::Peer;
use tidelog_jepsen::run::recorder::Recorder;
use tidelog_jepsen::{Kind, run as jepsen};
use tidelog_remote::ObjectStore;
use tidelog_remote::memory::MemoryStore;
use tidelog_replication::host::Host;
use tidelog_replication::{BrokerId, GroupId, Node, Partition};

/// Partitions per topic, except for churned topics.
pub const PARTITIONS: i32 = 2;

/// State that survives broker crashes and is shared by their tasks.
pub struct Cluster {
    pub shape: Shape,
    pub options: jepsen::Options,
    /// The remote storage of a tiered run.
    pub store: Option<MemoryStore>,
    dir: PathBuf,
    keeps_history: bool,
    machines: BTreeMap<usize, Arc<Machine>>,
    pub history: Mutex<History>,
    running: Mutex<BTreeMap<usize, Arc<Broker>>>,
    wipes: Mutex<Wipes>,
    pub copies: Mutex<Copies>,
    state: Mutex<State>,
}

/// The replicas of a partition. `None` if a replica is not open.
type Replicas = BTreeMap<BrokerId, Option<Arc<Partition>>>;

struct State {
    phase: Phase,
    /// The clients' results. `None` until the clients start.
    recorder: Option<Arc<Recorder>>,
    /// The number of operations that had completed at the time of healing.
    before_healing: Option<usize>,
    changes: Vec<Change>,
    /// Whether the latecomer has joined, or the shape has none.
    joined: bool,
    /// Whether the clients are to write once more, after they have ended.
    is_writing: bool,
}

/// A change to the brokers or their replicas.
#[derive(Debug, Clone, Copy)]
pub enum Change {
    /// Reassigns some replicas, chosen by this seed.
    Move(u64),
    /// Decommissions the broker.
    Drain(usize),
    /// Puts the broker into maintenance.
    Maintain(usize),
    /// Reverts `Drain` and `Maintain`.
    Restore,
}

impl Cluster {
    pub fn new(
        options: &Options,
        shape: Shape,
        machines: BTreeMap<usize, Arc<Machine>>,
        workloads: BTreeSet<String>,
    ) -> Arc<Cluster> {
        let store = tiering::store(options).filter(|_| !workloads.contains(AMQP));
        let options_of_clients = jepsen::Options {
            seed: options.seed,
            duration: Duration::ZERO,
            workloads,
            faults: BTreeSet::new(),
            stretch: 1,
            is_tiered: store.is_some(),
            is_relayed: store.is_some() && options.seed % 8 < 4 && shape.replicates_across_racks(),
            peer: Peer::Tidelog {
                binary: PathBuf::new(),
            },
            disks: DiskOptions::default(),
            settings: Vec::new(),
            dir: options.dir.clone(),
            partitions: PARTITIONS,
            many_partitions: 0,
            deleted_partitions: 0,
            recovery_limit: Duration::MAX,
            busy_loops: 0,
        };
        Arc::new(Cluster {
            options: options_of_clients,
            store,
            dir: options.dir.clone(),
            keeps_history: options.keeps_history,
            machines,
            history: Mutex::new(History::new(options.show)),
            running: Mutex::default(),
            wipes: Mutex::default(),
            copies: Mutex::default(),
            state: Mutex::new(State {
                phase: Phase::Beginning,
                recorder: None,
                before_healing: None,
                changes: Vec::new(),
                joined: shape.latecomer.is_none(),
                is_writing: false,
            }),
            shape,
        })
    }

    pub fn data_dir(&self, broker: usize) -> PathBuf {
        self.dir.join(broker.to_string())
    }
}

/// Runs one broker until it is crashed.
pub async fn run_broker(cluster: Arc<Cluster>, broker: usize) -> turmoil::Result {
    let failure = run_until_failure(&cluster, broker).await;
    if cluster.wipes.lock().has_returned(broker) && failure.contains("has been replaced") {
        cluster.running.lock().remove(&broker);
        return std::future::pending().await;
    }
    if set_aside::is_ordered(&cluster.data_dir(broker)) {
        cluster.copies.lock().restarts.push(broker);
        return std::future::pending().await;
    }
    Err(failure.into())
}

/// Returns why the broker has exited.
async fn run_until_failure(cluster: &Cluster, broker: usize) -> String {
    let now = turmoil::sim_elapsed().unwrap_or_default();
    tokio::time::sleep(cluster.shape.start_time(broker).saturating_sub(now)).await;
    while cluster.shape.latecomer == Some(broker) && !cluster.state.lock().joined {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let host = Host::Simulated(Arc::new(MachineHost(cluster.machines[&broker].clone())));
    let store = cluster.store.clone();
    let store = store.map(|store| Arc::new(store) as Arc<dyn ObjectStore>);
    let started = RunningBroker::start_with_store(host, cluster.config(broker), store).await;
    let mut running = match started {
        Ok(running) => running,
        Err(error) => return error.to_string(),
    };
    let core = Arc::new(running.messaging.clone());
    let serve = move |accepted| tidelog_amqp091::serve(core.clone(), accepted);
    running.adapters.serve(Service::Amqp, serve);
    cluster
        .running
        .lock()
        .insert(broker, running.broker.clone());
    let failure = running.failed().await;
    if cluster.wipes.lock().has_returned(broker) {
        running.stop().await;
    }
    failure
}

/// The operations that the driver uses.
impl Cluster {
    pub fn phase(&self) -> Phase {
        self.state.lock().phase
    }

    pub fn set_phase(&self, phase: Phase) {
        self.state.lock().phase = phase;
    }

    pub fn is_writing(&self) -> bool {
        self.state.lock().is_writing
    }

    pub fn set_is_writing(&self, is_writing: bool) {
        self.state.lock().is_writing = is_writing;
    }

    /// Whether all brokers that have joined are running, and follow a controller.
    pub fn all_know_a_controller(&self) -> bool {
        let joined = self.shape.brokers - usize::from(!self.state.lock().joined);
        let running = self.running.lock();
        let mut nodes = running.values().map(|broker| &broker.cluster.node);
        running.len() == joined && nodes.all(|node| node.metadata_leader().is_some())
    }

    /// Makes every periodic task of the running brokers panic.
    pub fn inject_panics(&self) {
        for broker in self.running.lock().values() {
            broker.cluster.tasks.inject_panics();
            broker.cluster.node.tasks().inject_panics();
        }
    }

    /// Whether all brokers that have joined are ready.
    pub fn all_are_ready(&self) -> bool {
        let is_ready = |broker: &Arc<Broker>| world::unready_reasons(broker).is_empty();
        self.all_know_a_controller() && self.running.lock().values().all(is_ready)
    }

    /// Whether the others could rebuild one more broker. Every partition needs an intact replica, even
    /// one that a reassignment has left with two.
    fn can_lose_a_disk(&self) -> bool {
        self.shape.replicas > 1 && !self.is_rebuilding()
    }

    /// Registers the recorder once the clients start.
    pub fn record(&self, recorder: &Arc<Recorder>) {
        self.state.lock().recorder = Some(recorder.clone());
    }

    pub fn heal(&self) {
        let mut state = self.state.lock();
        let ended = state.recorder.as_ref().map(|r| r.observed().timed.len());
        state.before_healing = ended;
        state.joined = true;
    }

    pub fn is_healed(&self) -> bool {
        self.state.lock().before_healing.is_some()
    }

    /// Whether every partition of the `append` topic has accepted a write since healing.
    pub fn has_recovered(&self) -> bool {
        let state = self.state.lock();
        let (Some(recorder), Some(before)) = (&state.recorder, state.before_healing) else {
            return false;
        };
        let observed = recorder.observed();
        let since = observed.timed[before..].iter();
        let sent = since.filter(|t| t.f == "send" && t.kind == Kind::Ok);
        let partitions: BTreeSet<i32> = sent.filter_map(|t| t.partition).collect();
        partitions.len() == PARTITIONS as usize
    }

    pub fn changes(&self) -> Vec<Change> {
        std::mem::take(&mut self.state.lock().changes)
    }

    /// The replicas of every partition, according to the newest metadata.
    fn replicas(&self) -> BTreeMap<GroupId, (String, Replicas)> {
        let running = self.running.lock();
        let newest = running.values().map(|b| b.cluster.metadata.load_full());
        let Some(image) = newest.max_by_key(|image| image.applied_index) else {
            return BTreeMap::new();
        };
        let mut all = BTreeMap::new();
        for (topic, info) in image.topics.iter() {
            for (index, partition) in info.partitions.iter().enumerate() {
                let replica = |broker: &BrokerId| {
                    let broker = running.get(&(broker.0 as usize))?;
                    broker.cluster.node.partition(partition.group)
                };
                let replicas = partition.replicas.iter().map(|b| (*b, replica(b)));
                let replicas = replicas.collect();
                all.insert(partition.group, (format!("{topic}-{index}"), replicas));
            }
        }
        all
    }

    /// The highest metadata index that any broker has applied.
    pub fn newest_metadata(&self) -> u64 {
        let running = self.running.lock();
        let indexes = running
            .values()
            .map(|b| b.cluster.metadata.load().applied_index);
        indexes.max().unwrap_or(0)
    }

    /// Whether all brokers have applied at least this metadata index. A broker whose disk is still
    /// slow may lag.
    pub fn all_have_metadata(&self, metadata: u64) -> bool {
        let running = self.running.lock();
        let mut indexes = running
            .values()
            .map(|b| b.cluster.metadata.load().applied_index);
        indexes.all(|index| index >= metadata)
    }

    /// Whether any broker is still rebuilding its replicas.
    pub fn is_rebuilding(&self) -> bool {
        let marker = |broker: usize| self.data_dir(broker).join(REBUILD_MARKER);
        self.wipes.lock().is_pending()
            || self.copies.lock().restored.is_some()
            || (1..=self.shape.brokers).any(|broker| marker(broker).exists())
    }

    /// Whether a running broker has replicated through the store.
    pub fn has_relayed(&self) -> bool {
        let running = self.running.lock();
        running
            .values()
            .any(|broker| broker.cluster.node.metrics().relay.relayed_bytes > 0)
    }

    /// Whether every open replica of the `append` topic has left records to the store.
    pub fn has_dropped(&self) -> bool {
        let all = self.replicas().into_values();
        let appended = all.filter(|(name, _)| name.starts_with("append-"));
        let mut open = appended.flat_map(|(_, replicas)| replicas.into_values().flatten());
        open.all(|replica| replica.log().is_remote(0))
    }

    /// Whether every assigned replica is open and has the same start and end offsets, remote
    /// ranges and progress of share groups as the others. A tiered one must also have dropped all that it may.
    pub fn is_settled(&self) -> bool {
        let all = self.replicas();
        let offsets = |replica: &Arc<Partition>| {
            let log = replica.log();
            let remote = log.remote_ranges(i64::MIN, i64::MAX);
            let groups = log.share_groups();
            let shares: Vec<_> = groups.iter().map(|g| log.share_progress(g)).collect();
            (log.log_start_offset(), log.log_end_offset(), remote, shares)
        };
        let is_tiered = |replica: &&Arc<Partition>| {
            let is_internal = replica.spec().topic.starts_with("__");
            self.store.is_some() && !is_internal && !replica.log().is_compacted()
        };
        let open = all.values().flat_map(|(_, r)| r.values().flatten());
        let mut tiered = open.filter(is_tiered);
        !all.is_empty()
            && tiered.all(|replica| tiering::is_within_local_retention(replica))
            && self
                .store
                .iter()
                .all(|store| tiering::relay_keys(store).is_empty())
            && !self.is_rebuilding()
            && all.values().all(|(_, replicas)| {
                let mut ends = replicas.values().map(|r| r.as_ref().map(offsets));
                let first = ends.next().flatten();
                first.is_some() && ends.all(|end| end == first)
            })
    }

    /// Checks the client history, and compares the complete logs of all replicas.
    pub fn check(&self) {
        let mut found = Vec::new();
        if let Some(recorder) = &self.state.lock().recorder {
            let observed = recorder.observed();
            if self.keeps_history {
                let lines = observed.history.to_json_lines();
                std::fs::write(self.dir.join("history.jsonl"), lines).expect("written");
            }
            let report = check::all(&observed.history);
            found.extend(report.anomalies.iter().map(|a| format!("{a:?}")));
            if !report.is_valid() && report.anomalies.is_empty() {
                found.push("nothing was acknowledged, or nothing was read".to_owned());
            }
        }
        for violation in found {
            self.history.lock().fail(violation);
        }
        self.compare_replicas();
    }

    pub fn compare_replicas(&self) {
        let mut found = Vec::new();
        for (name, replicas) in self.replicas().values() {
            let open = replicas.iter().filter_map(|(b, r)| Some((*b, r.as_ref()?)));
            let logs: Result<Vec<_>, String> = open
                .filter(|(_, replica)| !world::is_cleaned(replica))
                .map(|(broker, replica)| self.whole_log(broker, replica))
                .collect();
            match logs {
                Ok(logs) if logs.windows(2).all(|two| two[0] == two[1]) => {}
                Ok(_) => found.push(format!("the replicas of {name} differ")),
                Err(error) => found.push(format!("{name}: {error}")),
            }
        }
        let mut history = self.history.lock();
        for violation in found {
            history.fail(violation);
        }
    }

    /// All batches of a replica. Those in the store must equal what the disks were seen to hold.
    fn whole_log(
        &self,
        broker: BrokerId,
        replica: &Partition,
    ) -> Result<Vec<(i64, StoredBatch)>, String> {
        let (log, mut batches) = (replica.log(), Vec::new());
        if let Some(store) = &self.store {
            batches = tiering::read_remote(store, replica, log.local_start_offset())?;
            let mut history = self.history.lock();
            for (offset, stored) in &batches {
                history.record_batch(replica.spec().group, broker, *offset, *stored);
            }
        }
        batches.extend(read(
            replica,
            log.local_start_offset(),
            log.log_end_offset(),
        ));
        Ok(batches)
    }
}

impl run::Cluster for Cluster {
    const HAS_CLIENTS: bool = true;

    fn history(&self) -> &Mutex<History> {
        &self.history
    }

    fn nodes(&self) -> BTreeMap<usize, Arc<Node>> {
        let running = self.running.lock();
        running
            .iter()
            .map(|(b, r)| (*b, r.cluster.node.clone()))
            .collect()
    }

    fn state(&self) -> String {
        let mut lines = vec![format!("{:?}", self.options.workloads)];
        for (id, broker) in self.running.lock().iter() {
            let reasons = world::unready_reasons(broker).into_iter();
            lines.extend(reasons.map(|reason| format!("{id} is not ready: {reason}")));
        }
        for (group, (name, replicas)) in self.replicas() {
            let describe = |replica: &Arc<Partition>| {
                let log = replica.log();
                let local = log.local_start_offset()..log.log_end_offset();
                let uploaded = log.remote_summary().end;
                format!("{:?}, has {local:?}, uploaded {uploaded}", replica.role())
            };
            let each = replicas
                .iter()
                .map(|(b, r)| format!("{b}: {}", r.as_ref().map_or("-".to_owned(), describe)));
            let each: Vec<_> = each.collect();
            lines.push(format!("{name} ({}): {}", group.0, each.join("; ")));
        }
        let state = self.state.lock();
        if let Some(recorder) = &state.recorder {
            lines.push(format!("client errors: {:?}", recorder.observed().errors));
        }
        lines.join("\n")
    }

    fn acknowledged(&self) -> u64 {
        let state = self.state.lock();
        let Some(recorder) = &state.recorder else {
            return 0;
        };
        check::all(&recorder.observed().history).acknowledged_count as u64
    }

    fn on_crash(&self, broker: usize) {
        self.running.lock().remove(&broker);
    }

    fn change_members(&self, random: &mut Random) {
        let mut state = self.state.lock();
        let broker = 1 + random.below(self.shape.brokers);
        let change = match random.below(6) {
            0 => Change::Drain(broker),
            1 => Change::Maintain(broker),
            _ if !state.joined => {
                state.joined = true;
                drop(state);
                return self.history.lock().note("the last broker joins");
            }
            _ => Change::Move(random.next()),
        };
        state.changes.push(change);
        drop(state);
        self.history.lock().note(&format!("{change:?}"));
    }

    fn corrupt_journal(&self, broker: usize) -> bool {
        self.can_lose_a_disk() && world::lose_journal(&self.data_dir(broker))
    }

    fn wipe(&self, broker: usize) -> bool {
        let is_copied = self.copies.lock().taken == Some(broker);
        !is_copied
            && self.can_lose_a_disk()
            && self.wipes.lock().wipe(broker, &self.data_dir(broker))
    }

    fn wiped_broker(&self) -> Option<usize> {
        let restored = self.copies.lock().restored;
        let wiped = self.wipes.lock().broker_that_can_return();
        wiped.filter(|_| restored.is_none())
    }

    fn exchange_data_dirs(&self) {
        self.wipes.lock().exchange();
    }

    fn take_restarts(&self) -> Vec<usize> {
        std::mem::take(&mut self.copies.lock().restarts)
    }

    fn restore_members(&self) {
        self.state.lock().changes.push(Change::Restore);
    }

    fn observe(&self) {
        let mut history = self.history.lock();
        for (broker, node) in self.nodes() {
            let mut copies = self.copies.lock();
            if copies.outvoted == Some(broker) {
                continue;
            }
            if !node.facts().is_new {
                self.wipes.lock().record_admitted(broker);
                let is_replaced = |copy: &mut usize| {
                    *copy == broker && copies::is_set_aside(&self.data_dir(broker))
                };
                copies.restored.take_if(is_replaced);
            }
            history.record_removals(&node);
            world::observe(&mut history, broker, &node);
        }
    }
}

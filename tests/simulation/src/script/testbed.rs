//! The hosts of a script, and the broker process on each.

use crate::entropy::Random;
use crate::history::History;
use crate::logs::Log;
use crate::machine::{Machine, MachineHost};
use crate::network::Links;
use crate::run;
use crate::world::{self, Hosts, Options, TICK};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidelog_broker::config::BrokerConfig;
use tidelog_broker::{Broker, RunningBroker};
use tidelog_remote::ObjectStore;
use tidelog_remote::memory::MemoryStore;
use tidelog_replication::Node;
use tidelog_replication::host::Host;
use tokio::sync::Notify;

/// The number of each broker's last log lines that a failure prints.
const LINES_SHOWN: usize = 5;

/// Either switch ends all tasks of a host, and tears the journal's write in progress.
pub(super) enum Power {
    /// The host no longer responds.
    Off,
    /// The host runs its process. If it has none, it refuses connections.
    Reset,
}

/// One run of a broker.
#[derive(Clone)]
pub(super) struct Process {
    pub config: Arc<BrokerConfig>,
    pub store: Option<MemoryStore>,
    pub state: ProcessState,
    pub log: Log,
    /// Requests a graceful shutdown.
    pub stop: Arc<Notify>,
    /// Otherwise a fatal error of the broker fails the run.
    pub may_fail: bool,
}

#[derive(Clone)]
pub(super) enum ProcessState {
    Starting,
    Running(Arc<Broker>),
    /// Has the fatal error, if there was one.
    Exited(Option<String>),
}

/// The state that a script shares with the driver and the hosts.
pub struct Testbed {
    pub seed: u64,
    pub dir: PathBuf,
    pub history: Mutex<History>,
    pub links: Arc<Links>,
    pub(super) processes: Mutex<BTreeMap<usize, Process>>,
    /// The hosts whose data directories belong to another history than the one that is checked.
    pub(super) unobserved: Mutex<BTreeSet<usize>>,
    spares_logs: AtomicBool,
    random: Mutex<Random>,
    pub machines: BTreeMap<usize, Arc<Machine>>,
    switches: Mutex<Vec<(usize, Power)>>,
}

impl Testbed {
    pub(super) fn new(options: &Options, hosts: &Hosts<'_>) -> Arc<Testbed> {
        Arc::new(Testbed {
            seed: options.seed,
            dir: options.dir.clone(),
            history: Mutex::new(History::new(options.show)),
            links: hosts.links.clone(),
            processes: Mutex::default(),
            unobserved: Mutex::default(),
            spares_logs: AtomicBool::new(false),
            random: Mutex::new(Random::new(options.seed, 2)),
            machines: hosts.machines.clone(),
            switches: Mutex::default(),
        })
    }

    /// A new generator that derives from the seed.
    pub fn random(&self) -> Random {
        Random::new(self.random.lock().next(), 0)
    }

    /// Keeps the checks from reading the replicas, which would meet their damage before any broker does.
    pub fn spare_logs(&self) {
        self.spares_logs.store(true, Ordering::Relaxed);
    }

    pub fn note(&self, event: &str) {
        self.history.lock().note(event);
    }

    pub(super) fn machine(&self, host: usize) -> Host {
        Host::Simulated(Arc::new(MachineHost(self.machines[&host].clone())))
    }

    /// Returns once the driver has switched the host, which it can do only between two steps.
    pub(super) async fn switch(&self, host: usize, power: Power) {
        self.switches.lock().push((host, power));
        while !self.switches.lock().is_empty() {
            tokio::time::sleep(TICK).await;
        }
    }

    pub(super) fn take_switches(&self) -> Vec<(usize, Power)> {
        std::mem::take(&mut self.switches.lock())
    }

    /// The software of a host, which runs the process that it has at the time of this call.
    pub(super) fn run_host(self: Arc<Self>, host: usize) -> impl Future<Output = turmoil::Result> {
        let process = self.processes.lock().get(&host).cloned();
        async move {
            if let Some(process) = process {
                process.log.capture();
                match self.run_process(host, &process).await {
                    Some(error) if !process.may_fail => {
                        return Err(format!("{host}: {error}").into());
                    }
                    error => self.set_state(host, ProcessState::Exited(error)),
                }
            }
            std::future::pending().await
        }
    }

    /// Returns the broker's fatal error, unless it was asked to stop.
    async fn run_process(&self, host: usize, process: &Process) -> Option<String> {
        let store = process.store.clone();
        let store = store.map(|store| Arc::new(store) as Arc<dyn ObjectStore>);
        let config = BrokerConfig::clone(&process.config);
        let started = tokio::select! {
            started = RunningBroker::start_with_store(self.machine(host), config, store) => started,
            () = process.stop.notified() => return None,
        };
        let mut running = match started {
            Ok(running) => running,
            Err(error) => return Some(error.to_string()),
        };
        self.set_state(host, ProcessState::Running(running.broker.clone()));
        let error = tokio::select! {
            error = running.failed() => Some(error),
            () = process.stop.notified() => None,
        };
        running.stop().await;
        error
    }

    fn set_state(&self, host: usize, state: ProcessState) {
        if let Some(process) = self.processes.lock().get_mut(&host) {
            process.state = state;
        }
    }
}

impl ProcessState {
    /// Empty if the broker is ready.
    pub fn unready_reasons(&self) -> Vec<String> {
        match self {
            ProcessState::Starting => vec!["it is starting".to_owned()],
            ProcessState::Running(broker) => world::unready_reasons(broker),
            ProcessState::Exited(error) => vec![format!("it has exited: {error:?}")],
        }
    }
}

impl run::Cluster for Testbed {
    const HAS_CLIENTS: bool = true;

    fn history(&self) -> &Mutex<History> {
        &self.history
    }

    fn nodes(&self) -> BTreeMap<usize, Arc<Node>> {
        let (processes, unobserved) = (self.processes.lock(), self.unobserved.lock());
        let observed = processes
            .iter()
            .filter(|(host, _)| !unobserved.contains(host));
        let nodes = observed.filter_map(|(_, process)| match &process.state {
            ProcessState::Running(broker) => Some(broker.cluster.node.clone()),
            _ => None,
        });
        nodes.map(|node| (node.broker().0 as usize, node)).collect()
    }

    fn state(&self) -> String {
        let mut lines = Vec::new();
        for (host, process) in self.processes.lock().iter() {
            lines.push(format!(
                "host {host}: {:?}",
                process.state.unready_reasons()
            ));
            let log = process.log.text();
            let skipped = log.lines().count().saturating_sub(LINES_SHOWN);
            lines.extend(log.lines().skip(skipped).map(|line| format!("    {line}")));
        }
        lines.join("\n")
    }

    fn acknowledged(&self) -> u64 {
        self.history.lock().acknowledged
    }

    fn on_crash(&self, _: usize) {}

    fn change_members(&self, _: &mut Random) {}

    fn observe(&self) {
        let mut history = self.history.lock();
        for (broker, node) in self.nodes() {
            history.record_removals(&node);
            match self.spares_logs.load(Ordering::Relaxed) {
                true => world::observe_leaders(&mut history, broker, &node),
                false => world::observe(&mut history, broker, &node),
            }
        }
    }
}

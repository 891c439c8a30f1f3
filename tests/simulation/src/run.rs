//! Drives one run step by step: the simulated hosts, and the brokers whose history is checked.

use crate::entropy::{self, Random};
use crate::history::{History, Reports};
use crate::network::Links;
use crate::world::{self, Hosts, Options, PANICKED, Report, STEPS, TICK, id, name};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_replication::{Node, Role};

const OBSERVE_EVERY: u32 = 5;

/// The brokers of a run, and the state that survives their crashes.
pub trait Cluster {
    /// Whether clients run on a separate host.
    const HAS_CLIENTS: bool;

    fn history(&self) -> &Mutex<History>;
    /// The running nodes.
    fn nodes(&self) -> BTreeMap<usize, Arc<Node>>;
    /// Describes the state of every replica, for failure messages.
    fn state(&self) -> String;
    /// The number of values acknowledged to clients.
    fn acknowledged(&self) -> u64;
    /// Called when the broker has been crashed.
    fn on_crash(&self, broker: usize);
    /// Reassigns some replicas or changes the membership in another way.
    fn change_members(&self, random: &mut Random);
    /// Reverts the membership changes that need to be undone.
    fn restore_members(&self) {}
    /// Corrupts the journal of a broker that is down, unless the cluster could not recover from that.
    /// Returns whether it did.
    fn corrupt_journal(&self, _broker: usize) -> bool {
        false
    }

    /// Gives a broker that is down an empty data directory, unless the cluster could not recover from
    /// that. Returns whether it did.
    fn wipe(&self, _broker: usize) -> bool {
        false
    }
    /// The broker that was wiped last, if its old data directory can return.
    fn wiped_broker(&self) -> Option<usize> {
        None
    }
    /// Exchanges the data directory of that broker, which is down, with its other one.
    fn exchange_data_dirs(&self) {}

    /// The brokers that have exited in order to be started again.
    fn take_restarts(&self) -> Vec<usize> {
        Vec::new()
    }

    /// A broker that leads a group whose newest membership is not committed.
    fn leader_changing_members(&self) -> Option<usize> {
        let is_changing = |node: &Node| {
            node.partitions().iter().any(|partition| {
                let members = node.members(partition.spec().group);
                matches!(partition.role(), Role::Leader { ready: true, .. })
                    && members.is_some_and(|members| !members.committed)
            })
        };
        let mut nodes = self.nodes().into_iter();
        nodes.find_map(|(broker, node)| is_changing(&node).then_some(broker))
    }

    /// Observes all running brokers.
    fn observe(&self) {
        let nodes = self.nodes();
        let mut history = self.history().lock();
        for (broker, node) in &nodes {
            world::observe(&mut history, *broker, node);
        }
    }
}

pub struct Run<'a, C> {
    pub hosts: Hosts<'a>,
    pub cluster: Arc<C>,
    steps: u32,
}

impl<'a, C: Cluster> Run<'a, C> {
    pub fn new(hosts: Hosts<'a>, cluster: Arc<C>) -> Run<'a, C> {
        if hosts.machines.values().any(|machine| machine.lies) {
            cluster.history().lock().allowed_reports = Reports::Conflicts;
        }
        Run {
            hosts,
            cluster,
            steps: 0,
        }
    }

    /// Builds the report of a run that ended with `done`.
    ///
    /// # Errors
    /// Returns the invariant violations.
    pub fn report(&self, done: Result<(), String>) -> Result<Report, Vec<String>> {
        let mut history = self.cluster.history().lock();
        if let Err(error) = done {
            history.fail(error);
        }
        if history.violations.is_empty() {
            drop(history);
            let acknowledged = self.cluster.acknowledged();
            Ok(Report {
                fingerprint: self.cluster.history().lock().fingerprint(),
                acknowledged,
                simulated: self.hosts.sim.elapsed(),
            })
        } else {
            Err(std::mem::take(&mut history.violations))
        }
    }

    pub fn advance_to(&mut self, until: Duration) -> Result<(), String> {
        while self.hosts.sim.elapsed() < until {
            self.step()?;
        }
        Ok(())
    }

    pub fn until(
        &mut self,
        what: &str,
        limit: Duration,
        condition: impl Fn(&C) -> bool,
    ) -> Result<(), String> {
        let until = self.hosts.sim.elapsed() + limit;
        while !condition(&self.cluster) {
            if self.hosts.sim.elapsed() > until {
                let state = self.cluster.state();
                return Err(format!(
                    "timed out after {limit:?} waiting until {what}\n{state}"
                ));
            }
            self.advance_to(self.hosts.sim.elapsed() + TICK * 50)?;
        }
        self.note(what);
        Ok(())
    }

    pub fn step(&mut self) -> Result<(), String> {
        let now = self.hosts.sim.elapsed();
        entropy::set_time(now);
        self.cluster.history().lock().set_now(now);
        self.hosts
            .sim
            .step()
            .map_err(|e| format!("a broker stopped: {e}"))?;
        self.steps += 1;
        STEPS.fetch_add(1, Ordering::Relaxed);
        for broker in self.cluster.take_restarts() {
            self.crash(broker);
            self.start(broker);
        }
        if self.steps.is_multiple_of(OBSERVE_EVERY) {
            self.cluster.observe();
            for node in self.cluster.nodes().values() {
                self.cluster.history().lock().check_reports(node);
            }
        }
        if self.steps.is_multiple_of(1000) {
            self.count_traffic();
        }
        if PANICKED.load(Ordering::Relaxed) {
            return Err("a task panicked".to_owned());
        }
        if self.cluster.history().lock().violations.is_empty() {
            Ok(())
        } else {
            Err("stopped at the first violation".to_owned())
        }
    }

    pub fn note(&self, event: &str) {
        self.cluster.history().lock().note(event);
    }

    /// Adds every broker's network and sync counters to the trace. Runs that diverge anywhere soon
    /// diverge here.
    pub fn count_traffic(&self) {
        let nodes = self.cluster.nodes();
        let counts = nodes.iter().map(|(broker, node)| {
            let metrics = node.metrics();
            let syncs = metrics.journal.syncs;
            (
                *broker,
                [metrics.peer_bytes_out, metrics.peer_bytes_in, syncs],
            )
        });
        let counts: BTreeMap<_, _> = counts.collect();
        self.note(&format!("bytes sent, received, syncs: {counts:?}"));
    }

    /// Crashes a broker immediately.
    pub fn crash(&mut self, broker: usize) {
        self.note(&format!("{broker} crashes"));
        self.cluster.on_crash(broker);
        self.hosts.sim.crash(name(broker));
        self.cluster.history().lock().record_crash(id(broker));
    }

    pub fn start(&mut self, broker: usize) {
        self.note(&format!("{broker} starts"));
        self.hosts.sim.bounce(name(broker));
    }
}

/// Creates the hosts for `brokers` brokers without starting them.
pub fn hosts<'a>(options: &Options, brokers: usize, random: &mut Random) -> Hosts<'a> {
    let links = Arc::new(Links::default());
    Hosts {
        sim: world::sim(options.tick, random),
        brokers,
        machines: world::machines(options, brokers, &links),
        links,
    }
}

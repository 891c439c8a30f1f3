//! Simulates complete brokers with the clients and checkers of `tidelog-jepsen`, covering
//! coordinators, transactions, groups, compaction, queues, topic churn and reassignments. A run
//! injects faults for a while, then heals the cluster, which must converge and contain everything
//! that was acknowledged. Half of the seeds without queues also use `tiering`, and the
//! others restore `copies` of data directories. Half of the tiered runs replicate through the store,
//! if their [`Shape`] has replicas in several racks.

mod clients;
mod cluster;
mod copies;
mod settings;
mod tiering;
mod wipes;

use crate::entropy::Random;
use crate::faults::Faults;
use crate::run::{self, Run};
use crate::shape::{BROKERS_MAX, Shape};
use crate::world::{CLIENTS, Options, Report, name};
use clients::Phase;
use cluster::Cluster;
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_jepsen::run::amqp::AMQP;
use tiering::StoreFaults;

/// The brokers must be ready, and the topics created, within this time.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
/// Appends must be acknowledged within this time after healing. It allows for a client's backoff.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);
/// After that, reassignments must finish and clients must read everything within this time.
const END_TIMEOUT: Duration = Duration::from_secs(240);
/// Then all replicas must converge within this time.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Chooses among the workloads of Kafka's protocol.
pub fn any_workloads(random: &mut Random) -> BTreeSet<String> {
    let mut workloads = BTreeSet::from(["append".to_owned()]);
    for workload in ["txn", "group", "transfers", "churn", "retention"] {
        if random.one_in(2) {
            workloads.insert(workload.to_owned());
        }
    }
    workloads
}

/// The appends show when the cluster has recovered.
pub fn queue_workloads(_: &mut Random) -> BTreeSet<String> {
    ["append", AMQP].map(str::to_owned).into()
}

fn draw_shape(options: &Options) -> Shape {
    let mut random = Random::new(options.seed, 9);
    if copies::ends_with_split(options) {
        return Shape {
            replicas: 3,
            ..Shape::draw(&mut random, 3..=3)
        };
    }
    // In a small cluster, faults more often hit several replicas of one partition.
    let sizes = if random.one_in(3) {
        3..=5
    } else {
        1..=BROKERS_MAX
    };
    Shape::draw(&mut random, sizes)
}

/// Runs one simulation.
///
/// # Errors
/// Returns the violations that were found.
pub fn run(
    options: &Options,
    choose_workloads: fn(&mut Random) -> BTreeSet<String>,
) -> Result<Report, Vec<String>> {
    let mut random = Random::new(options.seed, 1);
    let shape = draw_shape(options);
    println!("{shape:?}");
    let brokers = shape.brokers;
    let restores_copy = copies::restores_copy(options) && shape.replicas > 1;
    let workloads = choose_workloads(&mut random);
    let mut hosts = run::hosts(options, brokers, &mut random);
    let cluster = Cluster::new(options, shape, hosts.machines.clone(), workloads);
    for broker in 1..=brokers {
        let cluster = cluster.clone();
        hosts.sim.host(name(broker), move || {
            cluster::run_broker(cluster.clone(), broker)
        });
    }
    let (clients, links) = (cluster.clone(), hosts.links.clone());
    hosts.sim.host(name(CLIENTS), move || {
        clients::run(clients.clone(), links.clone())
    });
    let mut run = Run::new(hosts, cluster);
    let mut done = run.inject_faults_and_heal(random, restores_copy);
    if copies::ends_with_split(options) {
        done = done.and_then(|()| run.split(&mut Random::new(options.seed, 8)));
    }
    run.report(done)
}

impl Run<'_, Cluster> {
    /// Injects faults for `time`, and ends them. `meanwhile` runs before every step.
    fn inject_faults(
        &mut self,
        faults: &mut Faults,
        time: Duration,
        mut meanwhile: impl FnMut(&mut Self),
    ) -> Result<(), String> {
        let end = self.hosts.sim.elapsed() + time;
        let (store, seed) = (self.cluster.store.clone(), self.cluster.options.seed);
        let mut store_faults = store.map(|store| StoreFaults::new(store, seed));
        let mut panic_at = (seed % 3 == 1).then(|| end - time / 2);
        while self.hosts.sim.elapsed() < end {
            faults.tick(self);
            let now = self.hosts.sim.elapsed();
            if let Some(event) = store_faults.as_mut().and_then(|faults| faults.tick(now)) {
                self.note(&event);
            }
            if panic_at.take_if(|at| now >= *at).is_some() {
                self.note("all periodic tasks panic");
                self.cluster.inject_panics();
            }
            meanwhile(self);
            self.step()?;
        }
        faults.end(self);
        store_faults.iter_mut().for_each(StoreFaults::end);
        Ok(())
    }

    /// Takes a copy during some faults, and restores it before some more. The calm between them counts
    /// towards `time`.
    fn inject_faults_and_copy(
        &mut self,
        faults: &mut Faults,
        time: Duration,
    ) -> Result<(), String> {
        let mut random = Random::new(self.cluster.options.seed, 7);
        let (broker, part) = (
            1 + random.below(self.cluster.shape.initial_brokers()),
            time / 3,
        );
        let copy_at = self.hosts.sim.elapsed() + random.millis(0, part.as_millis() as u64 / 2);
        self.inject_faults(faults, part, |run| {
            if run.hosts.sim.elapsed() >= copy_at {
                run.take_copy(broker);
            }
        })?;
        self.restore_copy()?;
        self.inject_faults(faults, part, |_| {})
    }

    fn inject_faults_and_heal(
        &mut self,
        mut random: Random,
        restores_copy: bool,
    ) -> Result<(), String> {
        self.until(
            "all brokers are ready",
            STARTUP_TIMEOUT,
            Cluster::all_are_ready,
        )?;
        self.until("the topics are created", STARTUP_TIMEOUT, |cluster| {
            cluster.phase() == Phase::Working
        })?;
        if self.cluster.options.is_relayed {
            self.until("batches are relayed", STARTUP_TIMEOUT, Cluster::has_relayed)?;
        }
        let begin = self.hosts.sim.elapsed() + random.millis(500, 3_000);
        let time = random.millis(3_000, 12_000);
        self.advance_to(begin)?;
        let mut faults = Faults::new(random);
        match restores_copy {
            true => self.inject_faults_and_copy(&mut faults, time)?,
            false => self.inject_faults(&mut faults, time, |_| {})?,
        }
        self.note("healed");
        self.cluster.heal();
        self.until(
            "every partition accepts appends again",
            RECOVERY_TIMEOUT,
            |cluster| cluster.has_recovered(),
        )?;
        let metadata = self.cluster.newest_metadata();
        self.until("all brokers know the topics", SETTLE_TIMEOUT, |cluster| {
            cluster.all_have_metadata(metadata)
        })?;
        if self.cluster.store.is_some() {
            // The final reads then begin in the store.
            self.until("records are dropped", SETTLE_TIMEOUT, Cluster::has_dropped)?;
        }
        self.cluster.set_phase(Phase::Ending);
        self.until("clients have read everything", END_TIMEOUT, |cluster| {
            cluster.phase() == Phase::Ended
        })?;
        self.until("all replicas have converged", SETTLE_TIMEOUT, |cluster| {
            cluster.is_settled()
        })?;
        self.until(
            "all brokers are ready again",
            SETTLE_TIMEOUT,
            Cluster::all_are_ready,
        )?;
        self.cluster.check();
        self.count_traffic();
        Ok(())
    }
}

//! The metadata group alone, with some replicas on openraft and some on our core. Each engine checks
//! the other: they must elect, replicate, change members and exchange snapshots as one group. A broker
//! may change its engine at a restart, as in an upgrade or a downgrade, and keeps its journal.

mod cluster;
mod commands;

use crate::entropy::Random;
use crate::faults::Faults;
use crate::run::{self, Cluster as _, Run};
use crate::world::{Options, RECOVERY_LIMIT, Report, name};
use cluster::{BROKERS, Cluster};
use std::time::Duration;

/// Long enough for a leader to purge entries that it was still trying to send to a dead follower.
const DOWNTIME: Duration = Duration::from_secs(3);

/// Does one run.
///
/// # Errors
/// The violations that were found.
pub fn run(options: &Options) -> Result<Report, Vec<String>> {
    let mut random = Random::new(options.seed, 1);
    let mut hosts = run::hosts(options, BROKERS, &mut random);
    let cluster = Cluster::new(options, hosts.machines.clone());
    for broker in 1..=BROKERS {
        let cluster = cluster.clone();
        hosts.sim.host(name(broker), move || {
            cluster::run_broker(cluster.clone(), broker)
        });
    }
    let mut run = Run::new(hosts, cluster);
    let done = run.inject_faults(&mut random);
    let done = done.and_then(|()| run.recover_and_fail_over());
    run.report(done)
}

impl Run<'_, Cluster> {
    fn inject_faults(&mut self, random: &mut Random) -> Result<(), String> {
        self.go_on(random.millis(100, 1_000))?;
        let end = self.hosts.sim.elapsed() + random.millis(5_000, 12_000);
        let mut faults = Faults::new(Random::new(random.next(), 0));
        while self.hosts.sim.elapsed() < end {
            faults.at(self);
            if random.one_in(1_000) {
                self.cluster.change_members(random);
            }
            self.step()?;
        }
        faults.end(self);
        self.cluster.choose_voters(3, random);
        self.note("healed");
        Ok(())
    }

    /// The group must make progress while its former leader is dead, and bring that broker back by a
    /// snapshot.
    fn recover_and_fail_over(&mut self) -> Result<(), String> {
        self.await_write()?;
        self.until("the voters are as wanted", RECOVERY_LIMIT, |cluster| {
            cluster.settled_leader().is_some()
        })?;
        let leader = self.cluster.settled_leader().ok_or("no leader")?;
        let snapshots = self.cluster.commands.lock().snapshots;
        self.crash(leader);
        self.await_write()?;
        self.go_on(self.hosts.sim.elapsed() + DOWNTIME)?;
        self.start(leader);
        self.until("a snapshot is installed", RECOVERY_LIMIT, |cluster| {
            cluster.commands.lock().snapshots > snapshots
        })?;
        self.cluster.stop_clients();
        self.until("all replicas are equal", RECOVERY_LIMIT, Cluster::is_equal)?;
        self.count_traffic();
        Ok(())
    }

    fn await_write(&mut self) -> Result<(), String> {
        let before = self.cluster.acknowledged();
        self.until("a write is acknowledged", RECOVERY_LIMIT, |cluster| {
            cluster.acknowledged() > before
        })
    }
}

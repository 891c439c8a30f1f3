//! Simulates the metadata group alone, with some replicas on openraft and some on the partitions'
//! core. Each engine checks the other: they must elect leaders, replicate, change members, exchange
//! snapshots and rebuild lost replicas as one group. A broker may change its engine at a restart and
//! keep its journal, as in an upgrade or a rollback.

mod cluster;
mod commands;

use crate::entropy::Random;
use crate::faults::Faults;
use crate::run::{self, Cluster as _, Run};
use crate::world::{Options, RECOVERY_LIMIT, Report, name};
use cluster::{BROKERS, Cluster};
use std::time::Duration;

/// Long enough for a leader to purge the entries that it was trying to send to a dead follower.
const DOWNTIME: Duration = Duration::from_secs(5);
/// Four times the lease, and therefore longer than any of the usual Raft timeouts.
const SLOW_SYNC: Duration = Duration::from_secs(2);

/// Runs one seed.
///
/// # Errors
/// Returns the invariant violations.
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
    let done = done.and_then(|()| run.recover_and_fail_over(&mut random));
    run.report(done)
}

impl Run<'_, Cluster> {
    fn inject_faults(&mut self, random: &mut Random) -> Result<(), String> {
        self.advance_to(random.millis(100, 1_000))?;
        let end = self.hosts.sim.elapsed() + random.millis(5_000, 12_000);
        let mut faults = Faults::new(Random::new(random.next(), 0));
        while self.hosts.sim.elapsed() < end {
            faults.tick(self);
            if random.one_in(1_000) {
                self.cluster.change_members(random);
            }
            self.step()?;
        }
        faults.end(self);
        self.note("healed");
        Ok(())
    }

    /// The group must elect a leader and write while its former leader is dead, in half of the runs
    /// with slow syncs, and must bring that broker back by a snapshot.
    fn recover_and_fail_over(&mut self, random: &mut Random) -> Result<(), String> {
        self.cluster.choose_voters(3 + 2 * random.below(2), random);
        self.await_write()?;
        self.until("the members have settled", RECOVERY_LIMIT, |cluster| {
            cluster.settled_leader().is_some() && !cluster.is_rebuilding()
        })?;
        let leader = self.cluster.settled_leader().ok_or("no leader")?;
        if random.one_in(2) {
            self.note("every sync takes two seconds");
            self.cluster.set_sync_delay(SLOW_SYNC);
        }
        self.crash(leader);
        // A broker may still learn that an earlier write has succeeded.
        self.advance_to(self.hosts.sim.elapsed() + Duration::from_millis(200))?;
        self.await_write()?;
        self.cluster.set_sync_delay(Duration::ZERO);
        self.advance_to(self.hosts.sim.elapsed() + DOWNTIME)?;
        let snapshots = self.cluster.commands.lock().snapshots;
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

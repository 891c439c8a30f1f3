//! The seeded fault schedule.

use crate::entropy::Random;
use crate::run::{Cluster, Run};
use crate::world::{CLIENTS, name};
use std::time::Duration;

/// The action that ends a fault.
enum Recovery {
    /// Restores all links of a broker, or the links between two hosts.
    RestoreLinks(usize, Option<usize>),
    Start(usize),
    RestoreDiskSpeed(usize),
    Latency,
    Members,
    /// The broker gets its new data directory back.
    NewDataDir(usize),
}

pub struct Faults {
    random: Random,
    next: Duration,
    ends: Vec<(Duration, Recovery)>,
    /// Brokers that are down.
    down: Vec<usize>,
    /// The maximum message latency without a fault.
    latency: Duration,
    /// Until this time, a leader that is changing a Raft group's membership may be crashed.
    ambush_until: Duration,
}

impl Faults {
    pub fn new(mut random: Random) -> Faults {
        let latency = random.millis(1, 4);
        Faults {
            random,
            next: Duration::ZERO,
            ends: Vec::new(),
            down: Vec::new(),
            latency,
            ambush_until: Duration::ZERO,
        }
    }

    /// Starts and ends the faults that are due.
    pub fn tick<C: Cluster>(&mut self, run: &mut Run<'_, C>) {
        let now = run.hosts.sim.elapsed();
        let (due, later) = std::mem::take(&mut self.ends)
            .into_iter()
            .partition(|(at, _)| *at <= now);
        self.ends = later;
        for (_, end) in due {
            self.finish(run, &end);
        }
        // Choose at random, so that the crash does not always hit the first change, which only adds
        // learners.
        if now < self.ambush_until
            && let Some(leader) = run.cluster.leader_changing_members()
            && self.random.one_in(6)
        {
            run.note(&format!("{leader} is changing members"));
            self.ambush_until = Duration::ZERO;
            self.crash(run, leader);
        }
        if self.next <= now {
            self.begin(run);
            self.next = now + self.random.millis(50, 1_200);
        }
    }

    /// Ends all faults.
    pub fn end<C: Cluster>(&mut self, run: &mut Run<'_, C>) {
        for (_, end) in std::mem::take(&mut self.ends) {
            self.finish(run, &end);
        }
    }

    fn finish<C: Cluster>(&mut self, run: &mut Run<'_, C>, end: &Recovery) {
        match end {
            Recovery::RestoreLinks(broker, other) => {
                run.note(&format!("links restored: {broker} and {other:?}"));
                run.hosts.links.heal(|from, to| {
                    let with = |b| from == b || to == b;
                    with(*broker) && other.is_none_or(with)
                });
            }
            Recovery::Start(broker) => {
                self.down.retain(|b| b != broker);
                run.start(*broker);
            }
            Recovery::RestoreDiskSpeed(broker) => run.hosts.machines[broker].set_slowness(1),
            Recovery::Members => run.cluster.restore_members(),
            Recovery::NewDataDir(broker) => self.exchange_data_dirs(run, *broker),
            Recovery::Latency => {
                let latency = self.latency;
                run.hosts.sim.set_max_message_latency(latency);
            }
        }
    }

    fn begin<C: Cluster>(&mut self, run: &mut Run<'_, C>) {
        let brokers = run.hosts.brokers;
        let one = 1 + self.random.below(brokers);
        let other = match C::HAS_CLIENTS && (brokers == 1 || self.random.one_in(4)) {
            true => CLIENTS,
            false => 1 + (one + self.random.below(brokers - 1)) % brokers,
        };
        let now = run.hosts.sim.elapsed();
        let until = now + self.random.millis(20, 2_500);
        match self.random.below(12) {
            0 => {
                run.note(&format!("link cut from {one} to {other}"));
                run.hosts.links.cut(one, other);
                self.ends
                    .push((until, Recovery::RestoreLinks(one, Some(other))));
            }
            1 => {
                run.note(&format!("links cut between {one} and {other}"));
                run.hosts.links.cut(one, other);
                run.hosts.links.cut(other, one);
                self.ends
                    .push((until, Recovery::RestoreLinks(one, Some(other))));
            }
            2 | 3 => {
                let from_clients = C::HAS_CLIENTS && self.random.one_in(2);
                isolate(run, one, from_clients);
                self.ends.push((until, Recovery::RestoreLinks(one, None)));
            }
            4 => {
                let times = self.random.between(5, 200);
                run.note(&format!("the disk of {one} is {times} times slower"));
                run.hosts.machines[&one].set_slowness(times);
                self.ends.push((until, Recovery::RestoreDiskSpeed(one)));
            }
            5 => {
                let latency = self.random.millis(10, 150);
                run.note(&format!("messages take up to {latency:?}"));
                run.hosts.sim.set_max_message_latency(latency);
                self.ends.push((until, Recovery::Latency));
            }
            6 => {
                for broker in 1..=brokers {
                    self.crash(run, broker);
                }
            }
            7 | 8 if brokers > 3 => {
                run.cluster.change_members(&mut self.random);
                self.ends.push((until, Recovery::Members));
                if self.random.one_in(2) {
                    self.ambush_until = now + Duration::from_secs(3);
                }
            }
            9 => {
                self.crash(run, one);
                if run.cluster.corrupt_journal(one) {
                    run.note(&format!("the journal of {one} is corrupt"));
                }
            }
            10 => {
                self.crash(run, one);
                if run.cluster.wipe(one) {
                    run.note(&format!("{one} is wiped"));
                }
            }
            _ => match run.cluster.wiped_broker() {
                Some(wiped) if self.random.one_in(2) => {
                    self.exchange_data_dirs(run, wiped);
                    self.ends.push((until, Recovery::NewDataDir(wiped)));
                }
                _ => self.crash(run, one),
            },
        }
    }

    /// Lets the process on the broker's other data directory take part. To its peers, this is like
    /// two processes that are paused in turn.
    fn exchange_data_dirs<C: Cluster>(&mut self, run: &mut Run<'_, C>, broker: usize) {
        let is_running = !self.down.contains(&broker);
        if is_running {
            run.crash(broker);
        }
        run.note(&format!("{broker} gets its other data directory"));
        run.cluster.exchange_data_dirs();
        if is_running {
            run.start(broker);
        }
    }

    /// Crashes a broker. Half of the time its peers notice at once. Otherwise it is also isolated,
    /// so that they see only silence.
    fn crash<C: Cluster>(&mut self, run: &mut Run<'_, C>, broker: usize) {
        if self.down.contains(&broker) {
            return;
        }
        let until = run.hosts.sim.elapsed() + self.random.millis(10, 2_500);
        if self.random.one_in(2) {
            isolate(run, broker, C::HAS_CLIENTS);
            self.ends
                .push((until, Recovery::RestoreLinks(broker, None)));
        }
        self.down.push(broker);
        run.crash(broker);
        self.ends.push((until, Recovery::Start(broker)));
    }
}

pub fn isolate<C: Cluster>(run: &mut Run<'_, C>, broker: usize, from_clients: bool) {
    run.note(&format!(
        "{} is isolated; from clients too: {from_clients}",
        name(broker)
    ));
    let hosts = &run.hosts;
    let others = (1..=hosts.brokers).filter(|b| *b != broker);
    for other in others.chain(from_clients.then_some(CLIENTS)) {
        hosts.links.cut(broker, other);
        hosts.links.cut(other, broker);
    }
}

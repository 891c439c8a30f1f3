//! The brokers of both clusters, and their faults.

use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Result, ensure};
use rustix::process::Signal;

use super::schemas;
use crate::check::link::Site;
use crate::run::network::{Host, Network};
use crate::run::peer::Peer;
use crate::run::process::Process;
use crate::run::random::Random;
use crate::run::store::Store;
use crate::run::{Run, amqp, logs};

/// The brokers of each site.
const IDS: [RangeInclusive<i32>; 2] = [1..=3, 4..=6];

/// A fault of some brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    Pause,
    /// Clients still reach every broker.
    Isolate,
}

pub struct Sites {
    /// Declared before the network, so that they are dropped first.
    brokers: Vec<Process>,
    network: Network,
    peer: Peer,
    /// The site that is lost, which healing does not bring back.
    outage: Option<(Site, Fault)>,
}

impl Sites {
    /// Starts both clusters. The source profile `other` of each names the other one.
    pub fn start(binary: &Path, dir: &Path) -> Result<Self> {
        let mut sites = Self {
            brokers: Vec::new(),
            network: Network::create(*IDS[1].end())?,
            peer: Peer::Tidelog {
                binary: binary.to_owned(),
            },
            outage: None,
        };
        for ids in IDS {
            for id in ids.clone() {
                let broker = Process::new(
                    &sites.network,
                    id,
                    ids.clone(),
                    dir,
                    &sites.peer,
                    Vec::new(),
                    None,
                );
                sites.brokers.push(broker?);
            }
        }
        for site in [0, 1] {
            let servers = format!("{:?}", sites.run(1 - site).bootstrap);
            let store_dir = dir.join(format!("site-{site}"));
            std::fs::create_dir(&store_dir)?;
            let mut settings = Store::create(&store_dir)?.broker_settings();
            settings.extend(amqp::broker_settings(true));
            settings.extend(schemas::broker_settings());
            settings.push(("link.source.other.bootstrap.servers", servers));
            sites
                .of(site)
                .try_for_each(|broker| broker.add_settings(&settings))?;
        }
        sites.heal()?;
        Ok(sites)
    }

    pub fn of(&self, site: Site) -> impl Iterator<Item = &Process> {
        self.brokers
            .iter()
            .filter(move |broker| IDS[site].contains(&broker.id))
    }

    pub fn run(&self, site: Site) -> Run {
        let addresses: Vec<_> = self.of(site).map(|broker| &*broker.address).collect();
        Run {
            bootstrap: addresses.join(","),
            large_batches: false,
            duration: std::time::Duration::ZERO,
            is_tiered: false,
            is_relayed: false,
            replicas: crate::run::BROKERS as i16,
            connector: None,
        }
    }

    /// Injects a fault into one broker, one of each site, or a whole site, and describes it.
    pub fn inject(&mut self, random: &mut Random) -> Result<String> {
        let killed = self.killed();
        for broker in &mut self.brokers {
            ensure!(
                broker.is_running() || killed.contains(&broker.id),
                "broker {} exited; see its log",
                broker.id
            );
        }
        let ids = IDS.map(Vec::from_iter);
        let site = random.pick(&[0, 1]);
        let affected = match random.between(0, 3) {
            0 => vec![random.pick(&ids[site])],
            1 => vec![random.pick(&ids[0]), random.pick(&ids[1])],
            _ => ids[site].clone(),
        };
        let fault = random.pick(&[Fault::Kill, Fault::Kill, Fault::Pause, Fault::Isolate]);
        self.apply(fault, &affected)
    }

    /// Takes a whole site away until [`Self::restore`], and describes how.
    pub fn lose(&mut self, site: Site, random: &mut Random) -> Result<String> {
        let fault = random.pick(&[Fault::Kill, Fault::Pause, Fault::Isolate, Fault::Isolate]);
        self.outage = Some((site, fault));
        self.apply(fault, &Vec::from_iter(IDS[site].clone()))
    }

    /// Brings the lost site back, and heals every other fault.
    pub fn restore(&mut self) -> Result<()> {
        self.outage = None;
        self.heal()
    }

    /// The brokers that the outage has killed.
    fn killed(&self) -> Vec<i32> {
        match self.outage {
            Some((site, Fault::Kill)) => IDS[site].clone().collect(),
            _ => Vec::new(),
        }
    }

    fn apply(&mut self, fault: Fault, affected: &[i32]) -> Result<String> {
        let brokers = self.brokers.iter_mut();
        for broker in brokers.filter(|broker| affected.contains(&broker.id)) {
            match fault {
                Fault::Kill => broker.kill(),
                Fault::Pause => broker.signal(Signal::STOP),
                Fault::Isolate => {
                    let all = IDS.into_iter().flatten();
                    for other in all.filter(|id| !affected.contains(id)) {
                        let (here, there) = (Host::Broker(broker.id), Host::Broker(other));
                        self.network.cut(here, there)?;
                        self.network.cut(there, here)?;
                    }
                }
            }
        }
        Ok(format!("{fault:?} {affected:?}").to_lowercase())
    }

    /// Ends every fault but the outage.
    pub fn heal(&mut self) -> Result<()> {
        if let Some((_, Fault::Isolate)) = self.outage {
            for ids in IDS {
                for from in ids.clone().map(Host::Broker) {
                    (ids.clone()).for_each(|to| self.network.reconnect(from, Host::Broker(to)));
                }
            }
        } else {
            self.network.heal();
        }
        for broker in &mut self.brokers {
            let is_down = self.outage.is_some_and(|(site, fault)| {
                fault != Fault::Isolate && IDS[site].contains(&broker.id)
            });
            if !is_down {
                broker.signal(Signal::CONT);
                broker.start(&self.peer)?;
            }
        }
        Ok(())
    }

    /// The first panic or error in each broker's log.
    pub fn logged_errors(&self) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for broker in &self.brokers {
            let lines = logs::error_lines(&std::fs::read_to_string(&broker.log_path)?);
            found.extend(
                lines
                    .first()
                    .map(|(_, line)| format!("broker {}: {line}", broker.id)),
            );
        }
        Ok(found)
    }
}

//! The brokers of both clusters, and their faults.

use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Result, ensure};
use rustix::process::Signal;

use crate::check::link::Site;
use crate::run::network::{Host, Network};
use crate::run::peer::Peer;
use crate::run::process::Process;
use crate::run::random::Random;
use crate::run::{Run, logs};

/// The brokers of each site.
const IDS: [RangeInclusive<i32>; 2] = [1..=3, 4..=6];

pub struct Sites {
    /// Declared before the network, so that they are dropped first.
    brokers: Vec<Process>,
    network: Network,
    peer: Peer,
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
        };
        for ids in IDS {
            for id in ids.clone() {
                let broker = Process::new(
                    &sites.network,
                    id,
                    ids.clone(),
                    dir,
                    &sites.peer,
                    None,
                    None,
                );
                sites.brokers.push(broker?);
            }
        }
        for site in [0, 1] {
            let servers = format!("{:?}", sites.run(1 - site).bootstrap);
            let settings = [("link.source.other.bootstrap.servers", servers)];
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
            connector: None,
        }
    }

    /// Injects a fault into one broker, one of each site, or a whole site, and describes it.
    pub fn inject(&mut self, random: &mut Random) -> Result<String> {
        for broker in &mut self.brokers {
            ensure!(
                broker.is_running(),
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
        let kind = random.pick(&["kill", "kill", "pause", "isolate"]);
        for broker in self
            .brokers
            .iter_mut()
            .filter(|broker| affected.contains(&broker.id))
        {
            match kind {
                "kill" => broker.kill(),
                "pause" => broker.signal(Signal::STOP),
                // Clients still reach every broker.
                _ => {
                    for other in ids.iter().flatten().filter(|id| !affected.contains(id)) {
                        let (here, there) = (Host::Broker(broker.id), Host::Broker(*other));
                        self.network.cut(here, there)?;
                        self.network.cut(there, here)?;
                    }
                }
            }
        }
        Ok(format!("{kind} {affected:?}"))
    }

    pub fn heal(&mut self) -> Result<()> {
        self.network.heal();
        for broker in &mut self.brokers {
            broker.signal(Signal::CONT);
            broker.start(&self.peer)?;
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

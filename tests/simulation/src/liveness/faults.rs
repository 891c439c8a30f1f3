//! The faults that stay in place, and how the cluster must react to each.

use crate::flow::Impairment;
use crate::machine::Stall;
use crate::script::Site;
use anyhow::{Result, ensure};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A firewall forgets the gRPC connections or the bulk connections.
    Forgotten,
    Cut,
    BlackHole,
    Loss,
    /// A round trip takes 600 ms.
    Delay,
    Disk(Stall),
    /// Every lookup takes five seconds.
    SilentNameServer,
}

/// The paths or the machines that have a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// The path between the victim and its partner.
    Pair,
    /// All paths of the victim except that to its partner.
    AllButOne,
    Broker,
    /// No broker is better off than another.
    Cluster,
}

pub const FAULTS: [(Kind, Extent); 16] = [
    (Kind::Forgotten, Extent::Pair),
    (Kind::Forgotten, Extent::Broker),
    (Kind::Cut, Extent::Pair),
    (Kind::Cut, Extent::AllButOne),
    (Kind::Cut, Extent::Broker),
    (Kind::BlackHole, Extent::Pair),
    (Kind::BlackHole, Extent::Broker),
    (Kind::Loss, Extent::Pair),
    (Kind::Loss, Extent::Broker),
    (Kind::Loss, Extent::Cluster),
    (Kind::Delay, Extent::Broker),
    (Kind::Delay, Extent::Cluster),
    (Kind::Disk(Stall::Journal), Extent::Broker),
    (Kind::Disk(Stall::AllFiles), Extent::Broker),
    (Kind::SilentNameServer, Extent::Broker),
    (Kind::SilentNameServer, Extent::Cluster),
];

/// The name of a finding or `down`, and the brokers that it names.
pub type Blame = (String, Vec<i32>);

#[derive(Debug)]
pub struct Fault {
    pub kind: Kind,
    pub extent: Extent,
    pub victim: i32,
    /// The brokers to which the victim's paths are faulty.
    peers: Vec<i32>,
    /// The faulty paths, as `(from, to)`.
    paths: Vec<(i32, i32)>,
}

impl Fault {
    pub fn draw(site: &Site, controller: i32) -> Fault {
        let (kind, extent) = FAULTS[site.testbed.seed as usize % FAULTS.len()];
        let mut random = site.testbed.random();
        let mut peers = random.shuffled(site.brokers());
        let victim = if random.one_in(3) {
            controller
        } else {
            peers[0]
        };
        peers.retain(|broker| *broker != victim);
        match extent {
            Extent::Pair => peers.truncate(1),
            Extent::AllButOne => peers.truncate(peers.len() - 1),
            Extent::Broker | Extent::Cluster => {}
        }
        let outgoing = peers.iter().map(|peer| (victim, *peer));
        let incoming = peers.iter().map(|peer| (*peer, victim));
        let from = |a| {
            site.brokers()
                .into_iter()
                .filter(move |b| *b != a)
                .map(move |b| (a, b))
        };
        let paths = match random.below(3) {
            _ if extent == Extent::Cluster => site.brokers().into_iter().flat_map(from).collect(),
            0 if kind != Kind::Delay => outgoing.collect(),
            1 if kind != Kind::Delay => incoming.collect(),
            _ => outgoing.chain(incoming).collect(),
        };
        Fault {
            kind,
            extent,
            victim,
            peers,
            paths,
        }
    }

    pub async fn inject(&self, site: &Site) -> Result<()> {
        let (testbed, none) = (&site.testbed, Impairment::default());
        // gRPC begins with `PRI`, and the bulk protocol with `TIDE`.
        let first_byte = b"PT"[testbed.random().below(2)];
        // With 20 % everywhere, no majority would be healthy.
        let loss_percent = if self.extent == Extent::Cluster {
            5
        } else {
            20
        };
        for (from, to) in self
            .paths
            .iter()
            .map(|(from, to)| (*from as usize, *to as usize))
        {
            let impair = |impairment| testbed.links.impair(from, to, impairment, testbed.random());
            match self.kind {
                Kind::Forgotten => ensure!(testbed.links.forget(from, to, first_byte) > 0),
                Kind::Cut => testbed.links.cut(from, to),
                Kind::BlackHole => impair(Impairment {
                    is_black_hole: true,
                    ..none
                }),
                Kind::Loss => impair(Impairment {
                    loss_percent,
                    ..none
                }),
                Kind::Delay => impair(Impairment {
                    delay: Duration::from_millis(300),
                    ..none
                }),
                Kind::Disk(_) | Kind::SilentNameServer => {}
            }
        }
        for broker in site
            .brokers()
            .into_iter()
            .filter(|broker| *broker == self.victim || self.extent == Extent::Cluster)
        {
            let machine = &testbed.machines[&(broker as usize)];
            match self.kind {
                Kind::Disk(stall) => drop(machine.stall.send_replace(Some(stall))),
                Kind::SilentNameServer => {
                    *machine.lookup_delay.lock() = Some(Duration::from_secs(5))
                }
                _ => {}
            }
        }
        if self.restarts_victim() {
            site.kill(&[self.victim]).await;
            site.start(&[self.victim]).await?;
        }
        Ok(())
    }

    /// These faults show only when a broker connects.
    pub fn restarts_victim(&self) -> bool {
        self.kind == Kind::SilentNameServer
            || (self.kind, self.extent) == (Kind::Delay, Extent::Broker)
    }

    pub fn heal(&self, site: &Site) {
        site.testbed.links.heal(|_, _| true);
        for machine in site.testbed.machines.values() {
            machine.stall.send_replace(None);
            *machine.lookup_delay.lock() = None;
        }
    }

    /// Whether every leader still has sound paths to a majority, or no replica has better ones.
    pub fn keeps_leaders(&self) -> bool {
        !self.restarts_victim() && (self.peers.len() == 1 || self.extent == Extent::Cluster)
    }

    /// What a healthy broker must report; `None` if it may report any pairs.
    pub fn blame(&self, brokers: usize) -> Option<Vec<Blame>> {
        let victim = |name: &str| vec![(name.to_owned(), vec![self.victim])];
        Some(match (self.kind, &self.peers[..]) {
            (Kind::Forgotten | Kind::Delay | Kind::SilentNameServer, _) => Vec::new(),
            _ if self.extent == Extent::Cluster => return None,
            (Kind::Disk(_), _) => victim("disk-hangs"),
            (_, [peer]) => vec![(
                "network-pair".to_owned(),
                vec![self.victim.min(*peer), self.victim.max(*peer)],
            )],
            (Kind::Cut | Kind::BlackHole, peers) if peers.len() + 1 == brokers => victim("down"),
            _ => victim("network"),
        })
    }

    /// Whether a healthy broker may report this while the brokers are still finding the fault.
    pub fn permits(&self, (name, brokers): &Blame) -> bool {
        match self.extent {
            Extent::Cluster if !self.restarts_victim() => name == "network-pair",
            _ => brokers.contains(&self.victim) && (brokers.len() == 1 || name == "network-pair"),
        }
    }
}

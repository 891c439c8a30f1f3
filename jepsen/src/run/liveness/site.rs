//! The brokers of one case with their network, disks and name servers, and the injection of faults.

use std::fs;

use anyhow::Result;

use super::fault::Fault;
use super::name_servers::{NameServers, host_name};
use super::wire::{Path, Ports, Wire};
use crate::check::liveness::Violation;
use crate::run::disk::{Disk, DiskKind, DiskOptions};
use crate::run::logs::{error_lines, is_disk_error};
use crate::run::network::{Host, Network, ip};
use crate::run::peer::{PEER_PORT, Peer};
use crate::run::process::Process;
use crate::run::relay::HTTP_PORT;
use crate::run::volume::MIN_DISK_BYTES;

const CUT: Path = Path::Loss(1.0);
const DISTANT: Path = Path::DelayMs(300);

/// The followers of the partition that a broker leads. The broker also follows each of them.
pub fn neighbours(id: i32, brokers: i32) -> [i32; 2] {
    [id % brokers + 1, (id + brokers - 2) % brokers + 1]
}

/// The fields are dropped in their order, so the brokers stop first.
pub struct Site {
    brokers: Vec<Process>,
    name_servers: NameServers,
    wire: Wire,
    network: Network,
    ids: Vec<i32>,
    program: Peer,
}

impl Site {
    /// Starts `count` brokers with what `fault` needs. Their logs go to `dir`, and their data to `scratch`.
    pub async fn start(
        program: Peer,
        fault: Fault,
        count: i32,
        overrides: &[(String, String)],
        dir: &std::path::Path,
        scratch: &std::path::Path,
    ) -> Result<Self> {
        let (network, ids) = (Network::create(count)?, Vec::from_iter(1..=count));
        let wire = Wire::start(&network, &ids, scratch)?;
        let name_servers = NameServers::start(&network, scratch).await?;
        let options = DiskOptions {
            write_cache: Some(fault.stalls_device()),
            ..DiskOptions::default()
        };
        let kind = match fault.disks() {
            [] => None,
            _ => Some(DiskKind::choose(&options, scratch, &mut Vec::new())?),
        };
        let mut brokers = Vec::new();
        for &id in &ids {
            let mut disks = Vec::new();
            if let Some(kind) = &kind {
                for name in fault.disks() {
                    disks.push(Disk::create(
                        kind,
                        scratch,
                        &format!("{name}-{id}"),
                        MIN_DISK_BYTES,
                    )?);
                }
            }
            let mut broker = Process::new(&network, id, 1..=count, scratch, &program, disks, None)?;
            broker.log_path = dir.join(format!("broker-{id}.log"));
            broker.add_settings(&settings(fault, count))?;
            for (name, value) in overrides {
                broker.add_settings(&[(name.as_str(), value.clone())])?;
            }
            brokers.push(broker);
        }
        for broker in &mut brokers {
            broker.start(&program)?;
        }
        Ok(Self {
            brokers,
            name_servers,
            wire,
            network,
            ids,
            program,
        })
    }

    /// The IP addresses of the brokers, in the order of their ids.
    pub fn hosts(&self) -> Vec<String> {
        self.ids
            .iter()
            .map(|id| self.network.address(Host::Broker(*id)))
            .collect()
    }

    /// `peer` is one of the victim's [`neighbours`].
    pub async fn inject(&mut self, fault: Fault, victim: i32, peer: i32) -> Result<()> {
        let (wire, all, network) = (&mut self.wire, &self.ids, &self.network);
        let broker = &mut self.brokers[victim as usize - 1];
        let ports = |from, to| Ports::find(network, from, to);
        match fault {
            Fault::ForgottenGrpcOut => wire.forget(victim, ports(victim, peer).await?.grpc)?,
            Fault::ForgottenGrpcIn => wire.forget(peer, ports(peer, victim).await?.grpc)?,
            Fault::ForgottenBulkOut => wire.forget(victim, ports(victim, peer).await?.bulk)?,
            Fault::ForgottenBulkIn => wire.forget(peer, ports(peer, victim).await?.bulk)?,
            Fault::ForgottenBulkBoth => {
                let [next, previous] = neighbours(victim, all.len() as i32);
                let (next, previous) =
                    tokio::try_join!(ports(victim, next), ports(victim, previous))?;
                wire.forget(victim, next.bulk)?;
                wire.forget(victim, previous.bulk)?;
            }
            Fault::OneWayOut => wire.one_way(&[victim], all, CUT)?,
            Fault::OneWayIn => wire.one_way(all, &[victim], CUT)?,
            Fault::OutgoingBlocked => block_outgoing(network, victim, all)?,
            Fault::OneWayPair => wire.one_way(&[victim], &[peer], CUT)?,
            Fault::Partial => wire.between(&[victim], &[peer], CUT)?,
            Fault::Isolated => wire.between(&[victim], all, CUT)?,
            Fault::Mtu => wire.one_way(&[victim], all, Path::BytesMax(1_400))?,
            Fault::Loss => wire.between(&[victim], all, Path::Loss(0.2))?,
            Fault::Latency => wire.between(&[victim], all, DISTANT)?,
            Fault::Frozen | Fault::FrozenData => broker.disks[0].freeze()?,
            Fault::FrozenJournal => broker.disks[1].freeze()?,
            Fault::Stalled | Fault::StalledData => broker.disks[0].stall_device()?,
            Fault::StalledJournal => broker.disks[1].stall_device()?,
            Fault::SilentNameServer => self.name_servers.set_first_silent(true),
            Fault::AllSlow => wire.one_way(all, all, DISTANT)?,
            Fault::AllLossy => wire.one_way(all, all, Path::Loss(0.05))?,
        }
        if fault.restarts_victim() {
            broker.kill();
            broker.start(&self.program)?;
        }
        Ok(())
    }

    pub fn heal(&mut self) -> Result<()> {
        self.brokers.iter_mut().for_each(Process::thaw);
        self.name_servers.set_first_silent(false);
        for &id in &self.ids {
            // Fails unless the broker's outgoing connections are blocked.
            let _ = ip(&format!(
                "-n {} rule del table 1",
                self.network.namespace(id)
            ));
        }
        self.wire.heal(&self.ids)
    }

    /// The brokers that have exited, or have logged a panic or a conflict of histories.
    pub fn crashes(&mut self) -> Result<Vec<Violation>> {
        let mut found = Vec::new();
        for broker in &mut self.brokers {
            let lines = error_lines(&String::from_utf8_lossy(&fs::read(&broker.log_path)?));
            let logged = lines
                .into_iter()
                .map(|(_, line)| line)
                .find(|line| !is_disk_error(line));
            let exited = (!broker.is_running()).then(|| "the process has exited".to_owned());
            if let Some(text) = logged.or(exited) {
                found.push(Violation::new(
                    "crash",
                    format!("broker {}: {text}", broker.id),
                ));
            }
        }
        Ok(found)
    }
}

/// Diverts a broker's packets for peer listeners to the bridge, and cuts it from its peers there.
fn block_outgoing(network: &Network, id: i32, all: &[i32]) -> Result<()> {
    for &peer in all.iter().filter(|peer| **peer != id) {
        network.cut(Host::Broker(id), Host::Broker(peer))?;
    }
    let name = network.namespace(id);
    ip(&format!("-n {name} route add default dev eth0 table 1"))?;
    ip(&format!(
        "-n {name} rule add ipproto tcp dport {PEER_PORT} table 1"
    ))
}

/// An empty value restores the broker's default.
fn settings(fault: Fault, brokers: i32) -> Vec<(&'static str, String)> {
    let dead_timeout_ms = if fault.restarts_victim() { "" } else { "15000" };
    // Without a backlog, a broker needs only the journal's device until its next checkpoint.
    let reference_bytes = if fault == Fault::StalledData { "1" } else { "" };
    let mut settings = vec![
        ("http.listener", format!("\"0.0.0.0:{HTTP_PORT}\"")),
        ("broker.rack", String::new()),
        ("journal.reference.bytes", reference_bytes.to_owned()),
        // Each broker is one coordinator of each kind.
        ("offsets.topic.num.partitions", brokers.to_string()),
        ("transaction.state.log.num.partitions", brokers.to_string()),
        // Short periods give needless moves of leaders and replicas the time to happen.
        ("leader.imbalance.check.interval.seconds", "5".to_owned()),
        ("broker.dead.timeout.ms", dead_timeout_ms.to_owned()),
    ];
    if fault == Fault::SilentNameServer {
        let seeds = (1..=brokers).map(|id| format!("{id}@{}:{PEER_PORT}", host_name(id)));
        settings.push((
            "seed.brokers",
            format!("{:?}", Vec::from_iter(seeds).join(",")),
        ));
    }
    settings
}

//! The machines of the cluster: their hosts, disks, clocks and configuration files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use tokio::process::Command;

use super::Options;
use super::addresses::{Addresses, HTTP_PORT};
use super::certificates::{Certificates, VALID_DAYS};
use super::command::Outcome;
use crate::check::life::placement::Racks;
use crate::run::clock::Clock;
use crate::run::disk::{Disk, DiskKind, DiskOptions};
use crate::run::network::{Host, Network};
use crate::run::peer::{PEER_PORT, Peer};
use crate::run::process::Process;

/// The hosts are used in turn, so an address returns only after many events.
const HOSTS: i32 = 40;
pub const DISK_BYTES: u64 = 256 << 20;
pub const RESERVE_BYTES: u64 = 8 << 20;
/// Long enough for the status to be judged before the cluster repairs an outage.
pub const DEAD_TIMEOUT_MS: u64 = 60_000;

/// The shortened periods and sizes. Heartbeats are slower than usual, to save processor time.
const SETTINGS: [(&str, u64); 16] = [
    ("broker.dead.timeout.ms", DEAD_TIMEOUT_MS),
    ("disk.reserve.bytes", RESERVE_BYTES),
    ("journal.file.bytes", 1 << 20),
    ("leader.imbalance.check.interval.seconds", 5),
    ("log.cleaner.backoff.ms", 2_000),
    ("log.cleaner.dedupe.buffer.size", 1 << 20),
    ("log.cleaner.delete.retention.ms", 60_000),
    ("log.retention.check.interval.ms", 2_000),
    ("log.roll.ms", 30_000),
    ("offsets.retention.check.interval.ms", 10_000),
    ("offsets.topic.num.partitions", 2),
    ("offsets.topic.segment.bytes", 1 << 20),
    ("peer.heartbeat.interval.ms", 400),
    ("peer.suspicion.timeout.ms", 4_000),
    ("transaction.state.log.num.partitions", 2),
    ("transaction.state.log.segment.bytes", 1 << 20),
];
/// Settings that an older binary may not know.
const NEWER_SETTINGS: [(&str, &str); 2] = [
    ("balance.interval.ms", "500"),
    ("balance.continuous", "true"),
];

/// A member of the cluster.
pub struct Broker {
    pub process: Process,
    pub rack: char,
    host: i32,
    /// Whether its machine is gone for good.
    pub is_lost: bool,
}

/// Everything that the operator runs. Dropping it kills the brokers, and removes their disks and
/// hosts.
pub struct Site {
    pub brokers: BTreeMap<i32, Broker>,
    pub addresses: Arc<Addresses>,
    pub certificates: Certificates,
    /// The brokers in `seed.brokers`.
    pub seeds: BTreeSet<i32>,
    /// The newer settings that the binary rejects.
    pub unknown_settings: Vec<&'static str>,
    settings: Vec<(&'static str, String)>,
    network: Network,
    last_host: i32,
    disk_kind: DiskKind,
    peer: Peer,
    dir: PathBuf,
}

pub fn quoted(text: impl std::fmt::Display) -> String {
    format!("\"{text}\"")
}

async fn knows_setting(options: &Options, name: &str, value: &str) -> Result<bool> {
    let file = options.dir.join("setting.toml");
    fs::write(&file, format!("{name} = {value}\n"))?;
    let mut command = Command::new(&options.binary);
    let outcome = Outcome::of(command.args(["config", "check"]).arg(&file)).await?;
    fs::remove_file(file)?;
    Ok(outcome.is_success)
}

impl Site {
    /// Prepares a site without brokers.
    pub async fn create(options: &Options) -> Result<Site> {
        let network = Network::create(HOSTS)?;
        let disks = DiskOptions {
            write_cache: Some(false),
            ..DiskOptions::default()
        };
        let disk_kind = DiskKind::choose(&disks, &options.dir, &mut Vec::new())?;
        let certificates = Certificates::create(&options.binary, options.dir.join("tls")).await?;
        let mut settings = Vec::from(SETTINGS.map(|(name, value)| (name, value.to_string())));
        settings.extend([
            ("journal.reference.bytes", String::new()),
            ("http.listener", quoted(format!("0.0.0.0:{HTTP_PORT}"))),
            ("peer.tls", quoted("require")),
            ("ssl.keystore.type", quoted("PEM")),
            ("ssl.truststore.type", quoted("PEM")),
            (
                "ssl.truststore.location",
                quoted(certificates.truststore().display()),
            ),
        ]);
        let mut unknown_settings = Vec::new();
        for (name, value) in NEWER_SETTINGS {
            match knows_setting(options, name, value).await? {
                true => settings.push((name, value.to_owned())),
                false => unknown_settings.push(name),
            }
        }
        Ok(Site {
            brokers: BTreeMap::new(),
            addresses: Arc::default(),
            certificates,
            seeds: BTreeSet::new(),
            unknown_settings,
            settings,
            network,
            last_host: 0,
            disk_kind,
            peer: Peer::Tidelog {
                binary: options.binary.clone(),
            },
            dir: options.dir.clone(),
        })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The racks of the brokers whose machines exist.
    pub fn live(&self) -> Racks {
        let live = self.brokers.iter().filter(|(_, broker)| !broker.is_lost);
        live.map(|(id, broker)| (*id, broker.rack)).collect()
    }

    pub fn live_ids(&self) -> Vec<i32> {
        self.live().into_keys().collect()
    }

    pub fn process(&mut self, id: i32) -> &mut Process {
        let broker = self.brokers.get_mut(&id);
        &mut broker.expect("events affect only members").process
    }

    /// The IP address of a member.
    pub fn host(&self, id: i32) -> String {
        self.network.address(Host::Broker(self.brokers[&id].host))
    }

    /// Takes an unused host, and returns its number and its IP address.
    pub fn allocate_host(&mut self) -> Result<(i32, String)> {
        loop {
            self.last_host = self.last_host % HOSTS + 1;
            let host = self.last_host;
            if self.brokers.values().all(|broker| broker.host != host) {
                self.network.set_connected(host, true)?;
                return Ok((host, self.network.address(Host::Broker(host))));
            }
        }
    }

    /// Prepares a new broker with an empty disk, without starting it.
    pub async fn install(&mut self, id: i32, rack: char, host: i32) -> Result<()> {
        let disk = Disk::create(
            &self.disk_kind,
            &self.dir,
            &format!("disk-{id}"),
            DISK_BYTES,
        )?;
        let clock = Some(Clock::create(self.dir.join(format!("clock-{id}")))?);
        let (network, dir) = (&self.network, &self.dir);
        let process = Process::new(network, id, 1..=3, dir, &self.peer, vec![disk], clock)?;
        process.add_settings(&self.settings)?;
        process.add_settings(&[
            ("broker.rack", quoted(rack)),
            (
                "ssl.keystore.location",
                quoted(self.certificates.keystore(id).display()),
            ),
        ])?;
        let broker = Broker {
            process,
            rack,
            host,
            is_lost: false,
        };
        self.brokers.insert(id, broker);
        self.relocate(id, host).await
    }

    /// Moves a stopped broker with its disk to another host.
    pub async fn relocate(&mut self, id: i32, host: i32) -> Result<()> {
        let broker = self.brokers.get_mut(&id).context("no such broker")?;
        broker.host = host;
        broker.process.relocate(&self.network, host)?;
        self.addresses.hosts().insert(id, self.host(id));
        self.certificates
            .issue(id, &self.host(id), VALID_DAYS)
            .await
    }

    /// Changes a setting in the files of all present and future brokers.
    pub fn configure(&mut self, name: &'static str, value: String) -> Result<()> {
        self.settings.retain(|(other, _)| *other != name);
        let setting = [(name, value)];
        for broker in self.brokers.values() {
            broker.process.add_settings(&setting)?;
        }
        self.settings.extend(setting);
        Ok(())
    }

    /// Lists the oldest live broker of each rack in `seed.brokers`.
    pub fn list_seeds(&mut self) -> Result<()> {
        let by_rack = self.live().into_iter().rev().map(|(id, rack)| (rack, id));
        self.seeds = BTreeMap::from_iter(by_rack).into_values().collect();
        let entry = |id: &i32| format!("{id}@{}:{PEER_PORT}", self.host(*id));
        let list = self.seeds.iter().map(entry).collect::<Vec<_>>().join(",");
        self.configure("seed.brokers", quoted(list))
    }

    pub fn start(&mut self, id: i32) -> Result<()> {
        let peer = self.peer.clone();
        self.process(id).start(&peer)
    }

    /// Destroys a broker's machine. Its peers get no word of that.
    pub fn destroy(&mut self, id: i32) -> Result<()> {
        let broker = self.brokers.get_mut(&id).context("no such broker")?;
        self.network.set_connected(broker.host, false)?;
        broker.is_lost = true;
        broker.process.kill();
        Ok(())
    }

    /// Discards the machine of a broker that has been unregistered.
    pub fn discard(&mut self, id: i32) -> Result<()> {
        self.addresses.hosts().remove(&id);
        self.brokers.remove(&id);
        fs::remove_file(self.dir.join(format!("disk-{id}.img"))).context("delete a disk")
    }
}

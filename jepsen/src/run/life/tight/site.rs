//! The brokers of a tight life, with their small disks and slow lines.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use rustix::process::Signal;
use tidelog_client::{Admin, ClientConfig};

use super::shape::{Shape, rack_of};
use crate::check::life::repairs::BrokerState;
use crate::check::liveness::Violation;
use crate::run::disk::{Disk, DiskKind, DiskOptions};
use crate::run::life::addresses::HTTP_PORT;
use crate::run::life::command::Cli;
use crate::run::life::observer::get;
use crate::run::life::site::quoted;
use crate::run::liveness::wire::Wire;
use crate::run::logs::error_lines;
use crate::run::network::{Host, Network, ip};
use crate::run::peer::Peer;
use crate::run::process::Process;

/// An empty value restores the default. Heartbeats are slower than usual, to save processor time.
const SETTINGS: [(&str, &str); 7] = [
    ("balance.interval.ms", "1000"),
    ("broker.dead.timeout.ms", ""),
    ("journal.file.bytes", "1048576"),
    ("journal.reference.bytes", ""),
    ("leader.imbalance.check.interval.seconds", "5"),
    ("peer.heartbeat.interval.ms", "400"),
    ("peer.suspicion.timeout.ms", "4000"),
];

/// The fields are dropped in their order, so the brokers stop first.
pub struct Site {
    brokers: Vec<Process>,
    wire: Wire,
    network: Network,
    /// Has the addresses of only the brokers that should be running.
    pub cli: Cli,
    program: Peer,
}

impl Site {
    /// Prepares the brokers without starting them. Their logs go to `dir`, and their disks to `scratch`.
    pub fn create(
        binary: &Path,
        shape: &Shape,
        overrides: &[(String, String)],
        dir: &Path,
        scratch: &Path,
    ) -> Result<Self> {
        let (network, ids) = (
            Network::create(shape.brokers)?,
            Vec::from_iter(1..=shape.brokers),
        );
        let wire = Wire::start(&network, &ids, scratch)?;
        let options = DiskOptions {
            write_cache: Some(false),
            ..DiskOptions::default()
        };
        let kind = DiskKind::choose(&options, scratch, &mut Vec::new())?;
        let program = Peer::Tidelog {
            binary: binary.to_owned(),
        };
        let mut brokers = Vec::new();
        for id in ids {
            // Segmentation offload saves most of the model's processor time.
            ip(&format!(
                "-n {} link set wire gso_max_segs 16",
                network.namespace(id)
            ))?;
            let disk = Disk::create(&kind, scratch, &format!("disk-{id}"), shape.disk_bytes())?;
            let mut broker =
                Process::new(&network, id, 1..=3, scratch, &program, vec![disk], None)?;
            broker.log_path = dir.join(format!("broker-{id}.log"));
            broker.add_settings(&SETTINGS.map(|(name, value)| (name, value.to_owned())))?;
            broker.add_settings(&[
                ("broker.rack", quoted(rack_of(id))),
                ("disk.reserve.bytes", shape.reserve_bytes().to_string()),
                ("http.listener", quoted(format!("0.0.0.0:{HTTP_PORT}"))),
            ])?;
            for (name, value) in overrides {
                broker.add_settings(&[(name.as_str(), value.clone())])?;
            }
            brokers.push(broker);
        }
        let cli = Cli {
            binary: binary.to_owned(),
            addresses: Default::default(),
        };
        Ok(Self {
            brokers,
            wire,
            network,
            cli,
            program,
        })
    }

    pub fn broker(&self, id: i32) -> &Process {
        &self.brokers[id as usize - 1]
    }

    pub async fn admin(&self) -> Result<Admin> {
        Ok(Admin::new(ClientConfig::new(&self.cli.addresses.bootstrap())).await?)
    }

    /// Starts the brokers, or resumes them.
    pub fn start(&mut self, ids: &[i32]) -> Result<()> {
        for &id in ids {
            self.broker(id).signal(Signal::CONT);
            self.brokers[id as usize - 1].start(&self.program)?;
            let host = self.network.address(Host::Broker(id));
            self.cli.addresses.hosts().insert(id, host);
        }
        Ok(())
    }

    /// Kills the brokers, or pauses them.
    pub fn stop(&mut self, ids: &[i32], is_paused: bool) {
        for &id in ids {
            self.cli.addresses.hosts().remove(&id);
            match is_paused {
                true => self.broker(id).signal(Signal::STOP),
                false => self.brokers[id as usize - 1].kill(),
            }
        }
    }

    /// Deletes the data of a broker that has been killed.
    pub fn empty_disk(&self, id: i32) -> Result<()> {
        fs::remove_dir_all(&self.broker(id).directories.data).context("empty a disk")
    }

    pub fn journal_bytes(&self, id: i32) -> u64 {
        let files = fs::read_dir(self.broker(id).directories.journal());
        let files = files.into_iter().flatten().flatten();
        files
            .map(|file| file.metadata().map_or(0, |found| found.len()))
            .sum()
    }

    pub fn slow_down(&mut self, shape: &Shape) -> Result<()> {
        let ids = Vec::from_iter(1..=shape.brokers);
        self.wire
            .limit(&ids, shape.line_mbit, shape.round_trip_ms / 2)
    }

    /// The brokers that should be running.
    pub async fn states(&self) -> Result<BTreeMap<i32, BrokerState>> {
        let mut states = BTreeMap::new();
        for (id, address) in self.cli.addresses.with_port(HTTP_PORT) {
            let response = get(&address, "/readyz").await;
            let volume = rustix::fs::statvfs(self.broker(id).disks[0].dir())?;
            let state = BrokerState {
                rack: rack_of(id),
                is_ready: response.is_ok_and(|response| response.status == 200),
                used_bytes: (volume.f_blocks - volume.f_bavail) * volume.f_frsize,
                disk_bytes: volume.f_blocks * volume.f_frsize,
            };
            states.insert(id, state);
        }
        Ok(states)
    }

    /// The brokers that have logged an error or a panic, or have exited by themselves.
    pub fn errors(&mut self) -> Vec<Violation> {
        let mut found = Vec::new();
        for broker in &mut self.brokers {
            let log = fs::read(&broker.log_path).unwrap_or_default();
            let logged = error_lines(&String::from_utf8_lossy(&log))
                .into_iter()
                .next();
            let should_run = self.cli.addresses.hosts().contains_key(&broker.id);
            let has_exited = should_run && !broker.is_running();
            let exited = has_exited.then(|| "the process has exited".to_owned());
            if let Some(text) = logged.map(|(_, line)| line).or(exited) {
                found.push(Violation::new(
                    "log",
                    format!("broker {}: {text}", broker.id),
                ));
            }
        }
        found
    }
}

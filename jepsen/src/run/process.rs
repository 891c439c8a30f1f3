//! One broker's process in its namespace.

use std::fs::{self, File};
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use super::clock::Clock;
use super::disk::{Disk, Loss, LostBlocks};
use super::network::{Host, Network};
use super::peer::{BrokerLocation, KAFKA_PORT, Peer};

/// Where a broker keeps its data.
pub struct Directories {
    pub data: PathBuf,
    /// The value of `journal.dir`, if that is set.
    pub separate_journal: Option<PathBuf>,
}

impl Directories {
    /// The directory of the journal's files.
    #[must_use]
    pub fn journal(&self) -> PathBuf {
        let parent = self.separate_journal.as_ref().unwrap_or(&self.data);
        parent.join("journal")
    }

    /// Applies `change` to the data directory, and to a separate journal directory.
    ///
    /// # Errors
    /// Fails if `change` does.
    pub fn each(&self, change: fn(&Path) -> Result<()>) -> Result<()> {
        change(&self.data)?;
        self.separate_journal.as_deref().map_or(Ok(()), change)
    }
}

/// A broker's paths and address, and its process while it runs.
pub struct Process {
    pub id: i32,
    /// The address of its Kafka listener.
    pub address: String,
    pub log_path: PathBuf,
    pub directories: Directories,
    /// Its dedicated disks, if any: one for its data, and possibly a second for its journal.
    pub disks: Vec<Disk>,
    /// Its adjustable clock, if any.
    pub clock: Option<Clock>,
    /// The broker has not joined yet, so starting it does nothing.
    pub not_joined: bool,
    /// Whether its data directory is one that has been wiped before, and has returned.
    pub has_old_data_dir: bool,
    /// Whether it has been started on an older copy since the last healing.
    pub has_older_copy: bool,
    /// Byte ranges of its log that were written while its disk was failing.
    pub disk_failure_log_ranges: Vec<Range<usize>>,
    namespace: String,
    config_path: PathBuf,
    child: Option<Child>,
}

impl Process {
    /// Configures a broker without starting it. Its files go under `dir`. `seeds` are the ids of the
    /// brokers that form the cluster.
    ///
    /// # Errors
    /// Fails if its configuration cannot be written.
    pub fn new(
        network: &Network,
        id: i32,
        seeds: RangeInclusive<i32>,
        dir: &Path,
        peer: &Peer,
        disks: Vec<Disk>,
        clock: Option<Clock>,
    ) -> Result<Self> {
        let first_seed = *seeds.start();
        let hosts: Vec<String> = seeds.map(|id| network.address(Host::Broker(id))).collect();
        let host = network.address(Host::Broker(id));
        let data_dir = match disks.first() {
            Some(disk) => disk.dir().join("data"),
            None => dir.join(format!("data-{id}")),
        };
        let config_path = dir.join(format!("broker-{id}.conf"));
        let location = BrokerLocation {
            id,
            host: &host,
            seeds: &hosts,
            first_seed,
            data_dir: &data_dir,
            config_path: &config_path,
        };
        peer.configure(&location)?;
        let separate_journal = disks.get(1).map(|disk| disk.dir().join("volume"));
        let broker = Self {
            id,
            address: location.address(),
            log_path: dir.join(format!("broker-{id}.log")),
            directories: Directories {
                data: data_dir,
                separate_journal,
            },
            disks,
            clock,
            not_joined: false,
            has_old_data_dir: false,
            has_older_copy: false,
            disk_failure_log_ranges: Vec::new(),
            namespace: network.namespace(id),
            config_path,
            child: None,
        };
        if let Some(journal) = &broker.directories.separate_journal {
            broker.add_settings(&[("journal.dir", format!("\"{}\"", journal.display()))])?;
        }
        Ok(broker)
    }

    /// Adds settings, with TOML values, to the broker's configuration, or replaces them. An empty
    /// value removes the setting.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn add_settings(&self, settings: &[(&str, String)]) -> Result<()> {
        let old = fs::read_to_string(&self.config_path)?;
        let is_kept = |line: &&str| {
            let name = line.split('=').next().unwrap_or_default().trim();
            settings.iter().all(|(replaced, _)| *replaced != name)
        };
        let kept = old.lines().filter(is_kept).map(|line| format!("{line}\n"));
        let added = settings
            .iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| format!("{name} = {value}\n"));
        fs::write(&self.config_path, String::from_iter(kept.chain(added)))
            .context("write a broker's configuration")
    }

    /// Makes the broker start on the host that [`Process::new`] gives to the broker `host`.
    ///
    /// # Errors
    /// Fails if its configuration cannot be written.
    pub fn relocate(&mut self, network: &Network, host: i32) -> Result<()> {
        self.namespace = network.namespace(host);
        self.address = format!("{}:{KAFKA_PORT}", network.address(Host::Broker(host)));
        self.add_settings(&[("advertised.listeners", format!("\"{}\"", self.address))])
    }

    /// The process id, unless the broker is known to have exited.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Starts the broker unless it is running. It is killed when this process dies.
    ///
    /// # Errors
    /// Fails if it cannot be started.
    pub fn start(&mut self, peer: &Peer) -> Result<()> {
        if self.not_joined || self.is_running() {
            return Ok(());
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log_path)?;
        let command = peer.command(&self.directories.data, &self.config_path)?;
        let child = Command::new("ip")
            .args([
                "netns",
                "exec",
                &self.namespace,
                "setpriv",
                "--pdeathsig",
                "KILL",
                "env",
            ])
            .args(self.clock.iter().flat_map(Clock::environment))
            .arg(command.get_program())
            .args(command.get_args())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("start broker {}", self.id))?;
        self.child = Some(child);
        Ok(())
    }

    /// Whether the process is alive, even if paused.
    pub fn is_running(&mut self) -> bool {
        let running = self
            .child
            .as_mut()
            .is_some_and(|child| matches!(child.try_wait(), Ok(None)));
        if !running {
            self.child = None;
        }
        running
    }

    /// How the process has ended, if it has and no call has noticed that yet.
    pub fn take_exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        self.child = None;
        Some(status)
    }

    /// The resident memory that no file backs, while the process runs.
    #[must_use]
    pub fn anonymous_bytes(&self) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()?)).ok()?;
        let kib = status.split_once("RssAnon:")?.1.split_whitespace().next()?;
        Some(kib.parse::<u64>().ok()? << 10)
    }

    /// Sends a signal if the process is running.
    pub fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            // The process may have just exited.
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }

    /// Whether every thread has stopped after SIGSTOP, so that the broker's files do not change.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        let Some(child) = &self.child else {
            return true;
        };
        let threads = fs::read_dir(format!("/proc/{}/task", child.id()));
        threads.into_iter().flatten().flatten().all(|thread| {
            let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
            let state = stat.rsplit_once(") ").map(|(_, fields)| fields);
            state.is_none_or(|state| state.starts_with(['T', 'Z']))
        })
    }

    /// Whether its log contains `text` after the first `from` bytes.
    #[must_use]
    pub fn has_logged(&self, from: usize, text: &str) -> bool {
        let log = fs::read(&self.log_path).unwrap_or_default();
        String::from_utf8_lossy(log.get(from..).unwrap_or_default()).contains(text)
    }

    /// Sets the broker's clock offset in seconds, if its clock is adjustable.
    ///
    /// # Errors
    /// Fails if the offset file cannot be written.
    pub fn set_clock(&self, seconds: i64) -> Result<()> {
        self.clock
            .as_ref()
            .map_or(Ok(()), |clock| clock.set(seconds))
    }

    /// The length of its log file.
    #[must_use]
    pub fn log_bytes(&self) -> usize {
        fs::metadata(&self.log_path).map_or(0, |log| log.len() as usize)
    }

    /// Begins a power loss of the broker's disks. [`disks_off`](Self::disks_off) must follow.
    ///
    /// # Errors
    /// Fails if a device has exited.
    pub fn cut_power(&mut self, loss: Loss) -> Result<()> {
        self.expect_disk_errors();
        let mut disks = self.disks.iter_mut();
        disks.try_for_each(|disk| disk.cut_power(loss))
    }

    /// Makes the broker's disks fail.
    ///
    /// # Errors
    /// Fails if a file system rejects the shutdown.
    pub fn disks_off(&mut self) -> Result<()> {
        self.expect_disk_errors();
        self.disks.iter_mut().try_for_each(Disk::shut_down)
    }

    fn expect_disk_errors(&mut self) {
        let last = self.disk_failure_log_ranges.last();
        if last.is_none_or(|range| range.end != usize::MAX) {
            let from = self.log_bytes();
            self.disk_failure_log_ranges.push(from..usize::MAX);
        }
    }

    /// Kills the broker if it is alive, and remounts its disks.
    ///
    /// # Errors
    /// Fails if a disk cannot be mounted.
    pub fn disks_on(&mut self) -> Result<()> {
        self.kill();
        let until = self.log_bytes();
        if let Some(off) = self.disk_failure_log_ranges.last_mut() {
            off.end = off.end.min(until);
        }
        for disk in &mut self.disks {
            if let Some(LostBlocks { lost, cached }) = disk.power_on()? {
                let name = disk.dir().file_name().unwrap_or_default().display();
                println!("            {name} lost {lost} of {cached} unflushed blocks");
            }
        }
        Ok(())
    }

    /// Unblocks the writes to its disks.
    pub fn thaw(&mut self) {
        self.disks.iter_mut().for_each(Disk::thaw);
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        // A process that is blocked on a frozen disk cannot be killed.
        self.thaw();
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

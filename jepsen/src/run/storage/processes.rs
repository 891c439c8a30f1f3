//! Three broker processes on faulty disks, and a supervisor that restarts and measures them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::join_all;
use rustix::process::Signal;
use tidelog_client::ClientConfig;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::plan::{Disks, Plan};
use super::trial::{BROKERS, Site, Trial};
use crate::check::liveness::reports::{Reading, Source, Symptom};
use crate::check::storage::Exit;
use crate::run::liveness::observer::Observer;
use crate::run::liveness::sources;
use crate::run::logs::{error_lines, is_disk_error};
use crate::run::network::{Host, Network};
use crate::run::peer::{KAFKA_PORT, Peer};
use crate::run::process::Process;
use crate::run::relay::HTTP_PORT;

const SUPERVISION_INTERVAL: Duration = Duration::from_millis(200);
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// The broker does not start without this file, and docs/reference/recovery.md says to delete it.
const PEERS_FILE: &str = "peers.json";

/// The fields are dropped in their order, so the brokers stop first.
pub struct Processes {
    brokers: Vec<RefCell<Process>>,
    disks: Vec<Disks>,
    _network: Network,
    /// The brokers that the case has stopped.
    stopped: RefCell<BTreeSet<i32>>,
    observer: Observer,
    program: Peer,
}

impl Processes {
    /// Starts the brokers. Their logs and their object store go to `dir`.
    pub fn start(
        binary: &Path,
        plan: &Plan,
        overrides: &[(String, String)],
        dir: &Path,
    ) -> Result<Self> {
        let (network, program) = (
            Network::create(3)?,
            Peer::Tidelog {
                binary: binary.to_owned(),
            },
        );
        fs::create_dir(dir.join("store"))?;
        let (mut brokers, mut disks) = (Vec::new(), Vec::new());
        for id in BROKERS {
            let own = Disks::mount(plan, id, dir)?;
            let mut broker = Process::new(&network, id, 1..=3, dir, &program, Vec::new(), None)?;
            let quoted = |path: &Path| format!("\"{}\"", path.display());
            broker.add_settings(&plan.settings())?;
            broker.add_settings(&[
                ("data.dir", quoted(&own.directories.data)),
                (
                    "journal.dir",
                    own.directories
                        .separate_journal
                        .as_deref()
                        .map(quoted)
                        .unwrap_or_default(),
                ),
                ("http.listener", format!("\"0.0.0.0:{HTTP_PORT}\"")),
                (
                    "remote.storage.url",
                    format!("\"file://{}/store\"", dir.display()),
                ),
            ])?;
            for (name, value) in overrides {
                broker.add_settings(&[(name.as_str(), value.clone())])?;
            }
            broker.start(&program)?;
            brokers.push(RefCell::new(broker));
            disks.push(own);
        }
        let hosts = BROKERS.map(|id| network.address(Host::Broker(id)));
        Ok(Self {
            brokers,
            disks,
            _network: network,
            stopped: RefCell::default(),
            observer: Observer::new(binary.to_owned(), hosts.into()),
            program,
        })
    }

    fn broker(&self, id: i32) -> &RefCell<Process> {
        &self.brokers[id as usize - 1]
    }

    fn log(&self, id: i32) -> String {
        let bytes = fs::read(&self.broker(id).borrow().log_path).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Records the brokers' memory and exits, and starts them again. Returns only with an error.
    pub async fn supervise(&self, trial: &Trial<'_, Self>) -> Result<()> {
        loop {
            sleep(SUPERVISION_INTERVAL).await;
            for id in BROKERS {
                if self.stopped.borrow().contains(&id) {
                    continue;
                }
                if let Some(bytes) = self.broker(id).borrow().anonymous_bytes() {
                    let mut seen = trial.seen.borrow_mut();
                    let known = seen.memory_bytes.entry(id).or_default();
                    known.end = known.end.max(bytes);
                }
                let Some(status) = self.broker(id).borrow_mut().take_exit_status() else {
                    continue;
                };
                let last_line = self.log(id).lines().last().unwrap_or_default().to_owned();
                self.note(&format!("broker {id} has ended with {status}"));
                let peers = self.disks(id).directories.data.join(PEERS_FILE);
                let is_damaged = trial
                    .model
                    .borrow()
                    .damages
                    .iter()
                    .any(|damage| damage.path == peers);
                let is_remedied =
                    is_damaged && last_line.contains(PEERS_FILE) && fs::remove_file(peers).is_ok();
                trial.seen.borrow_mut().exits.push(Exit {
                    broker: id,
                    signal: status.signal(),
                    is_documented: is_remedied || (id == trial.plan.victim && trial.may_exit.get()),
                    last_line,
                });
                sleep(RESTART_DELAY).await;
                if !self.stopped.borrow().contains(&id) {
                    self.broker(id).borrow_mut().start(&self.program)?;
                }
            }
        }
    }

    /// The log lines that no disk explains, such as panics.
    pub fn unexplained_lines(&self) -> impl Iterator<Item = String> {
        let of_broker = |id| {
            let lines = error_lines(&self.log(id)).into_iter();
            lines
                .filter(|(_, line)| !is_disk_error(line))
                .map(move |(_, line)| format!("broker {id}: {line}"))
        };
        BROKERS.into_iter().flat_map(of_broker)
    }

    /// Copies the files to `dir`, because they vanish with their disks.
    pub async fn keep_files(&self, dir: &Path) -> Result<()> {
        for disk in self.disks.iter().flat_map(|disks| &disks.all) {
            let mut copy = Command::new("cp");
            copy.arg("-rT").arg(disk.below(disk.dir())?.join("."));
            copy.arg(dir.join(disk.dir().with_extension("kept")))
                .output()
                .await?;
        }
        Ok(())
    }
}

impl Site for Processes {
    const IS_SIMULATED: bool = false;

    fn client(&self) -> ClientConfig {
        self.observer
            .client(1)
            .with_request_timeout(Duration::from_secs(5))
    }

    fn disks(&self, broker: i32) -> &Disks {
        &self.disks[broker as usize - 1]
    }

    fn note(&self, event: &str) {
        println!("  {:>5.1} s  {event}", self.observer.now_ms() as f64 / 1e3);
    }

    async fn stop(&self, broker: i32, is_graceful: bool) -> Result<()> {
        self.stopped.borrow_mut().insert(broker);
        if is_graceful {
            let deadline = Instant::now() + self.program.stop_limit();
            self.broker(broker).borrow().signal(Signal::TERM);
            while self.broker(broker).borrow_mut().is_running() {
                ensure!(Instant::now() < deadline, "broker {broker} did not stop");
                sleep(SUPERVISION_INTERVAL).await;
            }
        }
        self.broker(broker).borrow_mut().kill();
        Ok(())
    }

    async fn start(&self, broker: i32) -> Result<()> {
        match self.stopped.borrow_mut().remove(&broker) {
            true => self.broker(broker).borrow_mut().start(&self.program),
            false => Ok(()),
        }
    }

    async fn check_ready(&self, broker: i32) -> Result<()> {
        let reading = sources::read(&self.observer, Source::Readyz, broker).await;
        let is_unready = reading
            .named
            .iter()
            .any(|(symptom, _)| *symptom == Symptom::NotReady);
        ensure!(
            reading.error.is_none() && !is_unready,
            "{}",
            Vec::from_iter(reading.error.into_iter().chain(reading.details)).join("; ")
        );
        Ok(())
    }

    async fn read_status(&self, broker: i32) -> Vec<Reading> {
        let commands = [(Source::Status, broker), (Source::Check, broker)];
        let all = commands
            .into_iter()
            .chain(BROKERS.map(|id| (Source::Readyz, id)));
        join_all(all.map(|(source, id)| sources::read(&self.observer, source, id))).await
    }

    async fn scrub(&self) -> Result<bool> {
        let scrub = async |arguments: &[&str]| {
            let mut command = Command::new(&self.observer.binary);
            command
                .args(["cluster", "scrub"])
                .args(arguments)
                .kill_on_drop(true)
                .output()
                .await
        };
        if !scrub(&["--help"]).await?.status.success() {
            self.note("this build cannot scrub");
            return Ok(false);
        }
        let output = scrub(&[
            "--wait",
            "--bootstrap",
            &self.observer.address(1, KAFKA_PORT),
        ])
        .await?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
        Ok(true)
    }
}

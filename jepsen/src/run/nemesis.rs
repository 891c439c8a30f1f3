//! Injects the scheduled faults and heals them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tidelog_client::Admin;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Run;
use super::busy::Busy;
use super::corruption;
use super::disk::{Disk, Loss};
use super::members::Members;
use super::network::Network;
use super::peer::Peer;
use super::process::{Directories, Process};
use super::random::Random;
use super::recorder::{Recorder, Span};
use super::schedule::{Fault, Step, Target};
use super::storage::model::{Model, Storage};
use super::store::Store;
use super::wipe;

/// A broker whose disk fails must exit within this time.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A joining broker is usually a voter of the metadata Raft group after this time.
const JOIN_TIME: Duration = Duration::from_secs(2);
const CRASHES_DURING_MOVES: usize = 3;

/// A slow link that carries a few of the writers' requests per second.
const SLOW_LINK: &str = "tbf rate 400kbit burst 16kb latency 400ms";

/// The brokers and the network between them.
pub struct Nemesis {
    pub run: Arc<Run>,
    pub recorder: Arc<Recorder>,
    /// Declared before the network, so that they are dropped first.
    pub brokers: Vec<Process>,
    pub network: Network,
    /// The remote storage of a tiered run.
    pub store: Option<Store>,
    pub peer: Peer,
    pub topic: String,
    pub members: Members,
    /// Brokers whose disk is powered off.
    pub off: BTreeSet<i32>,
    /// Whether any broker has been started on an older copy of its directories.
    pub has_restored_copy: bool,
    /// Chooses what each power loss does to the unflushed writes.
    pub losses: Random,
    /// The number of spin loops for the `busy` fault. `busy` holds them while they run.
    pub busy_loops: usize,
    pub busy: Option<Busy>,
    /// Expected reactions to a fault that did not occur.
    pub failures: Vec<String>,
}

impl Nemesis {
    /// Starts every broker that is not running.
    ///
    /// # Errors
    /// Fails if one cannot be started.
    pub fn start_all(&mut self) -> Result<()> {
        for broker in &mut self.brokers {
            broker.start(&self.peer)?;
        }
        Ok(())
    }

    /// The addresses of the brokers' Kafka listeners.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        let addresses = self.brokers.iter().map(|broker| broker.address.clone());
        addresses.collect()
    }

    async fn leader(&self) -> Option<i32> {
        let request = async {
            let admin = Admin::new(self.run.client()).await.ok()?;
            let topic = admin.describe_topic(&self.topic).await.ok()?;
            topic.partition(0)?.leader
        };
        timeout(Duration::from_secs(2), request)
            .await
            .ok()
            .flatten()
    }

    async fn resolve(&self, target: Target) -> Vec<i32> {
        let all = 1..=self.brokers.len() as i32;
        match target {
            Target::One(id) => vec![id],
            Target::Leader => vec![self.leader().await.unwrap_or(1)],
            Target::AllBut(spared) => all.filter(|id| *id != spared).collect(),
            Target::All => all.collect(),
        }
    }

    /// Runs one step of the schedule and heals its faults.
    ///
    /// # Errors
    /// Fails if the network cannot be changed or a broker exited unexpectedly.
    pub async fn step(&mut self, step: &Step) -> Result<()> {
        sleep(Duration::from_millis(step.quiet_ms)).await;
        for broker in &mut self.brokers {
            ensure!(
                broker.not_joined || broker.is_running(),
                "broker {} exited unexpectedly; see its log",
                broker.id
            );
        }
        let (mut spans, logged) = (Vec::new(), self.log_lengths());
        let mut slow = Vec::new();
        for fault in &step.faults {
            let began_ms = self.recorder.now_ms();
            let affected = self.inject(*fault).await?;
            println!(
                "{:>8.1} s  {fault}: brokers {affected:?}",
                began_ms as f64 / 1e3
            );
            if matches!(fault, Fault::DiskSlow(_)) {
                slow.clone_from(&affected);
            }
            spans.push(Span {
                fault: format!("{fault} {affected:?}"),
                began_ms,
                ended_ms: 0,
            });
        }
        let deadline = Instant::now() + Duration::from_millis(step.lasting_ms);
        while !slow.is_empty() && Instant::now() < deadline {
            self.stutter_disks(&slow).await?;
        }
        sleep_until(deadline).await;
        if let [Fault::DiskError(_)] = step.faults[..] {
            self.expect_exit().await;
        }
        if let [Fault::OlderCopy(id, age_ms)] = step.faults[..] {
            self.expect_detection(id, age_ms, logged[id as usize - 1]);
        }
        self.heal().await?;
        let ended_ms = self.recorder.now_ms();
        println!("{:>8.1} s  healed", ended_ms as f64 / 1e3);
        for mut span in spans {
            span.ended_ms = ended_ms;
            self.recorder.observed().spans.push(span);
        }
        self.await_listeners().await;
        Ok(())
    }

    fn log_lengths(&self) -> Vec<usize> {
        self.brokers.iter().map(Process::log_bytes).collect()
    }

    async fn await_listeners(&self) {
        let deadline = Instant::now() + self.peer.start_limit();
        for address in self.addresses() {
            while Instant::now() < deadline && TcpStream::connect(&address).await.is_err() {
                sleep(Duration::from_millis(200)).await;
            }
        }
    }

    async fn inject(&mut self, fault: Fault) -> Result<Vec<i32>> {
        let target = match fault {
            Fault::Cut(cut) => return self.cut(cut).await,
            Fault::Kill(target) | Fault::Pause(target) | Fault::Restart(target) => target,
            Fault::Slow(target) | Fault::Lossy(target) | Fault::PowerLoss(target) => target,
            Fault::DiskError(target) | Fault::DiskFull(target) | Fault::DiskStall(target) => target,
            Fault::DiskSlow(target) | Fault::Damage(target) | Fault::Clock(target, _) => target,
            Fault::Join => {
                self.join()?;
                return Ok(vec![self.brokers.len() as i32]);
            }
            Fault::JoinDamage(id) => {
                self.join()?;
                sleep(JOIN_TIME).await;
                self.damage(id, corruption::of_journal)?;
                return Ok(vec![id]);
            }
            Fault::Wipe(id) => return self.wipe(id, false).await,
            Fault::WipeReturn(id) => return self.wipe(id, true).await,
            Fault::OlderCopy(id, age_ms) => {
                let age = Duration::from_millis(age_ms);
                return self.restore_older_copy(id, age).await;
            }
            Fault::Busy => {
                self.busy = Some(Busy::start(self.busy_loops)?);
                return Ok(self.resolve(Target::All).await);
            }
            Fault::StoreDown => {
                self.store()?.take_down()?;
                return Ok(Vec::new());
            }
            Fault::StoreLoss(seed) => {
                let lost = self.store()?.lose_objects(&mut Random::new(seed))?;
                println!("            hid {lost} objects");
                return Ok(Vec::new());
            }
            Fault::Move(seed) => {
                self.members
                    .move_some(&self.run, seed, &self.present())
                    .await;
                return Ok(Vec::new());
            }
            Fault::MoveCrash(seed) => return self.crash_during_moves(seed).await,
            // A broker that has not joined yet cannot be configured.
            Fault::Drain(id) | Fault::Maintenance(id) if self.broker(id).not_joined => {
                return Ok(Vec::new());
            }
            Fault::Drain(id) => {
                self.members.drain(&self.run, id).await;
                return Ok(vec![id]);
            }
            Fault::Maintenance(id) => {
                self.members.maintain(&self.run, id).await;
                return Ok(vec![id]);
            }
        };
        let affected = self.resolve(target).await;
        if let Fault::PowerLoss(_) = fault {
            self.cut_power(&affected)?;
        }
        if let Fault::PowerLoss(_) | Fault::DiskError(_) = fault {
            for id in &affected {
                self.broker(*id).disks_off()?;
                self.off.insert(*id);
            }
        }
        for id in &affected {
            match fault {
                Fault::Kill(_) | Fault::PowerLoss(_) => self.broker(*id).kill(),
                Fault::Pause(_) => self.broker(*id).signal(Signal::STOP),
                Fault::Slow(_) => self.network.shape(*id, SLOW_LINK)?,
                Fault::Lossy(_) => self.network.make_lossy(*id)?,
                Fault::Restart(_) => self.restart(*id).await?,
                Fault::DiskFull(_) if !self.off.contains(id) => self.each_disk(*id, Disk::fill)?,
                Fault::DiskStall(_) if !self.off.contains(id) => {
                    self.each_disk(*id, Disk::freeze)?
                }
                Fault::Damage(_) => self.damage(*id, corruption::of_closed_files)?,
                Fault::Clock(_, seconds) => self.broker(*id).set_clock(seconds)?,
                _ => {}
            }
        }
        Ok(affected)
    }

    pub(super) fn broker(&mut self, id: i32) -> &mut Process {
        &mut self.brokers[id as usize - 1]
    }

    fn each_disk(&mut self, id: i32, change: fn(&mut Disk) -> Result<()>) -> Result<()> {
        self.broker(id).disks.iter_mut().try_for_each(change)
    }

    /// Cuts the power of all these brokers' disks at the same moment.
    fn cut_power(&mut self, affected: &[i32]) -> Result<()> {
        let loss = Loss::random(&mut self.losses);
        // Thawing takes milliseconds, which must not separate the cuts.
        for id in affected {
            self.broker(*id).thaw();
        }
        let mut affected = affected.iter();
        affected.try_for_each(|id| self.broker(*id).cut_power(loss))
    }

    fn store(&mut self) -> Result<&mut Store> {
        self.store.as_mut().context("the run is not tiered")
    }

    async fn restart(&mut self, id: i32) -> Result<()> {
        if self.off.contains(&id) {
            return Ok(());
        }
        let peer = self.peer.clone();
        let broker = self.broker(id);
        // A paused broker would not handle the signal, and one that is blocked on its disk cannot
        // stop.
        broker.signal(Signal::CONT);
        broker.thaw();
        broker.signal(Signal::TERM);
        let deadline = Instant::now() + peer.stop_limit();
        while broker.is_running() {
            ensure!(
                Instant::now() < deadline,
                "broker {id} did not stop in time"
            );
            sleep(Duration::from_millis(20)).await;
        }
        broker.start(&peer)
    }

    /// The brokers that have joined the cluster.
    fn present(&self) -> Vec<i32> {
        let present = self.brokers.iter().filter(|broker| !broker.not_joined);
        present.map(|broker| broker.id).collect()
    }

    /// Starts the brokers that have not joined yet.
    fn join(&mut self) -> Result<()> {
        for broker in &mut self.brokers {
            if std::mem::take(&mut broker.not_joined) && !self.off.contains(&broker.id) {
                broker.start(&self.peer)?;
            }
        }
        Ok(())
    }

    /// Starts reassignments, and kills brokers at the intervals of their steps. Returns those brokers.
    async fn crash_during_moves(&mut self, seed: u64) -> Result<Vec<i32>> {
        let (mut random, present) = (Random::new(seed), self.present());
        self.members.move_some(&self.run, seed, &present).await;
        let mut killed = Vec::new();
        for _ in 0..CRASHES_DURING_MOVES {
            sleep(Duration::from_millis(random.between(20, 400))).await;
            let id = random.pick(&present);
            if !self.off.contains(&id) {
                self.kill_and_start(id, |_| Ok(()))?;
                killed.push(id);
            }
        }
        Ok(killed)
    }

    fn damage(&mut self, id: i32, plan: fn(&mut Random) -> corruption::Plan) -> Result<()> {
        // A broker that has not joined yet has no data.
        if self.off.contains(&id) || self.broker(id).not_joined {
            return Ok(());
        }
        let seed = self.recorder.now_ms();
        self.kill_and_start(id, |directories| {
            let (mut model, storage) = (
                Model::new(seed, id),
                Storage {
                    broker: id,
                    directories,
                    disks: &[],
                },
            );
            for (kind, place, harm) in plan(&mut Random::new(seed)) {
                if let Some(damage) = model.damage(storage, kind, place, harm)? {
                    println!("            {damage}");
                }
            }
            Ok(())
        })
    }

    /// Kills a broker, runs `meanwhile` on its directories, and starts it again.
    pub(super) fn kill_and_start(
        &mut self,
        id: i32,
        meanwhile: impl FnOnce(&Directories) -> Result<()>,
    ) -> Result<()> {
        let peer = self.peer.clone();
        let broker = self.broker(id);
        broker.kill();
        meanwhile(&broker.directories)?;
        broker.start(&peer)
    }

    /// Freezes the disks of these brokers briefly, then thaws them for a shorter time.
    async fn stutter_disks(&mut self, slow: &[i32]) -> Result<()> {
        let on: Vec<i32> = slow
            .iter()
            .copied()
            .filter(|id| !self.off.contains(id))
            .collect();
        for id in &on {
            self.each_disk(*id, Disk::freeze)?;
        }
        sleep(Duration::from_millis(150)).await;
        for id in &on {
            self.broker(*id).thaw();
        }
        sleep(Duration::from_millis(50)).await;
        Ok(())
    }

    /// Checks that brokers whose disk failed have exited.
    async fn expect_exit(&mut self) {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        for id in self.off.clone() {
            // A broker that is also paused could not exit.
            self.broker(id).signal(Signal::CONT);
            while self.broker(id).is_running() {
                if Instant::now() > deadline {
                    self.failures
                        .push(format!("broker {id} kept running after its disk failed"));
                    break;
                }
                sleep(Duration::from_millis(20)).await;
            }
        }
    }

    async fn cut(&mut self, cut: super::schedule::Cut) -> Result<Vec<i32>> {
        let leader = vec![self.leader().await.unwrap_or(1)];
        let chosen = |target| match target {
            Target::One(id) => vec![id],
            _ => leader.clone(),
        };
        for (from, to) in cut.links(self.brokers.len() as i32, chosen) {
            self.network.cut(from, to)?;
        }
        Ok(leader)
    }

    /// Waits at the end of the run until all reassignments have finished.
    pub async fn settle(&mut self) {
        self.members.undo(&self.run).await;
        if let Err(error) = self.members.settle(&self.run).await {
            self.failures.push(format!("reassignments: {error:#}"));
        }
    }

    /// Heals all faults. Reassignments in progress continue.
    ///
    /// # Errors
    /// Fails if a broker cannot be started.
    pub async fn heal(&mut self) -> Result<()> {
        self.busy = None;
        self.network.heal();
        if let Some(store) = &mut self.store {
            store.heal()?;
        }
        for id in std::mem::take(&mut self.off) {
            self.broker(id).disks_on()?;
        }
        for broker in &mut self.brokers {
            for disk in &mut broker.disks {
                disk.thaw();
                disk.empty();
            }
            if std::mem::take(&mut broker.has_old_data_dir) {
                broker.kill();
                broker.directories.each(wipe::exchange)?;
                broker.directories.each(wipe::delete_aside)?;
            }
            broker.has_older_copy = false;
            broker.set_clock(0)?;
            broker.signal(Signal::CONT);
        }
        self.start_all()?;
        self.members.undo(&self.run).await;
        Ok(())
    }
}

//! One broker's simulated machine: its network, and a disk whose sync latency is derived from the
//! seed.
//!
//! A journal batch is durable only when its sync completes. A power loss during the sync keeps
//! none, all or a prefix of the batch.

use crate::entropy::Random;
use crate::network::{self, Links, Listener};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidelog_net::{SimulatedListener, SimulatedNetwork, SimulatedStream};
use tidelog_replication::host::{MetadataEngine, SimulatedHost};
use tidelog_storage::error::StorageError;
use tidelog_storage::journal::{Journal, JournalConfig, JournalStepper, Recovered};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// What waits for a stalled disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stall {
    /// The journal, as if it had a volume of its own.
    Journal,
    /// The journal, and all work for the blocking threads.
    AllFiles,
}

/// The machine state that survives a broker crash.
pub struct Machine {
    broker: usize,
    links: Arc<Links>,
    random: Mutex<Random>,
    /// Multiplier for the disk latency.
    slowness: AtomicU64,
    /// Whether the disk reports syncs before they complete, to test that the checkers detect the
    /// data loss.
    pub lies: bool,
    /// Added to every sync of the journal.
    sync_delay: Mutex<Duration>,
    pub stall: watch::Sender<Option<Stall>>,
    sync_stalled_since: Mutex<Option<Instant>>,
    /// The time that resolving a name takes.
    pub lookup_delay: Mutex<Option<Duration>>,
    /// Takes effect at the broker's next start.
    metadata_engine: Mutex<MetadataEngine>,
}

impl Machine {
    pub fn new(broker: usize, links: Arc<Links>, random: Random, lies: bool) -> Arc<Machine> {
        Arc::new(Machine {
            broker,
            links,
            random: Mutex::new(random),
            slowness: AtomicU64::new(1),
            lies,
            sync_delay: Mutex::default(),
            stall: watch::Sender::default(),
            sync_stalled_since: Mutex::default(),
            lookup_delay: Mutex::default(),
            metadata_engine: Mutex::new(MetadataEngine::Openraft),
        })
    }

    pub fn set_slowness(&self, factor: u64) {
        self.slowness.store(factor, Ordering::Relaxed);
    }

    pub fn set_sync_delay(&self, delay: Duration) {
        *self.sync_delay.lock() = delay;
    }

    pub fn metadata_engine(&self) -> MetadataEngine {
        *self.metadata_engine.lock()
    }

    pub fn set_metadata_engine(&self, engine: MetadataEngine) {
        *self.metadata_engine.lock() = engine;
    }

    async fn await_end_of_stall(&self) {
        if self.stall.borrow().is_some() {
            *self.sync_stalled_since.lock() = Some(Instant::now());
            let _ = self.stall.subscribe().wait_for(Option::is_none).await;
            *self.sync_stalled_since.lock() = None;
        }
    }

    fn latency(&self, low_us: u64, high_us: u64) -> Duration {
        let usual = self.random.lock().micros(low_us, high_us);
        usual * self.slowness.load(Ordering::Relaxed) as u32
    }
}

/// The broker's machine as seen by its node.
pub struct MachineHost(pub Arc<Machine>);

impl SimulatedNetwork for MachineHost {
    fn lookup_delay(&self) -> Option<Duration> {
        *self.0.lookup_delay.lock()
    }

    fn bind(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn SimulatedListener>>> {
        let (links, me) = (self.0.links.clone(), self.0.broker);
        Box::pin(async move {
            let listener = turmoil::net::TcpListener::bind(address).await?;
            let listener: Box<dyn SimulatedListener> = Box::new(Listener {
                listener,
                links,
                me,
            });
            Ok(listener)
        })
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn SimulatedStream>>> {
        let connected = network::connect(self.0.links.clone(), self.0.broker, address);
        Box::pin(async move {
            let stream: Box<dyn SimulatedStream> = Box::new(connected.await?);
            Ok(stream)
        })
    }
}

impl SimulatedHost for MachineHost {
    fn open_journal(&self, config: JournalConfig) -> Result<(Journal, Recovered), StorageError> {
        let filled = Arc::new(Notify::new());
        let fill = {
            let filled = filled.clone();
            move || filled.notify_one()
        };
        let (journal, stepper, recovered) = Journal::open_without_threads(config, fill)?;
        let power = PowerLossGuard {
            stepper: stepper.clone(),
            machine: self.0.clone(),
        };
        tokio::spawn(write_and_sync(power, filled));
        tokio::spawn(maintain_files(journal.clone(), stepper, self.0.clone()));
        Ok((journal, recovered))
    }

    fn disk_operation(&self) -> BoxFuture<'static, ()> {
        let (latency, mut stall) = (self.0.latency(20, 3_000), self.0.stall.subscribe());
        Box::pin(async move {
            tokio::time::sleep(latency).await;
            let _ = stall
                .wait_for(|stall| *stall != Some(Stall::AllFiles))
                .await;
        })
    }

    fn sync_stall(&self) -> Duration {
        self.0
            .sync_stalled_since
            .lock()
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn metadata_engine(&self) -> MetadataEngine {
        self.0.metadata_engine()
    }
}

/// Simulates a power loss when dropped: the write in progress is left unsynced.
struct PowerLossGuard {
    stepper: JournalStepper,
    machine: Arc<Machine>,
}

impl Drop for PowerLossGuard {
    fn drop(&mut self) {
        let mut random = self.machine.random.lock();
        let kept = match random.below(3) {
            // A record is lost only if all of its replicas lose it, which would otherwise be rare.
            _ if self.machine.lies => 0,
            0 => 0,
            1 => usize::MAX,
            _ => random.below(16 * 1024),
        };
        drop(random);
        self.stepper
            .tear(kept)
            .expect("the test disk accepts the torn write");
    }
}

async fn write_and_sync(power: PowerLossGuard, filled: Arc<Notify>) {
    loop {
        filled.notified().await;
        while power.stepper.begin() {
            let rare = power.machine.random.lock().one_in(50);
            let latency = if rare || power.machine.lies {
                power.machine.latency(10_000, 80_000)
            } else {
                power.machine.latency(100, 2_000)
            };
            if power.machine.lies {
                power.stepper.complete_early();
            }
            let delay = *power.machine.sync_delay.lock();
            tokio::time::sleep(latency + delay).await;
            power.machine.await_end_of_stall().await;
            power.stepper.finish();
        }
    }
}

async fn maintain_files(journal: Journal, stepper: JournalStepper, machine: Arc<Machine>) {
    loop {
        tokio::time::sleep(machine.latency(1_000, 60_000)).await;
        if machine.stall.borrow().is_none() {
            stepper.maintain_files(&journal);
        }
    }
}

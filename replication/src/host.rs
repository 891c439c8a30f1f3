//! The machine that a broker runs on, real or simulated.
//!
//! [`Host::System`] uses the operating system's network, a blocking thread pool for disk work, and
//! the journal's own threads. A [`SimulatedHost`] replaces them in the simulation (`simulation/`),
//! where one thread runs several brokers and a seed determines the schedule. All code uses tokio's
//! clock, which a simulation can pause and advance.

use crate::tasks;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tidelog_net::{Network, SimulatedNetwork};
use tidelog_storage::error::StorageError;
use tidelog_storage::journal::{Journal, JournalConfig, Recovered};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

/// Disk work may occupy half of tokio's 512 blocking threads. If it took all while a disk hangs, a
/// worker that calls `block_in_place` would find no successor, and the runtime would stop.
static BLOCKING_THREADS: Semaphore = Semaphore::const_new(256);

/// The real or simulated machine that a broker runs on.
#[derive(Clone)]
pub enum Host {
    System,
    Simulated(Arc<dyn SimulatedHost>),
}

/// A simulated machine's network and disk.
pub trait SimulatedHost: SimulatedNetwork {
    /// Opens a journal that this host drives step by step.
    ///
    /// # Errors
    /// Same as [`Journal::open`].
    fn open_journal(&self, config: JournalConfig) -> Result<(Journal, Recovered), StorageError>;
    /// Waits for as long as the next disk operation takes.
    fn disk_operation(&self) -> BoxFuture<'static, ()>;
    /// How long a sync has been waiting for a stalled disk.
    fn sync_stall(&self) -> Duration;
    /// The engine that this broker runs the metadata group on.
    fn metadata_engine(&self) -> MetadataEngine;
}

/// The Raft implementation of a broker's replica of the metadata group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetadataEngine {
    /// The engine of every real broker.
    Openraft,
    /// The partitions' core. The simulation mixes both in one group, as a rolling upgrade does, and
    /// so checks each against the other.
    Core,
}

impl Host {
    /// The network used to listen and connect.
    pub fn network(&self) -> Network {
        match self {
            Host::System => Network::System,
            Host::Simulated(host) => Network::Simulated(host.clone()),
        }
    }

    pub(crate) fn metadata_engine(&self) -> MetadataEngine {
        match self {
            Host::System => MetadataEngine::Openraft,
            Host::Simulated(host) => host.metadata_engine(),
        }
    }

    /// Runs blocking disk work off the async workers.
    pub fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        self.spawn_boxed(Box::new(work))
    }

    /// Is compiled once per result type, instead of once per closure.
    fn spawn_boxed<T: Send + 'static>(&self, work: Box<dyn FnOnce() -> T + Send>) -> JoinHandle<T> {
        match self {
            Host::System => spawn_bounded(work),
            Host::Simulated(host) => {
                let operation = host.disk_operation();
                tasks::spawn(async move {
                    operation.await;
                    work()
                })
            }
        }
    }

    pub(crate) fn open_journal(
        &self,
        config: JournalConfig,
    ) -> Result<(Journal, Recovered), StorageError> {
        match self {
            Host::System => Journal::open(config),
            Host::Simulated(host) => host.open_journal(config),
        }
    }
}

fn spawn_bounded<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> JoinHandle<T> {
    let start = move |permit| {
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        })
    };
    if let Ok(permit) = BLOCKING_THREADS.try_acquire() {
        return start(permit);
    }
    tasks::spawn(async move {
        let permit = BLOCKING_THREADS.acquire().await;
        let ended = start(permit.expect("the semaphore is never closed")).await;
        match tasks::propagate_panic(ended) {
            Some(result) => result,
            // The runtime is shutting down.
            None => std::future::pending().await,
        }
    })
}

//! What a broker runs on: the machine, or a simulated one.
//!
//! [`Host::System`] is the system's network, threads for work that waits for the disk, and the
//! journal's own threads. A [`SimulatedHost`] takes their places in the simulation (`simulation/`),
//! where one thread runs several brokers and a seed decides what happens when. Time is tokio's
//! everywhere, which a simulation can stop and move.

use std::sync::Arc;
use std::time::Duration;
use tidelog_net::{Network, SimulatedNetwork};
use tidelog_storage::error::StorageError;
use tidelog_storage::journal::{Journal, JournalConfig, Recovered};
use tokio::task::JoinHandle;

/// Where a broker runs.
#[derive(Clone)]
pub enum Host {
    System,
    Simulated(Arc<dyn SimulatedHost>),
}

/// A machine that is not there: its network, and its disk.
pub trait SimulatedHost: SimulatedNetwork {
    /// Opens a journal whose turns are taken by this host.
    ///
    /// # Errors
    /// Those of [`Journal::open`].
    fn open_journal(&self, config: JournalConfig) -> Result<(Journal, Recovered), StorageError>;
    /// How long the next work on the disk takes.
    fn disk_time(&self) -> Duration;
}

impl Host {
    /// What it listens at and connects with.
    pub fn network(&self) -> Network {
        match self {
            Host::System => Network::System,
            Host::Simulated(host) => Network::Simulated(host.clone()),
        }
    }

    /// Does work that waits for the disk where it holds nothing up.
    pub fn disk_work<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        match self {
            Host::System => tokio::task::spawn_blocking(work),
            Host::Simulated(host) => {
                let time = host.disk_time();
                tokio::spawn(async move {
                    tokio::time::sleep(time).await;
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

//! The addresses, the clock and the observations that all tasks of a case share.

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};

use tidelog_client::ClientConfig;
use tokio::time::Instant;

use crate::check::liveness::Observations;
use crate::run::peer::KAFKA_PORT;

pub struct Observer {
    pub binary: PathBuf,
    hosts: Vec<String>,
    began: Instant,
    seen: Mutex<Observations>,
}

impl Observer {
    pub fn new(binary: PathBuf, hosts: Vec<String>) -> Self {
        Self {
            binary,
            hosts,
            began: Instant::now(),
            seen: Mutex::default(),
        }
    }

    /// The number of brokers, which is also the number of each topic's partitions.
    pub fn brokers(&self) -> i32 {
        self.hosts.len() as i32
    }

    pub fn address(&self, id: i32, port: u16) -> String {
        format!("{}:{port}", self.hosts[id as usize - 1])
    }

    /// The default settings, with a list of all brokers that begins with `first`.
    pub fn client(&self, first: i32) -> ClientConfig {
        let ids = (first..=self.brokers()).chain(1..first);
        ClientConfig::new(&Vec::from_iter(ids.map(|id| self.address(id, KAFKA_PORT))).join(","))
    }

    pub fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    pub fn seen(&self) -> MutexGuard<'_, Observations> {
        self.seen.lock().expect("no task panics with the lock")
    }
}

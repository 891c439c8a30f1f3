//! A cluster for an application's tests. It runs in the test's process, keeps its data in memory, and can
//! inject faults.
//!
//! ```
//! use tidelog_client::testing::{Api, Fault, TestCluster};
//! use tidelog_client::{ErrorCode, Producer, ProducerConfig, Record};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = TestCluster::start().await?;
//! cluster.create_topic("orders", 3);
//! let producer = Producer::new(cluster.client(), ProducerConfig::default()).await?;
//!
//! // The producer sends the record again, and the cluster recognizes it.
//! cluster.inject(Api::Produce, Fault::LostResponse, 1);
//! producer.send(Record::new("orders", "first")).await?.await?;
//! assert_eq!(cluster.records("orders").len(), 1);
//!
//! cluster.inject(Api::Produce, Fault::Error(ErrorCode::TOPIC_AUTHORIZATION_FAILED), 1);
//! assert!(producer.send(Record::new("orders", "second")).await?.await.is_err());
//! # Ok(())
//! # }
//! ```
//!
//! It serves this crate's producers, transactions, consumers, groups of both protocols, and share groups,
//! with a broker's defaults: a producer creates a missing topic with one partition, a batch has at most
//! 1 MiB, and a job is locked for 30 seconds and delivered at most five times.
//!
//! It differs from a broker in these ways:
//!
//! - A share group starts at the first record, so that a test need not wait for its workers.
//! - It has no security, retention, compaction or dead letters, and a transaction never times out. It
//!   accepts the settings of retention and compaction without any effect, and rejects others.
//! - It does not check the values of settings, timeouts, timestamps or replication factors, the names of the
//!   broker's assignors, or that the records of a compacted topic have keys.
//! - [`Admin`](crate::Admin) can create, describe and delete topics, and read offsets. A call that needs
//!   another API fails with [`Error::Unsupported`](crate::Error::Unsupported).
//! - It listens on ports of 127.0.0.1, so the test must not pause tokio's clock.

mod classic;
mod faults;
mod groups;
mod heartbeats;
mod log;
mod records;
mod server;
mod shares;
mod state;
#[cfg(test)]
mod tests;
mod topics;
mod transactions;

pub use faults::{Api, Fault};

use crate::{ClientConfig, ConsumerRecord, TopicPartition};
use state::Shared;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::{fmt, io};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Three brokers with the IDs 1 to 3. Dropping the cluster stops them.
pub struct TestCluster {
    shared: Arc<Shared>,
    _listeners: JoinSet<()>,
}

impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TestCluster")
            .field(&self.bootstrap())
            .finish()
    }
}

impl TestCluster {
    /// Starts an empty cluster on free ports.
    ///
    /// # Errors
    /// Fails if a port cannot be opened.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It leaves nothing running.
    pub async fn start() -> io::Result<TestCluster> {
        let shared = Arc::new(Shared::default());
        let mut listeners = JoinSet::new();
        for id in 1..=3 {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let port = listener.local_addr()?.port();
            shared.change(|state| {
                state.brokers.insert(
                    id,
                    state::Broker {
                        port,
                        is_running: true,
                    },
                )
            });
            listeners.spawn(server::accept(listener, id, shared.clone()));
        }
        Ok(TestCluster {
            shared,
            _listeners: listeners,
        })
    }

    /// The value for `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        let state = self.shared.lock();
        let addresses = state
            .brokers
            .values()
            .map(|broker| format!("127.0.0.1:{}", broker.port));
        Vec::from_iter(addresses).join(",")
    }

    /// The default configuration of a client of this cluster.
    pub fn client(&self) -> ClientConfig {
        ClientConfig::new(&self.bootstrap())
    }

    /// Creates a topic.
    ///
    /// # Panics
    /// Panics if the topic exists, or its name or its number of partitions is invalid.
    pub fn create_topic(&self, name: &str, partitions: i32) {
        let created = self
            .shared
            .change(|state| state.create_topic(name, partitions));
        created.unwrap_or_else(|code| panic!("cannot create the topic {name:?}: {code}"));
    }

    /// The records of a topic that a consumer of committed records would read, by partition and offset. A
    /// topic that does not exist has none.
    pub fn records(&self, topic: &str) -> Vec<ConsumerRecord> {
        let state = self.shared.lock();
        let logs = state.topics.get(topic).into_iter().flat_map(|it| &it.logs);
        let records = logs
            .zip(0..)
            .map(|(log, index)| log.committed_records(&TopicPartition::new(topic, index)));
        records.flatten().collect()
    }

    /// The offset that a consumer group has committed for a partition.
    pub fn committed_offset(&self, group: &str, topic: &str, partition: i32) -> Option<i64> {
        let state = self.shared.lock();
        Some(
            state
                .groups
                .get(group)?
                .offsets
                .get(&TopicPartition::new(topic, partition))?
                .offset,
        )
    }

    /// Applies a fault to the next `requests` of an API, after the faults that were injected before. Pass
    /// `usize::MAX` for a fault that lasts.
    pub fn inject(&self, api: Api, fault: Fault, requests: usize) {
        self.shared.lock().faults.add(api, fault, requests);
    }

    /// The number of requests that the injected faults still wait for. A test can check with it that its
    /// faults have happened.
    pub fn pending_faults(&self) -> usize {
        self.shared.lock().faults.pending()
    }

    /// Removes the faults that have not happened yet.
    pub fn clear_faults(&self) {
        self.shared.lock().faults = faults::Faults::default();
    }

    /// Closes a broker's connections, now and whenever a client connects. The other brokers take over its
    /// partitions and groups, and no record is lost, even if all brokers stop.
    ///
    /// # Panics
    /// Panics if the ID is not 1, 2 or 3.
    pub fn stop_broker(&self, id: i32) {
        self.set_running(id, false);
    }

    /// Starts a stopped broker again.
    ///
    /// # Panics
    /// Panics if the ID is not 1, 2 or 3.
    pub fn start_broker(&self, id: i32) {
        self.set_running(id, true);
    }

    fn set_running(&self, id: i32, is_running: bool) {
        self.shared.change(|state| {
            let broker = state
                .brokers
                .get_mut(&id)
                .expect("the brokers have the IDs 1 to 3");
            broker.is_running = is_running;
        });
        if !is_running {
            self.shared
                .stopped
                .send_modify(|stops| *stops.entry(id).or_default() += 1);
        }
    }
}

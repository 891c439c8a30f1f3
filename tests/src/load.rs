//! An idempotent producer that keeps writing through faults and records the results in a history.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use krafka::producer::{Acks, DeliveryHandle, Producer};
use krafka::{Kafka, Record};
use tidelog_jepsen::{History, Kind};
use tokio::task::JoinSet;

use crate::wait;

/// Records in flight per partition. They span several batches, so that retries could reorder them.
const IN_FLIGHT: usize = 32;

/// The producer's delivery timeout, longer than any fault in a test.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// One acknowledgement.
#[derive(Clone, Copy, Debug)]
pub struct Ack {
    pub partition: i32,
    pub at: Instant,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    acknowledged: AtomicU64,
    results: Mutex<Results>,
}

#[derive(Default)]
struct Results {
    history: History,
    acks: Vec<Ack>,
    errors: Vec<String>,
}

/// The results of a finished load.
pub struct LoadReport {
    /// The acknowledged sends, with one history process per partition.
    pub history: History,
    pub acks: Vec<Ack>,
}

/// A running load: one writer per partition, all sharing one producer.
pub struct Load {
    shared: Arc<Shared>,
    writers: JoinSet<Result<()>>,
}

/// The name of a partition in histories.
#[must_use]
pub fn key_of(topic: &str, partition: i32) -> String {
    format!("{topic}-{partition}")
}

/// Connects a client that discovers new leaders quickly.
///
/// # Errors
/// Fails if no broker is reachable.
pub async fn connect(bootstrap: &str) -> Result<Kafka> {
    connect_with(bootstrap, Duration::from_secs(5)).await
}

/// Connects a client whose request timeout is `limit`.
///
/// # Errors
/// Fails if no broker is reachable.
pub async fn connect_with(bootstrap: &str, limit: Duration) -> Result<Kafka> {
    let builder = Kafka::builder(bootstrap.to_owned())
        .client_id("tidelog-tests")
        .request_timeout(limit)
        .connect_timeout(Duration::from_secs(2));
    builder.connect().await.context("connect")
}

/// Creates an idempotent producer with `acks=all`.
///
/// # Errors
/// Fails if the client rejects the settings.
pub async fn producer(kafka: &Kafka) -> Result<Producer> {
    let builder = kafka
        .producer()
        .acks(Acks::All)
        .idempotent(true)
        .linger(Duration::from_millis(1))
        .batch_size(2 << 10)
        .retry_backoff(Duration::from_millis(20))
        .delivery_timeout(DELIVERY_TIMEOUT);
    builder.build().await.context("build a producer")
}

impl Load {
    /// Starts writing to partitions `[0, partitions)` of an existing topic.
    ///
    /// # Errors
    /// Fails if no broker is reachable.
    pub async fn start(bootstrap: &str, topic: &str, partitions: i32) -> Result<Self> {
        Self::start_at(bootstrap, topic, partitions, 0).await
    }

    /// Like [`Load::start`], with values starting at `first`, for a second load on the same topic.
    ///
    /// # Errors
    /// Fails if no broker is reachable.
    pub async fn start_at(
        bootstrap: &str,
        topic: &str,
        partitions: i32,
        first: u64,
    ) -> Result<Self> {
        let kafka = connect(bootstrap).await?;
        let producer = Arc::new(producer(&kafka).await?);
        let shared = Arc::new(Shared::default());
        let mut writers = JoinSet::new();
        for partition in 0..partitions {
            let (shared, producer) = (Arc::clone(&shared), Arc::clone(&producer));
            writers.spawn(write(shared, producer, topic.to_owned(), partition, first));
        }
        Ok(Self { shared, writers })
    }

    /// Acknowledged records so far.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits for `count` more acknowledgements.
    ///
    /// # Errors
    /// Fails if they do not arrive within `limit`.
    pub async fn wait_for_acks(&self, count: u64, limit: Duration) -> Result<()> {
        let target = self.acknowledged() + count;
        let what = format!("{count} more acknowledged records");
        wait::until(&what, limit, async || {
            Ok((self.acknowledged() >= target).then_some(()))
        })
        .await
    }

    /// The time of the partition's first acknowledgement after `after`, if there has been one.
    #[must_use]
    pub fn first_ack_after(&self, partition: i32, after: Instant) -> Option<Instant> {
        let results = self
            .shared
            .results
            .lock()
            .expect("no writer panics while holding the lock");
        results
            .acks
            .iter()
            .find(|ack| ack.partition == partition && ack.at > after)
            .map(|ack| ack.at)
    }

    /// Stops the load and waits for all records in flight.
    ///
    /// # Errors
    /// Fails if a record was not acknowledged: no fault may surface as an error to this producer.
    pub async fn finish(mut self) -> Result<LoadReport> {
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(joined) = self.writers.join_next().await {
            joined??;
        }
        let mut results = self
            .shared
            .results
            .lock()
            .expect("no writer panics while holding the lock");
        let results = std::mem::take(&mut *results);
        if !results.errors.is_empty() {
            bail!(
                "{} records failed, first: {}",
                results.errors.len(),
                results.errors[0]
            );
        }
        Ok(LoadReport {
            history: results.history,
            acks: results.acks,
        })
    }
}

async fn write(
    shared: Arc<Shared>,
    producer: Arc<Producer>,
    topic: String,
    partition: i32,
    first: u64,
) -> Result<()> {
    let key = key_of(&topic, partition);
    let mut in_flight: VecDeque<(u64, DeliveryHandle)> = VecDeque::new();
    let mut next = first;
    loop {
        let stop = shared.stop.load(Ordering::Relaxed);
        if !stop {
            let record = Record::new(topic.as_str(), next.to_string()).partition(partition);
            in_flight.push_back((next, producer.enqueue(record).await?));
            next += 1;
        }
        if !stop && in_flight.len() < IN_FLIGHT {
            continue;
        }
        let Some((value, handle)) = in_flight.pop_front() else {
            return Ok(());
        };
        let delivery = handle.await;
        let at = Instant::now();
        let mut results = shared
            .results
            .lock()
            .expect("no writer panics while holding the lock");
        match delivery {
            Ok(metadata) if metadata.is_persisted() => {
                let offset = metadata.is_success().then_some(metadata.offset);
                results
                    .history
                    .send_ok(partition.cast_unsigned(), &key, value, offset);
                results.acks.push(Ack { partition, at });
                shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            other => {
                results
                    .history
                    .send_ended(partition.cast_unsigned(), Kind::Info, &key, value);
                results
                    .errors
                    .push(format!("{key} value {value}: {other:?}"));
                if results.errors.len() > 100 {
                    bail!("{key}: too many errors, last {other:?}");
                }
            }
        }
    }
}

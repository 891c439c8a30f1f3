//! A producer and a worker that keep a queue busy while brokers restart.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use tidelog_client::{
    Admin, ClientConfig, Error, Producer, ProducerConfig, Record, ShareConfig, ShareConsumer,
};
use tidelog_tests::{Cluster, topics, wait};
use tokio::task::JoinHandle;

use crate::RECOVERY_TIMEOUT;

pub(super) const TOPIC: &str = "jobs";
pub(super) const GROUP: &str = "workers";
const PARTITIONS: i32 = 3;
const HANDLERS: usize = 16;
/// Bounds the rate of jobs, so that the worker keeps up.
const PRODUCE_INTERVAL: Duration = Duration::from_millis(20);

/// The partition and the offset of a job.
type Position = (i32, i64);

#[derive(Default)]
struct History {
    produced: BTreeSet<Position>,
    delivered: BTreeSet<Position>,
    /// The jobs whose acknowledgement the broker confirmed.
    acknowledged: BTreeSet<Position>,
    delivered_after_acknowledgement: Vec<Position>,
}

#[derive(Default)]
struct Shared {
    history: Mutex<History>,
    stop_producing: AtomicBool,
}

impl Shared {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct QueueLoad {
    shared: Arc<Shared>,
    consumer: Arc<ShareConsumer>,
    producer: JoinHandle<Result<()>>,
    worker: JoinHandle<Result<()>>,
}

/// Creates the topic, and configures the queue to start at the earliest offset.
pub(super) async fn create(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, TOPIC, PARTITIONS, 3).await?;
    let earliest = "share.auto.offset.reset=earliest";
    cluster.command(&["group", "alter", GROUP, "--config", earliest])?;
    Ok(())
}

impl QueueLoad {
    pub(super) async fn start(client: ClientConfig) -> Result<Self> {
        let shared = Arc::new(Shared::default());
        let producer = Producer::new(client.clone(), ProducerConfig::default()).await?;
        let consumer = ShareConsumer::new(client, ShareConfig::new(GROUP), [TOPIC]).await?;
        let consumer = Arc::new(consumer);
        Ok(Self {
            producer: tokio::spawn(produce(producer, shared.clone())),
            worker: tokio::spawn(work(consumer.clone(), shared.clone())),
            shared,
            consumer,
        })
    }

    /// Waits until a newly produced job has been acknowledged in every partition.
    pub(super) async fn progress(&self) -> Result<()> {
        let earlier = self.shared.history().produced.clone();
        wait::until(
            "new jobs to be acknowledged",
            RECOVERY_TIMEOUT,
            async || {
                let history = self.shared.history();
                let new = history.acknowledged.difference(&earlier);
                let partitions: BTreeSet<i32> = new.map(|(partition, _)| *partition).collect();
                Ok(partitions.into_iter().eq(0..PARTITIONS).then_some(()))
            },
        )
        .await
    }

    /// Drains the queue. Every job must have been delivered, and none after its acknowledgement.
    pub(super) async fn finish(self, cluster: &Cluster) -> Result<()> {
        self.shared.stop_producing.store(true, Ordering::Relaxed);
        self.producer.await?.context("the producer of jobs")?;
        let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
        wait::until("an empty queue", RECOVERY_TIMEOUT, async || {
            let partitions = admin.share_group_progress(GROUP).await?;
            let lags = partitions
                .values()
                .map(|progress| progress.as_ref().ok()?.lag);
            Ok(lags.eq([Some(0); PARTITIONS as usize]).then_some(()))
        })
        .await?;
        self.consumer.close().await;
        self.worker.await?.context("the worker")?;
        let history = self.shared.history();
        let differing = history.produced.symmetric_difference(&history.delivered);
        let differing: Vec<_> = differing.collect();
        ensure!(
            differing.is_empty(),
            "only produced or only delivered: {differing:?}"
        );
        let repeated = &history.delivered_after_acknowledgement;
        ensure!(
            repeated.is_empty(),
            "delivered after their acknowledgement: {repeated:?}"
        );
        Ok(())
    }
}

async fn produce(producer: Producer, shared: Arc<Shared>) -> Result<()> {
    for partition in (0..PARTITIONS).cycle() {
        if shared.stop_producing.load(Ordering::Relaxed) {
            break;
        }
        let record = Record::new(TOPIC, "job").with_partition(partition);
        let position = producer.send(record).await?.await?;
        let offset = position.offset.context("the job has no offset")?;
        shared.history().produced.insert((partition, offset));
        tokio::time::sleep(PRODUCE_INTERVAL).await;
    }
    Ok(producer.close().await?)
}

async fn work(consumer: Arc<ShareConsumer>, shared: Arc<Shared>) -> Result<()> {
    let handlers = (0..HANDLERS).map(|_| handle(&consumer, &shared));
    join_all(handlers).await.into_iter().collect()
}

/// Acknowledges jobs until the consumer is closed.
async fn handle(consumer: &ShareConsumer, shared: &Shared) -> Result<()> {
    loop {
        let job = match consumer.next().await {
            Err(Error::Closed) => return Ok(()),
            job => job?,
        };
        let position = (job.partition, job.offset);
        {
            let mut history = shared.history();
            history.delivered.insert(position);
            if history.acknowledged.contains(&position) {
                history.delivered_after_acknowledgement.push(position);
            }
        }
        match job.ack().await {
            Ok(()) => drop(shared.history().acknowledged.insert(position)),
            // The leader changed; the job may be delivered again.
            Err(Error::LockLost { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

//! Slow clients with default settings, which record each success.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use tidelog_client::{
    ClientConfig, Consumer, ConsumerConfig, GroupConfig, Isolation, Producer, ProducerConfig,
    Record, ShareConfig, ShareConsumer, StartPosition,
};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep, timeout_at};

use super::observer::Observer;
use crate::check::liveness::progress::{Activity, Age, Workload};
use crate::history::Value;
use crate::run::writers::next_value;
use crate::run::{APPENDED, TRANSACTED};

pub const TOPICS: [&str; 2] = [APPENDED, TRANSACTED];
/// The pause between two operations, and so the shortest stall of a running client.
const PAUSE: Duration = Duration::from_secs(1);
/// A record fills several packets, and outweighs a second of the brokers' other traffic.
const RECORD_BYTES: usize = 8_000;
/// Longer than an abandoned transaction can hold back a reader.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(90);

/// The clients have a runtime of their own, so that none of their tasks lives on into the next case.
pub struct Clients {
    runtime: Option<Runtime>,
    observer: Arc<Observer>,
}

impl Clients {
    pub fn new(observer: Arc<Observer>) -> Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        Ok(Self {
            runtime: Some(runtime),
            observer,
        })
    }

    /// Starts a client that bootstraps at broker `first`. The ids of one `wave` differ only in their
    /// last digit, so their hashes select every coordinator.
    pub fn start(&self, workload: Workload, age: Age, wave: &str, first: i32) {
        let client = Client {
            observer: Arc::clone(&self.observer),
            config: self.observer.client(first),
            id: format!("{wave}-{}-{first}", workload.name()),
            workload,
            age,
        };
        for step in client.steps() {
            let activity = Activity {
                workload,
                age,
                began_ms: self.observer.now_ms(),
                successes_ms: Vec::new(),
            };
            self.observer
                .seen()
                .activities
                .insert(client.activity(step), activity);
        }
        self.runtime
            .as_ref()
            .expect("only drop takes the runtime")
            .spawn(client.run());
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// An operation whose progress is measured separately.
#[derive(Clone, Copy)]
enum Step {
    Partition(i32),
    Commit,
}

struct Client {
    observer: Arc<Observer>,
    config: ClientConfig,
    id: String,
    workload: Workload,
    age: Age,
}

impl Client {
    fn steps(&self) -> Vec<Step> {
        let partitions = (0..self.observer.brokers()).map(Step::Partition);
        match self.workload {
            Workload::Producer | Workload::Queue => partitions.collect(),
            Workload::Group => partitions.chain([Step::Commit]).collect(),
            Workload::Transaction => vec![Step::Commit],
        }
    }

    fn activity(&self, step: Step) -> String {
        match step {
            Step::Partition(index) => format!("{}, partition {index}", self.id),
            Step::Commit => format!("{}, commit", self.id),
        }
    }

    fn record_success(&self, step: Step, written: &[Value]) {
        let mut seen = self.observer.seen();
        seen.acknowledged.extend(written);
        let activity = seen.activities.get_mut(&self.activity(step));
        activity
            .expect("every step is registered")
            .successes_ms
            .push(self.observer.now_ms());
    }

    fn record_error(&self, error: &anyhow::Error) {
        let entry = (self.observer.now_ms(), format!("{}: {error:#}", self.id));
        self.observer.seen().client_errors.push(entry);
    }

    fn is_done(&self, step: Step) -> bool {
        self.age == Age::New
            && !self.observer.seen().activities[&self.activity(step)]
                .successes_ms
                .is_empty()
    }

    fn has_work(&self) -> bool {
        self.steps().into_iter().any(|step| !self.is_done(step))
    }

    /// Starts again after an error, as a supervised application would.
    async fn run(self) {
        while self.has_work() {
            let ended = match self.workload {
                Workload::Producer => self.produce().await,
                Workload::Group => self.consume().await,
                Workload::Transaction => self.transact().await,
                Workload::Queue => self.acknowledge().await,
            };
            if let Err(error) = ended {
                self.record_error(&error);
                sleep(PAUSE).await;
            }
        }
    }

    async fn produce(&self) -> Result<()> {
        let producer = Producer::new(self.config.clone(), ProducerConfig::default()).await?;
        let partitions = 0..self.observer.brokers();
        try_join_all(partitions.map(|index| self.produce_to(&producer, index))).await?;
        Ok(())
    }

    async fn produce_to(&self, producer: &Producer, partition: i32) -> Result<()> {
        while !self.is_done(Step::Partition(partition)) {
            let value = next_value();
            let record = Record::new(APPENDED, format!("{value:<RECORD_BYTES$}"));
            producer
                .send(record.with_partition(partition))
                .await?
                .await?;
            self.record_success(Step::Partition(partition), &[value]);
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn consume(&self) -> Result<()> {
        let config = ConsumerConfig::group(GroupConfig::new(&self.id).with_auto_commit(None));
        let mut consumer = Consumer::new(self.config.clone(), config).await?;
        consumer.subscribe([APPENDED]).await?;
        let mut commit_at = Instant::now();
        while self.has_work() {
            let fetched = consumer.next().await?;
            if fetched.records.is_empty() {
                continue;
            }
            self.record_success(Step::Partition(fetched.partition), &[]);
            if Instant::now() >= commit_at {
                match consumer.commit().await {
                    Ok(()) => self.record_success(Step::Commit, &[]),
                    Err(error) => self.record_error(&error.into()),
                }
                commit_at = Instant::now() + PAUSE / 2;
            }
        }
        Ok(consumer.close().await?)
    }

    async fn transact(&self) -> Result<()> {
        let config = ProducerConfig::default().with_transactional_id(&self.id);
        let producer = Producer::new(self.config.clone(), config).await?;
        while self.has_work() {
            let transaction = producer.begin().await?;
            let values = Vec::from_iter((0..self.observer.brokers()).map(|_| next_value()));
            for (partition, value) in (0..).zip(&values) {
                let record = Record::new(TRANSACTED, value.to_string());
                transaction.send(record.with_partition(partition)).await?;
            }
            transaction.commit().await?;
            self.record_success(Step::Commit, &values);
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn acknowledge(&self) -> Result<()> {
        let config = ShareConfig::new(&self.id);
        let consumer = ShareConsumer::new(self.config.clone(), config, [APPENDED]).await?;
        let mut pending = FuturesUnordered::new();
        while self.has_work() {
            tokio::select! {
                job = consumer.next() => {
                    let job = job?;
                    let step = Step::Partition(job.partition);
                    pending.push(async move { job.ack().await.map(|()| step) });
                }
                Some(confirmed) = pending.next() => match confirmed {
                    Ok(step) => self.record_success(step, &[]),
                    Err(error) => self.record_error(&error.into()),
                },
            }
        }
        consumer.close().await;
        Ok(())
    }
}

/// Counts the committed values, until all of `expected` have been read or the time is up.
pub async fn read_back(observer: &Observer, expected: &[Value]) -> Result<BTreeMap<Value, usize>> {
    let config = ConsumerConfig::default().with_isolation(Isolation::ReadCommitted);
    let mut consumer = Consumer::new(observer.client(1), config).await?;
    let starts = |index| TOPICS.map(|topic| (topic, index, StartPosition::Earliest));
    consumer
        .assign((0..observer.brokers()).flat_map(starts))
        .await?;
    let (mut missing, mut stored) = (
        BTreeSet::from_iter(expected.iter().copied()),
        BTreeMap::new(),
    );
    let deadline = Instant::now() + FINAL_READ_TIMEOUT;
    while !missing.is_empty()
        && let Ok(record) = timeout_at(deadline, consumer.next_record()).await
    {
        let bytes = record?.value.context("a record has no value")?;
        let value: Value = str::from_utf8(bytes.trim_ascii_end())?.parse()?;
        missing.remove(&value);
        *stored.entry(value).or_default() += 1;
    }
    Ok(stored)
}

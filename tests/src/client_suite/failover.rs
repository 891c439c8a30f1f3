//! One application that uses properties, a pattern, a rack, streams, librdkafka's partitioner, a level of
//! compression and metrics, while a broker dies. It runs in both group protocols at once, the classic one
//! with a custom assignor.

use super::ground::{client, fresh, value};
use super::options::{Meter, Uneven};
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{
    Admin, Assignor, ClientConfig, Consumer, Dialect, GroupProtocol, NewTopic, PartitionStream,
    Producer, Properties, Record,
};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The broker that dies. It is alone in the consumers' rack, `rack-2`.
pub const NEAR_BROKER: i32 = 2;
const PARTITIONS: u32 = 4;
const PROTOCOLS: [&str; 2] = ["classic", "consumer"];

/// The numbers that each group has processed, and the streams that have had any.
#[derive(Default)]
struct Progress {
    numbers: BTreeMap<&'static str, BTreeSet<u32>>,
    members: BTreeSet<(&'static str, usize)>,
    failure: Option<String>,
}

struct Application {
    topic: String,
    producer: Producer,
    written: u32,
    progress: watch::Receiver<Progress>,
}

impl Application {
    /// Writes some records, and waits until both groups have processed all.
    async fn round(&mut self) -> Result<()> {
        let mut deliveries = Vec::new();
        for number in self.written..self.written + 50 {
            let key = format!("key-{}", number % 23);
            let expected = crc32fast::hash(key.as_bytes()) % PARTITIONS;
            let record = Record::new(self.topic.as_str(), number.to_string()).with_key(key);
            deliveries.push((self.producer.send(record).await?, expected));
        }
        for (delivery, expected) in deliveries {
            ensure!(
                delivery.await?.partition == expected as i32,
                "a key has moved"
            );
            self.written += 1;
        }
        let has_all = |numbers: &BTreeSet<u32>| numbers.len() == self.written as usize;
        let is_done = |it: &Progress| {
            it.failure.is_some()
                || PROTOCOLS
                    .iter()
                    .all(|name| it.numbers.get(name).is_some_and(has_all))
        };
        let progress = self.progress.wait_for(is_done).await?;
        progress
            .failure
            .clone()
            .map_or(Ok(()), |failure| Err(anyhow::anyhow!(failure)))
    }
}

async fn process(
    mut stream: PartitionStream,
    member: (&'static str, usize),
    progress: watch::Sender<Progress>,
) -> Result<()> {
    let mut previous = None;
    while let Some(record) = stream.next_record().await {
        let number: u32 = value(&record).parse()?;
        ensure!(
            previous < Some(number),
            "{}: {number} follows {previous:?}",
            stream.partition()
        );
        previous = Some(number);
        progress.send_modify(|progress| {
            progress.numbers.entry(member.0).or_default().insert(number);
            progress.members.insert(member);
        });
    }
    Ok(())
}

async fn consume(
    client: ClientConfig,
    stem: String,
    member: (&'static str, usize),
    progress: watch::Sender<Progress>,
) -> Result<()> {
    let properties = Properties::new(Dialect::Java)
        .with("group.id", format!("{stem}-{}", member.0))
        .with("group.protocol", member.0)
        .with("client.rack", format!("rack-{NEAR_BROKER}"))
        .with("auto.offset.reset", "earliest")
        .with("heartbeat.interval.ms", "200");
    let mut config = properties.consumer()?;
    if let Some(GroupProtocol::Classic { assignors }) =
        config.group.as_mut().map(|it| &mut it.protocol)
    {
        *assignors = vec![Assignor::Own(&Uneven)];
    }
    let mut consumer = Consumer::new(client, config).await?;
    consumer.subscribe_pattern(&format!(r"{stem}\..*")).await?;
    let mut streams = JoinSet::new();
    loop {
        tokio::select! {
            stream = consumer.next_stream() => drop(streams.spawn(process(stream?, member, progress.clone()))),
            Some(ended) = streams.join_next() => ended??,
        }
    }
}

/// Runs the application, and calls `kill` for [`NEAR_BROKER`]. With `has_racks`, the consumers must read
/// from that broker until then.
///
/// # Errors
/// Fails if a record is lost, misplaced or out of order, or the metrics miss what has happened.
pub async fn run(
    bootstrap: &str,
    has_racks: bool,
    kill: impl AsyncFnOnce() -> Result<()>,
) -> Result<()> {
    let run = tokio::time::timeout(
        Duration::from_secs(120),
        scenario(bootstrap, has_racks, kill),
    );
    run.await.context("timed out")?
}

async fn scenario(
    bootstrap: &str,
    has_racks: bool,
    kill: impl AsyncFnOnce() -> Result<()>,
) -> Result<()> {
    let stem = fresh("failover");
    let topic = format!("{stem}.orders");
    let new = NewTopic {
        name: topic.clone(),
        partitions: Some(PARTITIONS as i32),
        replication_factor: Some(3),
        ..NewTopic::default()
    };
    Admin::new(client(bootstrap))
        .await?
        .create_topic(&new, false)
        .await?;
    let properties = Properties::new(Dialect::Librdkafka)
        .with("bootstrap.servers", bootstrap)
        .with("topic.metadata.refresh.interval.ms", "2000")
        .with("compression.codec", "zstd")
        .with("compression.level", "9");
    let meter = Arc::new(Meter::default());
    let client = properties.client()?.with_metrics_hook(meter.clone());
    let (report, progress) = watch::channel(Progress::default());
    let mut members = JoinSet::new();
    for member in PROTOCOLS
        .into_iter()
        .flat_map(|protocol| [(protocol, 0), (protocol, 1)])
    {
        let (run, report) = (
            consume(client.clone(), stem.clone(), member, report.clone()),
            report.clone(),
        );
        members.spawn(async move {
            let failure = run
                .await
                .err()
                .map(|error| format!("{member:?}: {error:#}"));
            report.send_modify(|progress| progress.failure = failure);
        });
    }
    let producer = Producer::new(client, properties.producer()?).await?;
    let mut application = Application {
        topic,
        producer,
        written: 0,
        progress,
    };
    loop {
        application.round().await?;
        let sources = Vec::from_iter(meter.take().fetched_bytes.into_keys());
        if application.progress.borrow().members.len() == 4
            && (!has_racks || sources == [NEAR_BROKER])
        {
            break;
        }
    }
    let before = application.written;
    let (killed, round) = tokio::join!(kill(), application.round());
    killed.and(round)?;
    application.round().await?;
    application.producer.close().await?;
    let sums = meter.take();
    ensure!(
        sums.delivered_records == (application.written - before) as usize,
        "{sums:?}"
    );
    ensure!(
        sums.failed_requests > 0,
        "the metrics show no lost connection: {sums:?}"
    );
    Ok(())
}

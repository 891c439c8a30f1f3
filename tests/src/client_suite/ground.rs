//! Fixtures for topics and records.

use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tidelog_client::{
    Admin, ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, GroupConfig, Isolation,
    NewTopic, Producer, ProducerConfig, Record, StartPosition,
};

/// Returns a unique name.
#[must_use]
pub fn fresh(prefix: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let nanos = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let nanos = nanos.map_or(0, |t| t.as_nanos() as u64);
    format!(
        "{prefix}-{nanos:x}-{}",
        NEXT.fetch_add(1, Ordering::Relaxed)
    )
}

/// The client configuration. Its call timeout is short, so that a defect surfaces before the check
/// times out.
#[must_use]
pub fn client(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new(bootstrap);
    config.call_timeout = Duration::from_secs(20);
    config
}

/// Creates a topic with a unique name.
///
/// # Errors
/// Fails if the topic cannot be created.
pub async fn topic(bootstrap: &str, prefix: &str, partitions: i32) -> Result<String> {
    let name = fresh(prefix);
    create(bootstrap, &name, partitions).await?;
    Ok(name)
}

/// Creates a topic with the given name.
///
/// # Errors
/// Fails if the topic cannot be created.
pub async fn create(bootstrap: &str, name: &str, partitions: i32) -> Result<()> {
    let admin = Admin::new(client(bootstrap)).await?;
    let new = NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        ..NewTopic::default()
    };
    admin
        .create_topic(&new, false)
        .await
        .context("create the topic")
}

/// Writes the numbers as text, round robin over the partitions.
///
/// # Errors
/// Fails if a record cannot be written.
pub async fn write(
    bootstrap: &str,
    topic: &str,
    partitions: i32,
    numbers: std::ops::Range<u32>,
) -> Result<()> {
    let producer = Producer::new(client(bootstrap), ProducerConfig::default()).await?;
    for number in numbers {
        let record = Record::new(topic, number.to_string());
        let record = record.with_partition(number as i32 % partitions);
        // `close()` reports delivery errors.
        producer.send(record).await?;
    }
    producer.close().await.context("write the numbers")
}

/// Writes records, and waits until they are acknowledged.
///
/// # Errors
/// Fails if a record cannot be written.
pub async fn write_records(
    bootstrap: &str,
    records: impl IntoIterator<Item = Record>,
) -> Result<()> {
    let producer = Producer::new(client(bootstrap), ProducerConfig::default()).await?;
    for record in records {
        producer.send(record).await?;
    }
    producer.close().await.context("write the records")
}

/// Reads the committed records of a topic until it has at least `count` and is at the end of every
/// partition.
///
/// # Errors
/// Fails if the topic cannot be read.
pub async fn read_committed(
    bootstrap: &str,
    topic: &str,
    count: usize,
) -> Result<Vec<ConsumerRecord>> {
    let config = ConsumerConfig::default()
        .with_isolation(Isolation::ReadCommitted)
        .with_wait_max(Duration::from_millis(50));
    let mut consumer = Consumer::new(client(bootstrap), config).await?;
    let admin = Admin::new(client(bootstrap)).await?;
    let partitions = admin.describe_topic(topic).await?.partitions.clone();
    let mut at_end = vec![false; partitions.len()];
    let starts = partitions
        .into_iter()
        .map(|p| (topic, p.index, StartPosition::Earliest));
    consumer.assign(starts).await?;
    let mut records = Vec::new();
    while records.len() < count || at_end.contains(&false) {
        let fetched = consumer.next().await?;
        at_end[usize::try_from(fetched.partition)?] = fetched.at_end();
        records.extend(fetched.records);
    }
    Ok(records)
}

/// Returns a record's value as text.
#[must_use]
pub fn value(record: &ConsumerRecord) -> String {
    String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned()
}

/// Creates a member of `group` with a short session timeout.
///
/// # Errors
/// Fails if the cluster is unreachable.
pub async fn member(bootstrap: &str, group: GroupConfig) -> Result<Consumer> {
    consumer_in(
        bootstrap,
        group.with_session_timeout(Duration::from_secs(6)),
    )
    .await
}

/// Creates a static member of `group`, whose session outlasts a restart on a busy machine.
///
/// # Errors
/// Fails if the cluster is unreachable.
pub async fn static_member(bootstrap: &str, group: &str, instance: &str) -> Result<Consumer> {
    let mut group = GroupConfig::new(group).with_session_timeout(Duration::from_secs(20));
    group.heartbeat_interval = Duration::from_secs(2);
    consumer_in(bootstrap, group.with_instance_id(instance)).await
}

async fn consumer_in(bootstrap: &str, group: GroupConfig) -> Result<Consumer> {
    let config = ConsumerConfig::group(group).with_wait_max(Duration::from_millis(100));
    Ok(Consumer::new(client(bootstrap), config).await?)
}

/// How often each number was read.
pub type Seen = BTreeMap<u32, u32>;

/// Polls the members in turn until `done` returns true.
///
/// # Errors
/// Fails if a member fails or `done` is not satisfied within 30 seconds.
pub async fn read_until(
    members: &mut [&mut Consumer],
    seen: &mut Seen,
    mut done: impl FnMut(&Seen, &[&mut Consumer]) -> bool,
) -> Result<()> {
    let started = Instant::now();
    while !done(seen, members) {
        if started.elapsed() > Duration::from_secs(30) {
            let assigned: Vec<_> = members.iter().map(|m| m.assignment()).collect();
            anyhow::bail!("read {} numbers; assigned: {assigned:?}", seen.len());
        }
        for member in members.iter_mut() {
            let next = tokio::time::timeout(Duration::from_millis(50), member.next()).await;
            let Ok(fetched) = next else { continue };
            for record in fetched?.records {
                let text = record.value.context("a record without a value")?;
                let number = std::str::from_utf8(&text)?.parse()?;
                *seen.entry(number).or_default() += 1;
            }
        }
    }
    Ok(())
}

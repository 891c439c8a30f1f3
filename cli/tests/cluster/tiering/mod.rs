//! Tiered storage, with a directory as the store. `.ci/full s3 azure gcs` runs these tests with servers.

mod commands;
mod cut_transactions;
mod faults;
#[cfg(feature = "rest")]
mod hold;
mod lifecycle;
mod lost_majority;
mod queues;
mod reads;
mod rehearsal;
mod relay;
pub mod store;

use std::fs;
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};
use kafka_protocol::records::RecordBatchDecoder;
use serde_json::Value;
use tidelog_tests::batch::Batch;
use tidelog_tests::broker::http_get;
use tidelog_tests::produce::produce;
use tidelog_tests::read::{fetch, topic_name};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Broker, Cluster, ClusterOptions, segments, topics, wait};

use self::store::Store;
use super::RECOVERY_TIMEOUT;
use super::tool_requests::{SET, TOPIC_RESOURCE, alter};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const KAFKA_STORAGE_ERROR: i16 = 56;

/// The special timestamps of ListOffsets.
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
pub const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// For a cluster that takes a store over from one that was killed.
pub const SHORT_TAKEOVER_WAIT: (&str, &str) = ("remote.storage.takeover.wait.ms", "100");

/// A segment holds ten records of [`Tiered::write`].
const RECORD_BYTES: usize = 100_000;

/// The value that [`Tiered::write`] gives the record at `offset`.
fn value_of(offset: i64) -> String {
    let mut value = format!("record-{offset} ");
    value.push_str(&" ".repeat(RECORD_BYTES - value.len()));
    value
}

fn timestamp_of(offset: i64) -> i64 {
    1_700_000_000_000 + offset * 10
}

/// A cluster and its store. The helpers use partition 0. Fields drop in order: the brokers first.
pub struct Tiered {
    pub cluster: Cluster,
    pub store: Store,
}

impl Tiered {
    async fn start(brokers: i32) -> Result<Tiered> {
        Tiered::start_with(brokers, &[]).await
    }

    /// `settings` have values in TOML.
    async fn start_with(brokers: i32, settings: &[(&str, &str)]) -> Result<Tiered> {
        Tiered::start_on(Store::new().await?, brokers, settings).await
    }

    pub async fn start_on(store: Store, brokers: i32, settings: &[(&str, &str)]) -> Result<Tiered> {
        let cluster = Cluster::start_with(Tiered::options(&store, brokers, settings)).await?;
        Ok(Tiered { cluster, store })
    }

    fn options(store: &Store, brokers: i32, settings: &[(&str, &str)]) -> ClusterOptions {
        let own = [
            ("remote.log.storage.system.enable", "true"),
            ("remote.log.manager.task.interval.ms", "50"),
            ("log.retention.check.interval.ms", "100"),
            ("log.segment.delete.delay.ms", "0"),
            ("log.segment.bytes", "1048576"),
        ];
        let all = own.iter().chain(settings);
        let all = all.map(|(n, v)| ((*n).into(), (*v).into()));
        ClusterOptions {
            brokers,
            settings: all.chain(store.settings.clone()).collect(),
            ..ClusterOptions::default()
        }
    }

    /// Kills the cluster.
    pub fn into_store(self) -> Store {
        self.store
    }

    /// Kills the cluster, and starts a new one with the same store.
    async fn replace_cluster(self, brokers: i32) -> Result<Tiered> {
        Tiered::start_on(self.into_store(), brokers, &[SHORT_TAKEOVER_WAIT]).await
    }

    /// The keys of the complete objects with records, by topic, partition and offset.
    pub async fn objects(&self) -> Result<Vec<String>> {
        let mut keys = self.store.keys().await?;
        keys.retain(|key| key.ends_with(".seg"));
        Ok(keys)
    }

    /// Creates a topic of one partition that keeps its records forever, and no uploaded segment.
    pub async fn create(&self, topic: &str, replicas: i16) -> Result<()> {
        topics::create(&self.cluster, topic, 1, replicas).await?;
        let settings = [
            ("remote.storage.enable", "true"),
            ("retention.ms", "-1"),
            ("local.retention.bytes", "0"),
            // The timestamps are old, and segments must roll only by their size.
            ("segment.ms", "9000000000000"),
        ];
        self.set(topic, &settings).await
    }

    async fn set(&self, topic: &str, settings: &[(&str, &str)]) -> Result<()> {
        let result = self.try_set(topic, settings).await?;
        ensure!(result.0 == 0, "{settings:?}: {result:?}");
        Ok(())
    }

    /// Returns the error code and message.
    async fn try_set(&self, topic: &str, settings: &[(&str, &str)]) -> Result<(i16, String)> {
        let changes: Vec<_> = settings.iter().map(|(n, v)| (*n, SET, Some(*v))).collect();
        alter(
            &mut self.leader_wire(topic).await?,
            TOPIC_RESOURCE,
            topic,
            &changes,
        )
        .await
    }

    async fn leader(&self, topic: &str) -> Result<&Broker> {
        let leader = topics::leader_of(&self.cluster, topic, 0).await?;
        Ok(self.cluster.broker(leader))
    }

    async fn leader_wire(&self, topic: &str) -> Result<Wire> {
        Wire::connect(self.leader(topic).await?.kafka).await
    }

    /// Appends one batch for each of `offsets`, which must continue the log.
    pub async fn write(&self, topic: &str, offsets: Range<i64>) -> Result<()> {
        for offset in offsets {
            let batch = Batch {
                base_timestamp: timestamp_of(offset),
                max_timestamp: timestamp_of(offset),
                ..Batch::of(&[value_of(offset).as_bytes()]).with_producer(7, 0, offset as i32)
            };
            let batch = batch.encode();
            let written = wait::until("the record is written", RECOVERY_TIMEOUT, async || {
                let mut wire = self.leader_wire(topic).await?;
                let result = produce(&mut wire, topic, 0, batch.clone()).await?;
                ensure!(result.error_code == 0, "{result:?}");
                Ok(Some(result.base_offset))
            });
            ensure!(written.await? == offset);
        }
        Ok(())
    }

    /// The error code and offset of a ListOffsets request to the leader.
    async fn try_list_offset(&self, topic: &str, timestamp: i64) -> Result<(i16, i64)> {
        let partition = ListOffsetsPartition::default()
            .with_current_leader_epoch(-1)
            .with_timestamp(timestamp);
        let requested = ListOffsetsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![requested]);
        let response = self.leader_wire(topic).await?.call(&request, 11).await?;
        let found = &response.topics[0].partitions[0];
        Ok((found.error_code, found.offset))
    }

    async fn list_offset(&self, topic: &str, timestamp: i64) -> Result<i64> {
        wait::until("an offset", RECOVERY_TIMEOUT, async || {
            let (error, offset) = self.try_list_offset(topic, timestamp).await?;
            ensure!(error == 0, "error {error}");
            Ok(Some(offset))
        })
        .await
    }

    /// Waits until ListOffsets returns at least `offset` for `timestamp`.
    pub async fn wait_for_offset(&self, topic: &str, timestamp: i64, offset: i64) -> Result<()> {
        let what = format!("offset {offset} for timestamp {timestamp}");
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            let found = self.list_offset(topic, timestamp).await?;
            ensure!(found >= offset, "it is {found}");
            Ok(Some(()))
        })
        .await
    }

    /// Waits until no running broker has a segment with records below `offset`.
    pub async fn wait_until_dropped(&self, topic: &str, offset: i64) -> Result<()> {
        self.wait_for_offset(topic, EARLIEST_LOCAL, offset).await?;
        for broker in self.cluster.brokers.iter().filter(|b| b.is_started()) {
            wait::until("the segments are dropped", RECOVERY_TIMEOUT, async || {
                let first = first_segment(broker, topic)?;
                ensure!(first.is_none_or(|base| base >= offset), "{first:?}");
                Ok(Some(()))
            })
            .await?;
        }
        Ok(())
    }
}

/// The base offset of a replica's first segment file.
fn first_segment(broker: &Broker, topic: &str) -> Result<Option<i64>> {
    let dir = segments::partition_dir(broker, topic, 0);
    let files = if dir.exists() {
        segments::files(&dir)?
    } else {
        Vec::new()
    };
    let name = files.first().and_then(|file| file.file_stem()?.to_str());
    Ok(name.map(str::parse).transpose()?)
}

/// The offsets in an object's name.
fn offsets_of(key: &str) -> Result<Range<i64>> {
    let name = key.rsplit('/').next();
    let mut fields = name.context("a name")?.split('-');
    let mut next = || Ok::<i64, anyhow::Error>(fields.next().context("a field")?.parse()?);
    Ok(next()?..next()?)
}

/// Reads `offsets` from one replica, and compares them with what [`Tiered::write`] wrote. It
/// retries errors, except the one on which a consumer would skip records.
async fn verify(broker: &Broker, topic: &str, offsets: Range<i64>) -> Result<()> {
    let mut next = offsets.start;
    while next < offsets.end {
        let what = format!("offset {next} on broker {}", broker.id);
        let data = wait::until(&what, RECOVERY_TIMEOUT, async || {
            let data = fetch(&mut Wire::connect(broker.kafka).await?, topic, 0, next).await?;
            ensure!(
                matches!(data.error_code, 0 | OFFSET_OUT_OF_RANGE),
                "{data:?}"
            );
            let is_empty = data.records.as_ref().is_none_or(|bytes| bytes.is_empty());
            Ok((data.error_code != 0 || !is_empty).then_some(data))
        });
        let data = data.await?;
        ensure!(data.error_code == 0, "{what}: {data:?}");
        let batches = RecordBatchDecoder::decode_all(&mut data.records.unwrap_or_default())?;
        for record in batches.into_iter().flat_map(|batch| batch.records) {
            ensure!(record.offset == next, "{} instead of {next}", record.offset);
            ensure!(record.value.is_some_and(|value| value == value_of(next)));
            next += 1;
        }
    }
    Ok(())
}

/// The value of the series `tidelog_NAME`.
async fn metric(broker: &Broker, name: &str) -> Result<u64> {
    let (_, page) = http_get(broker.http, "/metrics").await?;
    let prefix = format!("tidelog_{name} ");
    let value = page.lines().find_map(|line| line.strip_prefix(&prefix));
    Ok(value
        .with_context(|| format!("no metric {name}"))?
        .parse()?)
}

async fn wait_for_metric(
    broker: &Broker,
    name: &str,
    expected: impl Fn(u64) -> bool,
) -> Result<()> {
    wait::until(name, RECOVERY_TIMEOUT, async || {
        let value = metric(broker, name).await?;
        ensure!(expected(value), "it is {value}");
        Ok(Some(()))
    })
    .await
}

/// Runs a command whose arguments have no spaces.
fn command(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.command(&line.split(' ').collect::<Vec<_>>())
}

fn json_of(cluster: &Cluster, line: &str) -> Result<Value> {
    let printed = command(cluster, &format!("{line} --json"))?;
    Ok(serde_json::from_str(&printed)?)
}

fn has(text: &str, parts: &[&str]) -> Result<()> {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in parts {
        ensure!(words.contains(part), "{part:?} is not in:\n{text}");
    }
    Ok(())
}

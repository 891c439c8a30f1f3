//! Backward compatibility: data directories of older releases open without loss, and the commands
//! in older manuals still work as documented. Both fixtures are in `tests/released`. The client
//! programs there run in the client's test suite.

mod access;
mod commands;
mod queues;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use kafka_protocol::error::ResponseError;
use serde_json::{Value, json};
use tempfile::TempDir;
use tidelog_client::{
    Admin, ConfigResource, Consumer, ConsumerConfig, ConsumerRecord, ErrorCode, GroupConfig,
    Isolation, StartPosition,
};
use tidelog_tests::batch::Batch;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::produce::{Produced, produce};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, read, wait};
use tokio::time::timeout;

use super::RECOVERY_LIMIT;
use super::features::{METADATA, NEWEST, level};

/// A topic with one partition per codec, written by idempotent producers.
const EVENTS: &str = "events";
const COMPACTED: &str = "accounts";
/// The value of the records that the current build writes into old data directories.
const TODAY: &[u8] = b"today";

/// The error for a feature upgrade that is not possible yet: Kafka's INVALID_UPDATE_VERSION.
const NOT_YET: ErrorCode = ErrorCode(95);

/// Topic, partition and offset.
type Place = (String, i32, i64);

fn released() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released")
}

/// The data directory of an older release, and the manifest of its contents (see
/// `tests/released/make`).
struct Released {
    written: Value,
    folder: TempDir,
}

impl Released {
    fn unpack(version: u32) -> Result<Self> {
        let data = released().join("data");
        let folder = TempDir::with_prefix("tidelog-released-")?;
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(data.join(format!("{version}.tar.gz")));
        let unpacked = tar.arg("-C").arg(folder.path()).status()?;
        ensure!(unpacked.success(), "tar exited with {unpacked}");
        let written = fs::read_to_string(data.join(format!("{version}.json")))?;
        Ok(Self {
            written: serde_json::from_str(&written)?,
            folder,
        })
    }

    /// Starts the current build on the data directory, with the settings of the older release.
    async fn open(&self) -> Result<Cluster> {
        let settings = self.written["settings"].as_object().context("settings")?;
        // JSON numbers and plain strings are also valid TOML.
        let settings = settings
            .iter()
            .map(|(name, value)| (name.clone(), value.to_string()));
        Cluster::start_with(ClusterOptions {
            brokers: 1,
            settings: settings.collect(),
            data_dirs: vec![(1, self.folder.path().to_owned())],
            ..ClusterOptions::default()
        })
        .await
    }

    fn list(&self, name: &str) -> Result<&Vec<Value>> {
        self.written[name].as_array().context(name.to_owned())
    }

    /// Returns the records in the named lists of the manifest.
    fn records(&self, lists: &[&str]) -> Result<BTreeMap<Place, Value>> {
        let mut records = BTreeMap::new();
        for name in lists {
            for record in self.list(name)? {
                let number = |field: &str| record[field].as_i64().context(field.to_owned());
                let partition = i32::try_from(number("partition")?)?;
                let place = (text(&record["topic"])?, partition, number("offset")?);
                records.insert(place, record.clone());
            }
        }
        Ok(records)
    }

    fn partitions(&self) -> Result<Vec<(String, i32)>> {
        let topics = self.written["topics"].as_object().context("topics")?;
        let partitions = topics.iter().flat_map(|(name, options)| {
            let count = options["num_partitions"].as_i64().unwrap_or_default();
            (0..count as i32).map(|partition| (name.clone(), partition))
        });
        Ok(partitions.collect())
    }
}

fn text(value: &Value) -> Result<String> {
    Ok(value.as_str().context("expected a string")?.to_owned())
}

/// Converts a record to its representation in the manifest.
fn noted(record: ConsumerRecord) -> Result<(Place, Value)> {
    let text = |bytes: Option<bytes::Bytes>| -> Result<Option<String>> {
        let text = bytes.map(|bytes| String::from_utf8(bytes.to_vec()));
        Ok(text.transpose()?)
    };
    let mut headers = Vec::new();
    for header in record.headers {
        headers.push(json!([header.key, text(header.value)?]));
    }
    let place = (record.topic.to_string(), record.partition, record.offset);
    let noted = json!({
        "topic": place.0,
        "partition": place.1,
        "offset": place.2,
        "timestamp_ms": record.timestamp_ms,
        "key": text(record.key)?,
        "value": text(record.value)?,
        "headers": headers,
    });
    Ok((place, noted))
}

/// Reads all partitions to their end, waiting for open transactions. Returns the old records, and
/// the number of records that the current build wrote.
async fn read_all(
    cluster: &Cluster,
    partitions: &[(String, i32)],
    isolation: Isolation,
) -> Result<(BTreeMap<Place, Value>, usize)> {
    let config = ConsumerConfig::default()
        .with_isolation(isolation)
        .with_wait_max(Duration::from_millis(100));
    let mut consumer = Consumer::new(client(&cluster.bootstrap()), config).await?;
    let places = partitions.iter().cloned();
    let places = places.map(|(topic, partition)| (topic, partition, StartPosition::Earliest));
    consumer.assign(places).await?;
    let mut left: BTreeSet<_> = partitions.iter().cloned().collect();
    let (mut records, mut todays) = (BTreeMap::new(), 0);
    while !left.is_empty() {
        let next = timeout(RECOVERY_LIMIT, consumer.next()).await;
        let fetched = next.with_context(|| format!("did not reach the end of {left:?}"))??;
        if fetched.next_offset >= fetched.high_watermark {
            left.remove(&(fetched.topic.to_string(), fetched.partition));
        }
        for record in fetched.records {
            if record.value.as_deref() == Some(TODAY) {
                todays += 1;
                continue;
            }
            let (place, record) = noted(record)?;
            records.insert(place, record);
        }
    }
    Ok((records, todays))
}

/// Fails at the first difference. In a compacted topic, superseded records and tombstones may be
/// missing.
fn compare(found: &BTreeMap<Place, Value>, written: &BTreeMap<Place, Value>) -> Result<()> {
    for (place, record) in found {
        let expected = written.get(place).unwrap_or(&Value::Null);
        ensure!(
            record == expected,
            "{place:?}: found {record}, expected {expected}"
        );
    }
    for (place, record) in written {
        let mut later = written.range(place..).skip(1);
        let is_replaced = later
            .any(|(_, other)| other["topic"] == record["topic"] && other["key"] == record["key"]);
        let may_be_gone = place.0 == COMPACTED && (is_replaced || record["value"].is_null());
        ensure!(
            may_be_gone || found.contains_key(place),
            "{place:?} is lost: {record}"
        );
    }
    Ok(())
}

/// Checks the records at both isolation levels, the configs and the committed offsets.
async fn all_is_there(cluster: &Cluster, released: &Released, todays: usize) -> Result<()> {
    let partitions = released.partitions()?;
    for (isolation, lists) in [
        (Isolation::ReadCommitted, &["records"][..]),
        (
            Isolation::ReadUncommitted,
            &["records", "aborted", "open"][..],
        ),
    ] {
        let (found, counted) = read_all(cluster, &partitions, isolation).await?;
        let same = compare(&found, &released.records(lists)?);
        same.with_context(|| format!("{isolation:?}"))?;
        ensure!(counted == todays, "found {counted} of {todays} new records");
    }

    if let Some(access) = released.written.get("access") {
        access::is_listed(cluster, access)?;
    }
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    let topics = admin.list_topics().await?;
    let topics = topics.iter().filter(|topic| !topic.internal);
    let found = topics.flat_map(|t| t.partitions.iter().map(|p| (t.name.clone(), p.index)));
    let found: BTreeSet<_> = found.collect();
    ensure!(found == partitions.into_iter().collect(), "{found:?}");
    settings_hold(&admin, released).await?;
    for group in released.list("groups")? {
        let id = text(&group["group"])?;
        let offsets = admin.group_offsets(&id).await?;
        let offsets = offsets.into_iter().map(|(place, at)| {
            let metadata = at.metadata.unwrap_or_default();
            json!({"partition": place.partition, "offset": at.offset, "metadata": metadata})
        });
        let offsets: Value = offsets.collect();
        ensure!(offsets == group["offsets"], "{id}: {offsets}");
        let kind = admin.describe_group(&id).await?.kind;
        ensure!(json!(kind) == group["kind"], "{id} is {kind}");
    }
    Ok(())
}

async fn settings_hold(admin: &Admin, released: &Released) -> Result<()> {
    let topics = released.written["topics"].as_object().context("topics")?;
    let mut all: Vec<_> = topics
        .iter()
        .map(|(name, options)| (ConfigResource::Topic(name.clone()), &options["configs"]))
        .collect();
    for altered in released.list("altered")? {
        let name = text(&altered["name"])?;
        let resource = match altered["kind"].as_str() {
            Some("TOPIC") => ConfigResource::Topic(name),
            Some("BROKER") => ConfigResource::Broker(name.parse()?),
            Some("GROUP") => ConfigResource::Group(name),
            other => bail!("settings of {other:?}"),
        };
        all.push((resource, &altered["settings"]));
    }
    for (resource, settings) in all {
        let found = admin.describe_configs(&resource).await?;
        for (name, value) in settings.as_object().context("settings")? {
            let entry = found.iter().find(|entry| entry.name == *name);
            let entry = entry.and_then(|entry| entry.value.as_deref());
            ensure!(entry == value.as_str(), "{resource}: {name} is {entry:?}");
        }
    }
    Ok(())
}

/// Header fields of a stored batch.
struct Head {
    base_offset: i64,
    codec: i16,
    producer_id: i64,
    epoch: i16,
    sequence: i32,
    count: i32,
}

/// Returns the last batch of each producer of a partition.
async fn last_batches(wire: &mut Wire, partition: i32) -> Result<BTreeMap<i64, Head>> {
    let data = read::fetch(wire, EVENTS, partition, 0).await?;
    let mut bytes = data.records.context("records")?;
    let mut last = BTreeMap::new();
    while !bytes.is_empty() {
        let length = i32::from_be_bytes(bytes[8..12].try_into()?);
        let batch = bytes.split_to(12 + usize::try_from(length)?);
        let head = Head {
            base_offset: i64::from_be_bytes(batch[..8].try_into()?),
            codec: i16::from_be_bytes(batch[21..23].try_into()?) & 7,
            producer_id: i64::from_be_bytes(batch[43..51].try_into()?),
            epoch: i16::from_be_bytes(batch[51..53].try_into()?),
            sequence: i32::from_be_bytes(batch[53..57].try_into()?),
            count: i32::from_be_bytes(batch[57..61].try_into()?),
        };
        last.insert(head.producer_id, head);
    }
    Ok(last)
}

/// Each idempotent producer resends its last batch, sends the next one twice, and then sends one
/// with a sequence gap. Returns the number of records written.
async fn producers_go_on(cluster: &Cluster) -> Result<usize> {
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let mut written = 0;
    for partition in 0..5 {
        let producers = last_batches(&mut wire, partition).await?;
        ensure!(producers.len() == 2, "{} producers", producers.len());
        for last in producers.values() {
            let batch = |count: i32, sequence: i32| {
                let values = vec![TODAY; count as usize];
                let batch = Batch::of(&values).by(last.producer_id, last.epoch, sequence);
                batch.encode()
            };
            let at = |base_offset: i64| Produced {
                error_code: 0,
                base_offset,
            };
            let again = batch(last.count, last.sequence);
            let told = produce(&mut wire, EVENTS, partition, again).await?;
            ensure!(told == at(last.base_offset), "the last batch: {told:?}");

            let end = read::end_offset(cluster.broker(1).kafka, EVENTS, partition).await?;
            let next = last.sequence + last.count;
            for sent in ["the next batch", "the next batch again"] {
                let told = produce(&mut wire, EVENTS, partition, batch(1, next)).await?;
                ensure!(told == at(end), "{sent}: {told:?}, expected offset {end}");
            }
            written += 1;
            let told = produce(&mut wire, EVENTS, partition, batch(1, next + 9)).await?;
            let gap = ResponseError::OutOfOrderSequenceNumber.code();
            ensure!(
                told.error_code == gap,
                "batch with a sequence gap: {told:?}"
            );
        }
    }
    Ok(written)
}

/// New members resume from the offsets that were committed on the older release.
async fn groups_go_on(cluster: &Cluster, released: &Released) -> Result<()> {
    for (id, group) in [
        ("classic", GroupConfig::new("classic")),
        ("next", GroupConfig::new("next").assigned_by_broker()),
    ] {
        let groups = released.list("groups")?;
        let known = groups.iter().find(|group| group["group"] == id);
        let mut expected = BTreeMap::new();
        for place in known.context(id)?["offsets"].as_array().context(id)? {
            let partition = i32::try_from(place["partition"].as_i64().context(id)?)?;
            expected.insert(partition, place["offset"].as_i64().context(id)?);
        }
        let config = ConsumerConfig::group(group.with_auto_commit(None));
        let mut member = Consumer::new(client(&cluster.bootstrap()), config).await?;
        member.subscribe([EVENTS]).await?;
        let mut first = BTreeMap::new();
        while first.len() < expected.len() {
            let fetched = timeout(RECOVERY_LIMIT, member.next()).await??;
            if let Some(record) = fetched.records.first() {
                first.entry(fetched.partition).or_insert(record.offset);
            }
        }
        ensure!(first == expected, "{id} resumed at {first:?}");
        member.close().await?;
    }
    Ok(())
}

async fn opens_whole(version: u32) -> Result<()> {
    let released = Released::unpack(version)?;
    let mut cluster = released.open().await?;
    let found = level(&cluster, 1, METADATA).await?.0;
    ensure!(
        u32::try_from(found)? == version,
        "metadata.version is {found}"
    );
    let admin = Admin::new(client(&cluster.bootstrap())).await?;

    // One open transaction is aborted by fencing its transactional ID. The other times out.
    admin.fence_producer("open").await?;
    all_is_there(&cluster, &released, 0).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    for partition in 0..5 {
        let batches = last_batches(&mut wire, partition).await?;
        let codecs: Vec<_> = batches.values().map(|batch| batch.codec).collect();
        ensure!(
            codecs == [partition as i16; 2],
            "partition {partition} has codecs {codecs:?}"
        );
    }
    let mut todays = producers_go_on(&cluster).await?;
    groups_go_on(&cluster, &released).await?;

    let newest = i16::try_from(NEWEST)?;
    for to in found + 1..=newest {
        // The broker reports its supported versions shortly after the first upgrade.
        wait::until("the next level", RECOVERY_LIMIT, async || {
            match admin.update_feature(METADATA, to, false, false).await {
                Err(error) if error.code() == Some(NOT_YET) => Ok(None),
                raised => Ok(Some(raised?)),
            }
        })
        .await?;
    }
    todays += producers_go_on(&cluster).await?;
    all_is_there(&cluster, &released, todays).await?;
    cluster.broker_mut(1).kill()?;
    let access = released.written.get("access");
    if access.is_some() {
        access::open_login(cluster.broker(1))?;
    }
    cluster.restart(1).await?;
    let found = level(&cluster, 1, METADATA).await?.0;
    ensure!(
        found == newest,
        "metadata.version is {found} after the restart"
    );
    if let Some(access) = access {
        access::lets_in(&cluster, access).await?;
    }
    all_is_there(&cluster, &released, todays).await?;
    if let Some(queues) = released.written.get("queues") {
        queues::resume(&cluster, queues).await?;
    }
    Ok(())
}

/// Every metadata version but the newest has a final release, and therefore a fixture.
#[tokio::test(flavor = "multi_thread")]
async fn folders_of_older_builds_open_whole() -> Result<()> {
    let packed = |version: &u32| released().join(format!("data/{version}.json")).exists();
    let versions: Vec<u32> = (1..=NEWEST).filter(packed).collect();
    ensure!(
        (1..NEWEST).all(|version| versions.contains(&version)),
        "fixtures exist only for {versions:?}: run tests/released/make to create the others"
    );
    let all = versions.into_iter().map(|version| async move {
        let opened = opens_whole(version).await;
        opened.with_context(|| format!("the data directory of metadata.version {version}"))
    });
    try_join_all(all).await?;
    Ok(())
}

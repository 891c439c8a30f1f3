//! Backward compatibility: the data directories of all releases open without loss, and the commands
//! and programs of the latest release still work. The fixtures are in `tests/released`. The client's
//! examples there run in the client's test suite.

mod access;
#[allow(warnings, reason = "this released code is only compiled")]
#[path = "../../../../tests/released/programs/api/mod.rs"]
mod api;
mod clusters;
mod commands;
mod descriptions;
mod peers;
mod queues;
mod steps;
pub(crate) mod tiering;
mod v10;
mod v7;
mod v8;
mod v9;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use serde_json::{Value, json};
use tempfile::TempDir;
use tidelog_client::{
    Admin, ConfigResource, Consumer, ConsumerConfig, ConsumerRecord, GroupConfig, Isolation,
    StartPosition,
};
use tidelog_tests::batch::Batch;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::produce::{Produced, produce};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, read};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::RECOVERY_TIMEOUT;
use super::features::{METADATA, NEWEST, level};

/// A topic with one partition per codec, written by idempotent producers.
const EVENTS: &str = "events";
const COMPACTED: &str = "accounts";
/// The value of the records that the current build writes into old data directories.
const NEW_VALUE: &[u8] = b"today";

/// Topic, partition and offset.
type RecordPosition = (String, i32, i64);

fn fixtures_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released")
}

/// The data directory of an older release, and the manifest of its contents (see
/// `tests/released/make`).
struct Fixture {
    manifest: Value,
    dir: TempDir,
    /// The remote storage, for the release that directly precedes tiered storage.
    store: Option<TempDir>,
}

impl Fixture {
    fn unpack(version: u32) -> Result<Self> {
        let store = (version == tiering::LAST_WITHOUT).then(TempDir::new);
        Ok(Self {
            store: store.transpose()?,
            ..Self::unpack_named(&version.to_string())?
        })
    }

    fn unpack_named(name: &str) -> Result<Self> {
        let data = fixtures_dir().join("data");
        let dir = TempDir::with_prefix("tidelog-released-")?;
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(data.join(format!("{name}.tar.gz")));
        let unpacked = tar.arg("-C").arg(dir.path()).status()?;
        ensure!(unpacked.success(), "tar exited with {unpacked}");
        let written = fs::read_to_string(data.join(format!("{name}.json")))?;
        Ok(Self {
            manifest: serde_json::from_str(&written)?,
            dir,
            store: None,
        })
    }

    /// A directory of the archive. Before version 7, the archive is the data directory.
    fn directory(&self, name: &str) -> PathBuf {
        let relative = self.manifest["directories"][name].as_str();
        self.dir.path().join(relative.unwrap_or_default())
    }

    /// The options of a broker on one of the directories, with the settings of the older release.
    fn options(&self, directory: &str) -> Result<ClusterOptions> {
        let settings = self.manifest["settings"].as_object().context("settings")?;
        // JSON numbers and plain strings are also valid TOML.
        let settings = settings
            .iter()
            .map(|(name, value)| (name.clone(), value.to_string()));
        // No original runs that a release could find.
        let settings = settings.chain([("remote.storage.takeover.wait.ms".into(), "0".into())]);
        let store = self.store.iter();
        let tiered = store.flat_map(|store| tiering::broker_settings(store.path()));
        Ok(ClusterOptions {
            brokers: 1,
            settings: settings.chain(tiered).collect(),
            data_dirs: vec![(1, self.directory(directory))],
            ..ClusterOptions::default()
        })
    }

    /// Starts the current build on the data directory, and the services that the data refers to.
    async fn open(&self) -> Result<(Cluster, Option<v7::Services>)> {
        if self.manifest.get("directories").is_some() {
            let (cluster, services) = v7::open(self).await?;
            return Ok((cluster, Some(services)));
        }
        Ok((Cluster::start_with(self.options("data")?).await?, None))
    }

    /// A value that the release chose, such as an id or a secret.
    fn value(&self, name: &str) -> Result<&Value> {
        let value = self.manifest["values"].get(name);
        value.with_context(|| format!("the manifest has no value {name}"))
    }

    fn list(&self, name: &str) -> Result<&Vec<Value>> {
        self.manifest[name].as_array().context(name.to_owned())
    }

    /// Returns the records in the named lists of the manifest.
    fn records(&self, lists: &[&str]) -> Result<BTreeMap<RecordPosition, Value>> {
        let mut records = BTreeMap::new();
        for name in lists {
            for record in self.list(name)? {
                let number = |field: &str| record[field].as_i64().context(field.to_owned());
                let partition = i32::try_from(number("partition")?)?;
                let position = (text(&record["topic"])?, partition, number("offset")?);
                records.insert(position, record.clone());
            }
        }
        Ok(records)
    }

    fn partitions(&self) -> Result<Vec<(String, i32)>> {
        let topics = self.manifest["topics"].as_object().context("topics")?;
        let partitions = topics.iter().flat_map(|(name, options)| {
            let count = options["num_partitions"].as_i64().unwrap_or_default();
            (0..count as i32).map(|partition| (name.clone(), partition))
        });
        Ok(partitions.collect())
    }

    /// Like [`Fixture::partitions`], with those of the topics whose records [`v7`] checks.
    fn all_partitions(&self) -> Result<BTreeSet<(String, i32)>> {
        let mut all = BTreeSet::from_iter(self.partitions()?);
        if let Some(topics) = self.manifest.get("all_topics") {
            for (name, count) in serde_json::from_value::<BTreeMap<String, i32>>(topics.clone())? {
                all.extend((0..count).map(|partition| (name.clone(), partition)));
            }
        }
        Ok(all)
    }
}

fn text(value: &Value) -> Result<String> {
    Ok(value.as_str().context("expected a string")?.to_owned())
}

/// Converts a record to its representation in the manifest.
fn to_manifest_entry(record: ConsumerRecord) -> Result<(RecordPosition, Value)> {
    let text = |bytes: Option<bytes::Bytes>| -> Result<Option<String>> {
        let text = bytes.map(|bytes| String::from_utf8(bytes.to_vec()));
        Ok(text.transpose()?)
    };
    let mut headers = Vec::new();
    for header in record.headers {
        headers.push(json!([header.key, text(header.value)?]));
    }
    let position = (record.topic.to_string(), record.partition, record.offset);
    let entry = json!({
        "topic": position.0,
        "partition": position.1,
        "offset": position.2,
        "timestamp_ms": record.timestamp_ms,
        "key": text(record.key)?,
        "value": text(record.value)?,
        "headers": headers,
    });
    Ok((position, entry))
}

/// Reads all partitions to their end, waiting for open transactions. Returns the old records, and
/// the number of records that the current build wrote.
async fn read_all(
    cluster: &Cluster,
    partitions: &[(String, i32)],
    isolation: Isolation,
) -> Result<(BTreeMap<RecordPosition, Value>, usize)> {
    let config = ConsumerConfig::default()
        .with_isolation(isolation)
        .with_wait_max(Duration::from_millis(100));
    let mut consumer = Consumer::new(client(&cluster.bootstrap()), config).await?;
    let assignments = partitions.iter().cloned();
    let assignments =
        assignments.map(|(topic, partition)| (topic, partition, StartPosition::Earliest));
    consumer.assign(assignments).await?;
    let mut remaining: BTreeSet<_> = partitions.iter().cloned().collect();
    let (mut records, mut new_records) = (BTreeMap::new(), 0);
    while !remaining.is_empty() {
        let next = timeout(RECOVERY_TIMEOUT, consumer.next()).await;
        let fetched = next.with_context(|| format!("did not reach the end of {remaining:?}"))??;
        if fetched.next_offset >= fetched.high_watermark {
            remaining.remove(&(fetched.topic.to_string(), fetched.partition));
        }
        for record in fetched.records {
            if record.value.as_deref() == Some(NEW_VALUE) {
                new_records += 1;
                continue;
            }
            let (position, record) = to_manifest_entry(record)?;
            records.insert(position, record);
        }
    }
    Ok((records, new_records))
}

/// Fails at the first difference. In a compacted topic, superseded records and tombstones may be
/// missing.
fn compare(
    found: &BTreeMap<RecordPosition, Value>,
    written: &BTreeMap<RecordPosition, Value>,
) -> Result<()> {
    for (position, record) in found {
        let expected = written.get(position).unwrap_or(&Value::Null);
        ensure!(
            record == expected,
            "{position:?}: found {record}, expected {expected}"
        );
    }
    for (position, record) in written {
        let mut later = written.range(position..).skip(1);
        let is_replaced = later
            .any(|(_, other)| other["topic"] == record["topic"] && other["key"] == record["key"]);
        let may_be_compacted =
            position.0 == COMPACTED && (is_replaced || record["value"].is_null());
        ensure!(
            may_be_compacted || found.contains_key(position),
            "{position:?} is lost: {record}"
        );
    }
    Ok(())
}

/// Checks the records at both isolation levels, the configs and the committed offsets.
async fn check_contents(cluster: &Cluster, fixture: &Fixture, new_records: usize) -> Result<()> {
    let partitions = fixture.partitions()?;
    for (isolation, lists) in [
        (Isolation::ReadCommitted, &["records"][..]),
        (
            Isolation::ReadUncommitted,
            &["records", "aborted", "open"][..],
        ),
    ] {
        let (found, counted) = read_all(cluster, &partitions, isolation).await?;
        let same = compare(&found, &fixture.records(lists)?);
        same.with_context(|| format!("{isolation:?}"))?;
        ensure!(
            counted == new_records,
            "found {counted} of {new_records} new records"
        );
    }

    if let Some(access) = fixture.manifest.get("access") {
        access::check_listings(cluster, access)?;
    }
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    let topics = admin.list_topics().await?;
    let topics = topics.iter().filter(|topic| !topic.internal);
    let found = topics.flat_map(|t| t.partitions.iter().map(|p| (t.name.clone(), p.index)));
    let found: BTreeSet<_> = found.collect();
    ensure!(found == fixture.all_partitions()?, "{found:?}");
    check_configs(
        &admin,
        &fixture.manifest["topics"],
        fixture.list("altered")?,
    )
    .await?;
    for group in fixture.list("groups")? {
        let id = text(&group["group"])?;
        let offsets = admin.group_offsets(&id).await?;
        let offsets = offsets.into_iter().map(|(position, at)| {
            let metadata = at.metadata.unwrap_or_default();
            json!({"partition": position.partition, "offset": at.offset, "metadata": metadata})
        });
        let offsets: Value = offsets.collect();
        ensure!(offsets == group["offsets"], "{id}: {offsets}");
        let kind = admin.describe_group(&id).await?.kind;
        ensure!(json!(kind) == group["kind"], "{id} is {kind}");
    }
    Ok(())
}

async fn check_configs(admin: &Admin, topics: &Value, altered: &[Value]) -> Result<()> {
    let topics = topics.as_object().context("topics")?;
    let mut all: Vec<_> = topics
        .iter()
        .map(|(name, options)| (ConfigResource::Topic(name.clone()), &options["configs"]))
        .collect();
    for altered in altered {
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
struct BatchHeader {
    base_offset: i64,
    codec: i16,
    producer_id: i64,
    epoch: i16,
    sequence: i32,
    count: i32,
}

/// Returns the last batch of each producer of a partition.
async fn last_batches(wire: &mut Wire, partition: i32) -> Result<BTreeMap<i64, BatchHeader>> {
    let data = read::fetch(wire, EVENTS, partition, 0).await?;
    let mut bytes = data.records.context("records")?;
    let mut last = BTreeMap::new();
    while !bytes.is_empty() {
        let length = i32::from_be_bytes(bytes[8..12].try_into()?);
        let batch = bytes.split_to(12 + usize::try_from(length)?);
        let header = BatchHeader {
            base_offset: i64::from_be_bytes(batch[..8].try_into()?),
            codec: i16::from_be_bytes(batch[21..23].try_into()?) & 7,
            producer_id: i64::from_be_bytes(batch[43..51].try_into()?),
            epoch: i16::from_be_bytes(batch[51..53].try_into()?),
            sequence: i32::from_be_bytes(batch[53..57].try_into()?),
            count: i32::from_be_bytes(batch[57..61].try_into()?),
        };
        last.insert(header.producer_id, header);
    }
    Ok(last)
}

/// Each idempotent producer resends its last batch, sends the next one twice, and then sends one
/// with a sequence gap. Returns the number of records written.
async fn resume_producers(cluster: &Cluster) -> Result<usize> {
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let mut written = 0;
    for partition in 0..5 {
        let producers = last_batches(&mut wire, partition).await?;
        ensure!(producers.len() == 2, "{} producers", producers.len());
        for last in producers.values() {
            let batch = |count: i32, sequence: i32| {
                let values = vec![NEW_VALUE; count as usize];
                let batch =
                    Batch::of(&values).with_producer(last.producer_id, last.epoch, sequence);
                batch.encode()
            };
            let at = |base_offset: i64| Produced {
                error_code: 0,
                base_offset,
            };
            let again = batch(last.count, last.sequence);
            let result = produce(&mut wire, EVENTS, partition, again).await?;
            ensure!(result == at(last.base_offset), "the last batch: {result:?}");

            let end = read::end_offset(cluster.broker(1).kafka, EVENTS, partition).await?;
            let next = last.sequence + last.count;
            for sent in ["the next batch", "the next batch again"] {
                let result = produce(&mut wire, EVENTS, partition, batch(1, next)).await?;
                ensure!(
                    result == at(end),
                    "{sent}: {result:?}, expected offset {end}"
                );
            }
            written += 1;
            let result = produce(&mut wire, EVENTS, partition, batch(1, next + 9)).await?;
            let gap = ResponseError::OutOfOrderSequenceNumber.code();
            ensure!(
                result.error_code == gap,
                "batch with a sequence gap: {result:?}"
            );
        }
    }
    Ok(written)
}

/// New members resume from the offsets that were committed on the older release.
async fn resume_groups(cluster: &Cluster, fixture: &Fixture) -> Result<()> {
    for (id, group) in [
        ("classic", GroupConfig::new("classic")),
        ("next", GroupConfig::new("next").assigned_by_broker()),
    ] {
        let groups = fixture.list("groups")?;
        let known = groups.iter().find(|group| group["group"] == id);
        let mut expected = BTreeMap::new();
        for position in known.context(id)?["offsets"].as_array().context(id)? {
            let partition = i32::try_from(position["partition"].as_i64().context(id)?)?;
            expected.insert(partition, position["offset"].as_i64().context(id)?);
        }
        let config = ConsumerConfig::group(group.with_auto_commit(None));
        let mut member = Consumer::new(client(&cluster.bootstrap()), config).await?;
        member.subscribe([EVENTS]).await?;
        let mut first = BTreeMap::new();
        while first.len() < expected.len() {
            let fetched = timeout(RECOVERY_TIMEOUT, member.next()).await??;
            if let Some(record) = fetched.records.first() {
                first.entry(fetched.partition).or_insert(record.offset);
            }
        }
        ensure!(first == expected, "{id} resumed at {first:?}");
        member.close().await?;
    }
    Ok(())
}

/// Moves all records to the store, except those of the compacted topic.
async fn tier_topics(cluster: &Cluster, fixture: &Fixture) -> Result<()> {
    let mut partitions = fixture.partitions()?;
    partitions.retain(|(topic, _)| topic != COMPACTED);
    for (topic, _) in partitions.iter().filter(|(_, partition)| *partition == 0) {
        tiering::enable(cluster, topic)?;
    }
    for (topic, partition) in &partitions {
        let end = read::end_offset(cluster.broker(1).kafka, topic, *partition).await?;
        tiering::wait_until_dropped(cluster, (topic, *partition), end).await?;
    }
    Ok(())
}

async fn check_upgrade(version: u32) -> Result<()> {
    let fixture = Fixture::unpack(version)?;
    let (mut cluster, services) = fixture.open().await?;
    steps::expect_first_level(&cluster, version).await?;
    let admin = Admin::new(client(&cluster.bootstrap())).await?;

    // One open transaction is aborted by fencing its transactional ID. The other times out.
    admin.fence_producer("open").await?;
    check_contents(&cluster, &fixture, 0).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    for partition in 0..5 {
        let batches = last_batches(&mut wire, partition).await?;
        let codecs: Vec<_> = batches.values().map(|batch| batch.codec).collect();
        ensure!(
            codecs == [partition as i16; 2],
            "partition {partition} has codecs {codecs:?}"
        );
    }
    let mut new_records = resume_producers(&cluster).await?;
    resume_groups(&cluster, &fixture).await?;

    steps::raise(&cluster).await?;
    steps::release_moved(&cluster)?;
    new_records += resume_producers(&cluster).await?;
    check_contents(&cluster, &fixture, new_records).await?;
    if fixture.store.is_some() {
        // The checks after the restart then read the old records, and run the queues, from there.
        tier_topics(&cluster, &fixture).await?;
    }
    cluster.broker_mut(1).kill()?;
    let access = fixture.manifest.get("access");
    if access.is_some() {
        access::add_sasl_listener(cluster.broker(1))?;
    }
    cluster.restart(1).await?;
    let found = level(&cluster, 1, METADATA).await?.0;
    ensure!(
        u32::try_from(found)? == NEWEST,
        "metadata.version is {found} after the restart"
    );
    if let Some(access) = access {
        access::check_authentication(&cluster, access).await?;
    }
    check_contents(&cluster, &fixture, new_records).await?;
    if let Some(queues) = fixture.manifest.get("queues") {
        queues::resume(&cluster, queues).await?;
    }
    if let Some(services) = &services {
        v7::check(&cluster, services, &fixture).await?;
    }
    Ok(())
}

/// The versions whose directories have the same contents as an earlier and a later one.
const REPEATED: [u32; 4] = [2, 3, 8, 9];

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn data_dirs_of_older_releases_open_without_loss() -> Result<()> {
    check_upgrades(|version| !REPEATED.contains(version)).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn data_dirs_of_the_other_releases_open_without_loss() -> Result<()> {
    check_upgrades(|version| REPEATED.contains(version)).await
}

/// Every metadata version but the newest has a final release, and therefore a fixture.
async fn check_upgrades(is_selected: fn(&u32) -> bool) -> Result<()> {
    let packed = |version: &u32| fixtures_dir().join(format!("data/{version}.json")).exists();
    let versions: Vec<u32> = (1..=NEWEST).filter(packed).collect();
    ensure!(
        (1..NEWEST).all(|version| versions.contains(&version)),
        "fixtures exist only for {versions:?}: run tests/released/make to create the others"
    );
    // Commands block, and would use up the deadlines of the other checks, so each has a thread.
    let checks = versions.into_iter().filter(is_selected).map(|version| {
        spawn_blocking(move || {
            let check = Box::pin(check_upgrade(version));
            let checked = Handle::current().block_on(check);
            checked.with_context(|| format!("the data directory of metadata.version {version}"))
        })
    });
    for checked in join_all(checks).await {
        checked??;
    }
    Ok(())
}

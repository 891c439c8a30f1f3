//! Tests that `tidelog cluster restore` reproduces what `tidelog cluster backup` saved.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use tidelog_client::{
    Admin, ConfigResource, ConfigSource, Consumer, ConsumerConfig, Header, Isolation, NewTopic,
    Producer, ProducerConfig, Record, StartPosition, TopicPartition,
};
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{Cluster, ClusterOptions, dev};

const PARTITIONS: i32 = 3;
const TOPICS: [&str; 3] = ["orders", "payments", "old"];

/// The key, value, headers and timestamp of a record.
type Content = (Option<Bytes>, Option<Bytes>, Vec<Header>, i64);

fn run(bootstrap: &str, args: &[&str]) -> Result<Result<String, String>> {
    let mut all = args.to_vec();
    all.extend(["--bootstrap", bootstrap]);
    let output = dev::run(&all)?;
    Ok(if output.status.success() {
        Ok(String::from_utf8(output.stdout)?)
    } else {
        Err(String::from_utf8(output.stderr)?)
    })
}

fn succeeds(bootstrap: &str, args: &[&str]) -> Result<String> {
    run(bootstrap, args)?.map_err(|error| anyhow::anyhow!("{args:?}: {error}"))
}

fn fails(bootstrap: &str, args: &[&str]) -> Result<String> {
    let output = run(bootstrap, args)?;
    output.err().with_context(|| format!("{args:?} succeeded"))
}

async fn one_broker() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await
}

/// Builds record `n`. Some records have no key, some have no value and some have headers.
fn record(topic: &str, n: i32, at_ms: i64) -> Record {
    let mut record = Record::new(topic, format!("{topic} {n}"))
        .with_partition(n % PARTITIONS)
        .with_timestamp_ms(at_ms + i64::from(n));
    if n % 5 != 0 {
        record = record.with_key(vec![n as u8, 0xff]);
    }
    if n % 7 == 0 {
        record.value = None;
    }
    if n % 4 == 0 {
        record = record.with_header("trace", vec![0, n as u8]);
        record.headers.push(Header {
            key: "empty".to_owned(),
            value: None,
        });
    }
    record
}

/// Creates three topics: one with `LogAppendTime`, one with transactions and one whose oldest
/// records are deleted.
async fn fill(bootstrap: &str) -> Result<()> {
    let admin = Admin::new(client(bootstrap)).await?;
    let configs = |topic: &str| match topic {
        "orders" => vec![
            (
                "message.timestamp.type".to_owned(),
                "LogAppendTime".to_owned(),
            ),
            ("retention.ms".to_owned(), "86400000".to_owned()),
        ],
        "payments" => vec![("cleanup.policy".to_owned(), "compact".to_owned())],
        _ => Vec::new(),
    };
    for name in TOPICS {
        let new = NewTopic {
            name: name.to_owned(),
            partitions: Some(PARTITIONS),
            configs: configs(name),
            ..NewTopic::default()
        };
        admin.create_topic(&new, false).await?;
    }
    // Records from just under a day ago are still retained, in any time zone.
    let at_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64 - 86_000_000;
    let producer = Producer::new(client(bootstrap), ProducerConfig::default()).await?;
    for n in 0..300 {
        producer.send(record("orders", n, at_ms)).await?;
        producer.send(record("old", n, at_ms)).await?;
    }
    producer.close().await?;
    let deletions = [(0, Some(40)), (1, None)];
    let deletions = deletions.map(|(p, before)| (TopicPartition::new("old", p), before));
    admin.delete_records(&deletions.into()).await?;

    let config = ProducerConfig::default().with_transactional_id("pay");
    let producer = Producer::new(client(bootstrap), config).await?;
    for round in 0..10 {
        let transaction = producer.begin().await?;
        for n in round * 10..round * 10 + 10 {
            let mut record = record("payments", n, at_ms);
            record.key = Some(Bytes::from(n.to_string()));
            transaction.send(record).await?;
        }
        if round % 3 == 1 {
            transaction.abort().await?;
        } else {
            transaction.commit().await?;
        }
    }

    let offsets = |all: &[(&str, i32, i64)]| {
        all.iter()
            .map(|(topic, p, offset)| (TopicPartition::new(*topic, *p), *offset))
            .collect::<BTreeMap<_, _>>()
    };
    // Offsets in a gap, at the end and before the start.
    let billing = [
        ("orders", 0, 17),
        ("payments", 0, 12),
        ("payments", 1, 30),
        ("old", 0, 55),
    ];
    admin
        .alter_group_offsets("billing", &offsets(&billing))
        .await?;
    let audit = [("orders", 2, 100), ("old", 1, 5), ("old", 2, 0)];
    admin.alter_group_offsets("audit", &offsets(&audit)).await?;
    succeeds(
        bootstrap,
        &[
            "broker",
            "alter",
            "1",
            "--config",
            "message.max.bytes=2097152",
        ],
    )?;
    Ok(())
}

/// Reads the committed records of a partition, starting at `from`.
async fn read(bootstrap: &str, topic: &str, partition: i32, from: i64) -> Result<Vec<Content>> {
    let config = ConsumerConfig::default().with_isolation(Isolation::ReadCommitted);
    let mut consumer = Consumer::new(client(bootstrap), config).await?;
    let ends = [(topic.to_owned(), partition, StartPosition::Latest)];
    let end = consumer.offsets(ends).await?[0].2;
    if from >= end {
        return Ok(Vec::new());
    }
    let from = StartPosition::Offset(from);
    consumer
        .assign([(topic.to_owned(), partition, from)])
        .await?;
    let mut records = Vec::new();
    loop {
        let fetched = consumer.next().await?;
        for record in fetched.records {
            let content = (
                record.key,
                record.value,
                record.headers,
                record.timestamp_ms,
            );
            records.push(content);
        }
        if fetched.next_offset >= end {
            return Ok(records);
        }
    }
}

/// Everything that a restore must reproduce.
#[derive(Debug, PartialEq)]
struct ClusterContents {
    records: BTreeMap<(String, i32), Vec<Content>>,
    /// The records that each group has yet to read.
    next: BTreeMap<(String, String, i32), Vec<Content>>,
    configs: BTreeMap<String, String>,
}

async fn cluster_contents(bootstrap: &str) -> Result<ClusterContents> {
    let admin = Admin::new(client(bootstrap)).await?;
    let mut records = BTreeMap::new();
    let mut configs = BTreeMap::new();
    for topic in TOPICS {
        for p in 0..PARTITIONS {
            records.insert((topic.to_owned(), p), read(bootstrap, topic, p, 0).await?);
        }
        let resource = ConfigResource::Topic(topic.to_owned());
        for entry in admin.describe_configs(&resource).await? {
            if entry.source == ConfigSource::Topic {
                let name = format!("{topic} {}", entry.name);
                configs.insert(name, entry.value.unwrap_or_default());
            }
        }
    }
    for entry in admin.describe_configs(&ConfigResource::Broker(1)).await? {
        if entry.source == ConfigSource::DynamicBroker {
            configs.insert(entry.name, entry.value.unwrap_or_default());
        }
    }
    let mut next = BTreeMap::new();
    for group in ["audit", "billing"] {
        for (topic_partition, committed) in admin.group_offsets(group).await? {
            let rest = read(
                bootstrap,
                &topic_partition.topic,
                topic_partition.partition,
                committed.offset,
            )
            .await?;
            next.insert(
                (
                    group.to_owned(),
                    topic_partition.topic.to_string(),
                    topic_partition.partition,
                ),
                rest,
            );
        }
    }
    Ok(ClusterContents {
        records,
        next,
        configs,
    })
}

/// Flips one bit of a backup file and checks that the restore fails with an error that names the
/// file.
fn assert_corruption_is_detected(bootstrap: &str, backup_path: &Path, file: &str) -> Result<()> {
    let path = backup_path.join(file);
    let good = std::fs::read(&path)?;
    let mut bad = good.clone();
    let middle = bad.len() / 2;
    bad[middle] ^= 0x10;
    std::fs::write(&path, bad)?;
    let output = fails(bootstrap, &["cluster", "restore", text(backup_path)?])?;
    ensure!(
        output.contains(file) && output.contains("corrupt"),
        "{output}"
    );
    std::fs::write(&path, good)?;
    Ok(())
}

/// Changes the manifest of a backup, and its checksum.
pub(super) fn edit_manifest(backup_path: &Path, edit: impl FnOnce(&mut Value)) -> Result<()> {
    let path = backup_path.join("manifest.json");
    let mut manifest: Value = serde_json::from_slice(&std::fs::read(&path)?)?;
    edit(&mut manifest);
    let text = manifest.to_string();
    let checksum = format!("{:08x}", crc32fast::hash(text.as_bytes()));
    std::fs::write(&path, text)?;
    std::fs::write(backup_path.join("manifest.crc32"), checksum)?;
    Ok(())
}

/// Adds a setting that Tidelog does not know, as a backup of Apache Kafka would contain.
fn add_foreign_setting(backup_path: &Path) -> Result<()> {
    edit_manifest(backup_path, |manifest| {
        manifest["broker_configs"][""]["quota.window.foreign"] = "9".into();
    })
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("a UTF-8 path")
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_restored_completely_or_not_at_all() -> Result<()> {
    let backup_path = tempfile::tempdir()?;
    let backup_path = backup_path.path().join("monday");
    let dir = text(&backup_path)?;
    let before = {
        let cluster = one_broker().await?;
        let bootstrap = cluster.bootstrap();
        fill(&bootstrap).await?;
        let before = cluster_contents(&bootstrap).await?;
        let output = succeeds(&bootstrap, &["cluster", "backup", dir])?;
        ensure!(output.contains("3 topics, 9 partitions"), "{output}");
        let output = fails(&bootstrap, &["cluster", "backup", dir])?;
        ensure!(output.contains("is not empty"), "{output}");
        let output = fails(&bootstrap, &["cluster", "restore", dir])?;
        ensure!(output.contains("already"), "{output}");
        before
    };
    let committed = before.records[&("payments".to_owned(), 0)].len();
    ensure!(
        committed > 0 && committed < 34,
        "{committed} records: expected only the committed ones"
    );
    ensure!(before.records[&("old".to_owned(), 1)].is_empty());

    let cluster = one_broker().await?;
    let bootstrap = cluster.bootstrap();
    assert_corruption_is_detected(&bootstrap, &backup_path, "topic-00001/0.records")?;
    assert_corruption_is_detected(&bootstrap, &backup_path, "manifest.json")?;
    let output = succeeds(&bootstrap, &["cluster", "restore", dir, "--dry-run"])?;
    ensure!(output.contains("is valid"), "{output}");
    let listed = succeeds(&bootstrap, &["topic", "list", "--output", "json"])?;
    ensure!(listed.is_empty(), "{listed}");

    add_foreign_setting(&backup_path)?;
    succeeds(&bootstrap, &["cluster", "restore", dir])?;
    let after = cluster_contents(&bootstrap).await?;
    ensure!(after == before, "{before:#?}\n became\n{after:#?}");
    // Offsets are preserved in partitions without gaps.
    let admin = Admin::new(client(&bootstrap)).await?;
    let billing = admin.group_offsets("billing").await?;
    let offset = |topic: &str, p| billing[&TopicPartition::new(topic, p)].offset;
    ensure!(
        offset("orders", 0) == 17 && offset("old", 0) == 15,
        "{billing:?}"
    );

    // Restores selected topics into a cluster that has other topics.
    let some = backup_path.with_file_name("some");
    let some = text(&some)?;
    let args = [
        "cluster", "backup", some, "--topic", "orders", "--topic", "old",
    ];
    succeeds(&bootstrap, &args)?;
    succeeds(&bootstrap, &["topic", "delete", "orders", "old"])?;
    let output = fails(&bootstrap, &["cluster", "restore", some])?;
    ensure!(
        output.contains("not empty") && output.contains("payments"),
        "{output}"
    );
    for group in ["billing", "audit"] {
        succeeds(&bootstrap, &["group", "delete", group])?;
    }
    succeeds(&bootstrap, &["cluster", "restore", some, "--beside"])?;
    let again = cluster_contents(&bootstrap).await?;
    ensure!(again.records == before.records && again.configs == before.configs);
    Ok(())
}

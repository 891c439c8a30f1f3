//! `tidelog topic erase`. Each record that a test erases has a *marker*, a text that no other record has.
//! `erase_faults` erases during faults.

mod access;
mod compacted;
#[cfg(all(feature = "amqp", feature = "mqtt", feature = "redis", feature = "sqs"))]
mod protocols;
mod records;
mod refusals;
mod standby;
mod tiered;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use serde_json::{Value, json};
use tidelog_client::ConsumerRecord;
use tidelog_tests::txn::read_committed;
use tidelog_tests::{Broker, Cluster, ClusterOptions, dev, files, topics, wait};

use crate::RECOVERY_TIMEOUT;
use crate::link::{self, assert_fails, run};
use crate::topic_copy;

/// Small files keep the searches short.
const SMALL_JOURNAL: (&str, &str) = ("journal.file.bytes", "1048576");

/// `settings` have values in TOML.
fn options(brokers: i32, settings: &[(&str, &str)]) -> ClusterOptions {
    let mut options = link::brokers(brokers);
    let all = settings.iter().chain([&SMALL_JOURNAL]);
    (options.settings).extend(all.map(|&(name, value)| (name.to_owned(), value.to_owned())));
    options
}

/// The broker's files that have the marker, including its log and its cache of remote chunks.
fn files_with(broker: &Broker, marker: &str) -> Result<Vec<PathBuf>> {
    let mut found = files::with_text(&broker.data_dir, marker)?;
    found.extend(cached_chunks_with(broker, marker));
    if broker.log_of_all_runs()?.contains(marker) {
        found.push(broker.log_path.clone());
    }
    Ok(found)
}

/// The files of the cache have no names. Only Linux shows them, as `#INODE` among a process's descriptors.
fn cached_chunks_with(broker: &Broker, marker: &str) -> Vec<PathBuf> {
    let listing = broker.pid().map(|pid| format!("/proc/{pid}/fd"));
    let descriptors = listing.and_then(|dir| fs::read_dir(dir).ok());
    let descriptors = descriptors.into_iter().flatten().flatten();
    let is_unnamed =
        |path: &Path| fs::read_link(path).is_ok_and(|it| it.to_string_lossy().contains("/#"));
    let has_marker =
        |path: &Path| fs::read(path).is_ok_and(|it| String::from_utf8_lossy(&it).contains(marker));
    let paths = descriptors.map(|entry| entry.path());
    paths
        .filter(|it| is_unnamed(it) && has_marker(it))
        .collect()
}

fn running(cluster: &Cluster) -> impl Iterator<Item = &Broker> {
    cluster.brokers.iter().filter(|it| it.is_started())
}

/// Waits until every running broker has the marker in a file, so that its absence proves something.
async fn wait_until_stored(cluster: &Cluster, marker: &str) -> Result<()> {
    for broker in running(cluster) {
        let what = format!("{marker} in a file of broker {}", broker.id);
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            Ok(files_with(broker, marker)?.pop())
        })
        .await?;
    }
    Ok(())
}

/// Checks the running brokers without waiting, because a successful command promises this.
fn assert_gone(cluster: &Cluster, marker: &str) -> Result<()> {
    for broker in running(cluster) {
        let found = files_with(broker, marker)?;
        ensure!(found.is_empty(), "{marker} is still in {found:?}");
    }
    Ok(())
}

/// A committed record.
#[derive(Debug, Clone, PartialEq)]
struct Row {
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
    key: String,
    headers: Vec<(String, String)>,
    /// Without the spaces that pad it.
    value: String,
}

impl Row {
    fn new(record: ConsumerRecord) -> Row {
        let text = |bytes: Option<Bytes>| {
            let bytes = bytes.unwrap_or_default();
            String::from_utf8_lossy(bytes.trim_ascii_end()).into_owned()
        };
        let headers = record.headers.into_iter();
        Row {
            partition: record.partition,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key: text(record.key),
            headers: headers.map(|it| (it.key, text(it.value))).collect(),
            value: text(record.value),
        }
    }
}

async fn rows(cluster: &Cluster, topic: &str) -> Result<Vec<Row>> {
    let records = topic_copy::read(cluster, topic).await?;
    Ok(records.into_iter().map(Row::new).collect())
}

fn without(mut rows: Vec<Row>, marker: &str) -> Vec<Row> {
    rows.retain(|row| !format!("{row:?}").contains(marker));
    rows
}

/// Checks that a consumer reads exactly these records, and that every running replica serves their values.
async fn assert_rows(cluster: &Cluster, topic: &str, expected: &[Row]) -> Result<()> {
    let found = rows(cluster, topic).await?;
    ensure!(
        found == expected,
        "{topic} has {found:#?}, expected {expected:#?}"
    );
    let any = running(cluster).next().context("no broker runs")?;
    let metadata = topics::metadata(cluster, any.id, topic).await?;
    for partition in metadata.topics.iter().flat_map(|it| &it.partitions) {
        let index = partition.partition_index;
        let own = expected.iter().filter(|it| it.partition == index);
        let own = Vec::from_iter(own.map(|it| it.value.as_str()));
        for broker in running(cluster).filter(|it| partition.replica_nodes.contains(&it.id.into()))
        {
            let what = format!("{topic}-{index} on broker {}", broker.id);
            // A follower may lag, but must not serve any other record.
            let values = wait::until(&what, RECOVERY_TIMEOUT, async || {
                let values = read_committed(broker, topic, index).await?.values;
                ensure!(values.len() >= own.len(), "it has {} records", values.len());
                Ok(Some(values))
            });
            let values = values.await?;
            let values = Vec::from_iter(values.iter().map(|it| it.trim_ascii_end()));
            ensure!(values == own, "{what} has {values:?}, expected {own:?}");
        }
    }
    Ok(())
}

/// Checks that the marker is in files before the command, and in none after it. Returns the output.
async fn erase_bytes(
    cluster: &Cluster,
    topic: &str,
    selection: &str,
    marker: &str,
) -> Result<String> {
    wait_until_stored(cluster, marker).await?;
    let output = run(
        cluster,
        &format!("topic erase {topic} {selection} --execute"),
    )?;
    assert_gone(cluster, marker)?;
    Ok(output)
}

/// Like [`erase_bytes`], and checks that all records without the marker are unchanged.
async fn erase(cluster: &Cluster, topic: &str, selection: &str, marker: &str) -> Result<String> {
    let expected = without(rows(cluster, topic).await?, marker);
    let output = erase_bytes(cluster, topic, selection, marker).await?;
    assert_rows(cluster, topic, &expected).await?;
    Ok(output)
}

/// Waits until the topic's erasures wait only for `last`, such as `broker 3`.
async fn wait_until_only(cluster: &Cluster, topic: &str, last: &str) -> Result<()> {
    let line = format!(
        "topic erase {topic} --status --json --bootstrap {}",
        cluster.bootstrap()
    );
    wait::until(last, RECOVERY_TIMEOUT, async || {
        let output = dev::run(&Vec::from_iter(line.split(' ')))?;
        let status: Value = serde_json::from_slice(&output.stdout)?;
        ensure!(
            !output.status.success() && status["waiting"] == json!([last]),
            "{output:?}"
        );
        Ok(Some(()))
    })
    .await
}

#[track_caller]
fn assert_has(output: &str, expected: &str) {
    assert!(
        output.contains(expected),
        "{expected:?} is not in: {output}"
    );
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn three_brokers_erase_exactly_the_selected_records() -> Result<()> {
    let settings = [("group.initial.rebalance.delay.ms", "0")];
    let cluster = Cluster::start_with(options(3, &settings)).await?;
    records::write_people(&cluster).await?;
    refusals::plans_and_refusals_change_nothing(&cluster).await?;
    records::each_option_selects(&cluster).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn producers_and_consumers_continue_after_an_erasure_and_a_crash() -> Result<()> {
    let mut cluster = Cluster::start_with(options(3, &[])).await?;
    run(
        &cluster,
        "topic create payments packed large numbers -p 1 -c segment.bytes=1048576",
    )?;
    records::transactions_continue(&cluster).await?;
    records::compressed_batches_keep_their_other_records(&cluster).await?;
    records::only_affected_segments_are_rewritten(&cluster).await?;
    records::clients_pass_an_erased_last_batch(&cluster).await?;
    records::a_crash_changes_nothing(&mut cluster).await
}

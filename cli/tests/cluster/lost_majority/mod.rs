//! `tidelog cluster force-recover`, after the loss of a majority. Each procedure has one test here, and
//! its variants are in `tests/simulation/src/recovery/`.

mod groups;
mod metadata;
mod partitions;
mod readers;
mod returning;
mod snapshots;
mod unfinished_copies;

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use serde_json::Value;
use tidelog_tests::broker::http_get;
use tidelog_tests::group::{self, Committer};
use tidelog_tests::wire::Wire;
use tidelog_tests::{BrokerId, Cluster, dev, produce, read, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::lost_disk::{start, status};
use super::reassignment::metadata_voters;

const TOPIC: &str = "orders";

/// Three brokers that all have the values 0 to 9 on their disks.
async fn start_with_records() -> Result<Cluster> {
    let cluster = start(3).await?;
    topics::create(&cluster, TOPIC, 1, 3).await?;
    write(&cluster, TOPIC, 0..10).await?;
    expect_values(&cluster, TOPIC, &[1, 2, 3], 0..10).await?;
    for id in 1..=3 {
        await_durable(&cluster, id).await?;
    }
    Ok(cluster)
}

/// Waits until all that broker `id` has served would survive a kill. A replica serves a record once
/// any majority has it on disk, which may be before its own write.
async fn await_durable(cluster: &Cluster, id: BrokerId) -> Result<()> {
    wait::until("the journal has synced", RECOVERY_TIMEOUT, async || {
        let (_, page) = http_get(cluster.broker(id).http, "/metrics").await?;
        let is_synced = page.contains("\ntidelog_journal_queued_bytes 0\n");
        Ok(is_synced.then_some(()))
    })
    .await
}

/// Runs the command with the configuration of broker `id`. Returns its last line of JSON, or its error.
pub fn force_recover(cluster: &Cluster, id: BrokerId, lost: &str, flags: &str) -> Result<Value> {
    let config = cluster.broker(id).config_path.to_str().context("a path")?;
    let command = ["cluster", "force-recover", "--json", "--config", config];
    let flags = Vec::from_iter(flags.split(' '));
    let lost = if lost.is_empty() {
        vec![]
    } else {
        vec!["--lost", lost]
    };
    let output = dev::run(&[&command[..], &lost, &flags].concat())?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let printed = String::from_utf8(output.stdout)?;
    Ok(serde_json::from_str(
        printed.lines().last().context("a report")?,
    )?)
}

fn refusal(cluster: &Cluster, id: BrokerId, lost: &str) -> Result<String> {
    let result = force_recover(cluster, id, lost, "--yes");
    Ok(result.err().context("the command succeeded")?.to_string())
}

/// Waits until broker `id` knows a controller, and returns the voters.
async fn await_controller(cluster: &Cluster, id: BrokerId) -> Result<Vec<i32>> {
    wait::until("a controller is elected", RECOVERY_TIMEOUT, async || {
        metadata_voters(cluster, id).await.map(Some)
    })
    .await
}

/// Recovers partitions through broker 1 once the `lost` brokers are suspected, and returns the final
/// report. Without a controller, the command would succeed too, but only store an order.
async fn recover_online(cluster: &Cluster, lost: &str) -> Result<Value> {
    wait::until("the command succeeds", RECOVERY_TIMEOUT, async || {
        await_controller(cluster, 1).await?;
        force_recover(cluster, 1, lost, "--yes").map(Some)
    })
    .await
}

/// Stops the only survivor, recovers it, and returns the final report.
pub async fn recover_alone(cluster: &mut Cluster, id: BrokerId, lost: &str) -> Result<Value> {
    if cluster.broker(id).is_started() {
        cluster.broker_mut(id).kill()?;
    }
    force_recover(cluster, id, lost, "--yes")?;
    cluster.restart(id).await?;
    let report = force_recover(cluster, id, lost, "--yes")?;
    ensure!(report["state"] == "finished", "{report}");
    Ok(report)
}

/// A report's entry for a partition.
pub fn entry<'a>(report: &'a Value, topic: &str, partition: i32) -> &'a Value {
    let mut entries = report["partitions"].as_array().into_iter().flatten();
    let found = entries.find(|entry| entry["topic"] == topic && entry["partition"] == partition);
    found.unwrap_or(&Value::Null)
}

/// Creates a topic of one partition on exactly these brokers.
pub async fn create_on(cluster: &Cluster, topic: &str, brokers: &str) -> Result<()> {
    topics::create(cluster, topic, 1, brokers.split(',').count() as i16).await?;
    cluster.command(&["topic", "move", topic, "--to", brokers, "--wait", "60"])?;
    Ok(())
}

/// Appends one record to partition 0 for each of `values`, and returns the offset of the first.
pub async fn write(cluster: &Cluster, topic: &str, values: Range<u64>) -> Result<i64> {
    let batch = produce::batch(values.map(|value| Bytes::from(value.to_string())))?;
    wait::until("the records are written", RECOVERY_TIMEOUT, async || {
        let leader = cluster.broker(topics::leader_of(cluster, topic, 0).await?);
        let mut wire = Wire::connect(leader.kafka).await?;
        let result = produce::produce(&mut wire, topic, 0, batch.clone()).await?;
        ensure!(result.error_code == 0, "{result:?}");
        Ok(Some(result.base_offset))
    })
    .await
}

/// Waits until the replicas of partition 0 on `brokers` have these values from offset 0 on.
pub async fn expect_values(
    cluster: &Cluster,
    topic: &str,
    brokers: &[BrokerId],
    values: impl IntoIterator<Item = u64>,
) -> Result<()> {
    let expected = Vec::from_iter((0..).zip(values));
    for id in brokers {
        let (address, end) = (cluster.broker(*id).kafka, expected.len() as i64);
        let found = read::read_replica(address, topic, 0, end).await?;
        ensure!(found == expected, "broker {id} has {found:?}");
    }
    Ok(())
}

/// Commits an offset without a leader epoch.
pub async fn commit(cluster: &Cluster, group: &str, topic: &str, offset: i64) -> Result<()> {
    wait::until("the offset is committed", RECOVERY_TIMEOUT, async || {
        let mut wire = Wire::connect(group::coordinator(cluster, group).await?.kafka).await?;
        let error =
            group::commit(&mut wire, group, &Committer::non_member(), topic, offset).await?;
        Ok(error.is_none().then_some(()))
    })
    .await
}

/// Waits until broker `id` has the cluster's only offset commit, which the others may have
/// acknowledged without it.
pub async fn await_commit_on(cluster: &Cluster, id: BrokerId) -> Result<()> {
    const OFFSETS: &str = "__consumer_offsets";
    wait_until_healed(cluster).await?;
    let address = cluster.broker(id).kafka;
    wait::until("the commit is replicated", RECOVERY_TIMEOUT, async || {
        let mut records = 0;
        for partition in topics::leaders(cluster, id, OFFSETS).await?.into_keys() {
            records += read::end_offset(address, OFFSETS, partition).await?;
        }
        Ok((records > 0).then_some(()))
    })
    .await
}

async fn committed(cluster: &Cluster, group: &str, topic: &str) -> Result<Option<i64>> {
    wait::until("the committed offset", RECOVERY_TIMEOUT, async || {
        let mut wire = Wire::connect(group::coordinator(cluster, group).await?.kafka).await?;
        let offsets = group::offsets(&mut wire, group).await?;
        Ok(Some(offsets.get(&(topic.to_owned(), 0)).copied()))
    })
    .await
}

/// Waits until every partition has all its replicas in sync, and no broker is absent.
pub async fn wait_until_healed(cluster: &Cluster) -> Result<()> {
    wait::until("all replicas are in sync", RECOVERY_TIMEOUT, async || {
        let status = status(cluster)?;
        let lists = [
            "partitions_without_leader",
            "partitions_under_replicated",
            "recovery",
        ];
        let is_empty = |list: &&str| status[*list].as_array().is_some_and(Vec::is_empty);
        ensure!(!status["controller"].is_null(), "{status}");
        ensure!(lists.iter().all(is_empty), "{status}");
        Ok(Some(()))
    })
    .await
}

//! Disks that are full, hang or reject writes.

mod conditions;
mod deletions;
mod failed_writes;
mod memory;

use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result};
use std::path::PathBuf;
use tidelog_jepsen::History;
use tidelog_tests::broker::http_get;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, bulk, dev, topics, wait};

const TOPIC: &str = "orders";
/// The broker with the faulty disk.
const FAULTY: BrokerId = 3;
const MIB: u64 = 1 << 20;
const RESERVE_BYTES: u64 = 16 * MIB;

/// Starts three brokers with small files, and creates the topic.
async fn start(data_dirs: Vec<(BrokerId, PathBuf)>, more: &[(&str, &str)]) -> Result<Cluster> {
    let usual = [
        ("journal.file.bytes", "2097152"),
        ("log.segment.bytes", "4194304"),
        ("disk.reserve.bytes", "16777216"),
    ];
    let settings = usual.iter().chain(more);
    let cluster = Cluster::start_with(ClusterOptions {
        data_dirs,
        settings: Vec::from_iter(
            settings.map(|(name, value)| (name.to_string(), value.to_string())),
        ),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, 1, 3).await?;
    Ok(cluster)
}

/// Makes the faulty broker a follower of all partitions.
fn demote(cluster: &Cluster) -> Result<()> {
    let id = FAULTY.to_string();
    cluster
        .command(&["broker", "maintenance", &id, "on"])
        .map(drop)
}

/// Adds `mebibytes` to the topic, and to `history`.
async fn write(cluster: &Cluster, mebibytes: u64, history: &mut History) -> Result<()> {
    let leader = cluster.broker(topics::leader_of(cluster, TOPIC, 0).await?);
    let round = history.events.len() as u64;
    bulk::write(leader.kafka, TOPIC, 0, mebibytes * MIB, round, history).await
}

async fn wait_for_sync(cluster: &Cluster, is_in_sync: bool) -> Result<()> {
    let what = format!("broker {FAULTY} to be in sync: {is_in_sync}");
    wait::until(&what, RECOVERY_TIMEOUT, async || {
        let metadata = topics::metadata(cluster, 1, TOPIC).await?;
        let in_sync = &metadata.topics[0].partitions[0].isr_nodes;
        Ok((in_sync.iter().any(|id| id.0 == FAULTY) == is_in_sync).then_some(()))
    })
    .await
}

async fn metric(cluster: &Cluster, broker: BrokerId, name: &str) -> Result<u64> {
    let (_, text) = http_get(cluster.broker(broker).http, "/metrics").await?;
    let prefix = format!("tidelog_{name} ");
    let value = |line: &str| line.strip_prefix(&prefix)?.parse().ok();
    text.lines().find_map(value).context(prefix.clone())
}

async fn wait_for_metric(
    cluster: &Cluster,
    broker: BrokerId,
    name: &str,
    value: u64,
) -> Result<()> {
    wait::until(
        &format!("{name} to be {value}"),
        2 * RECOVERY_TIMEOUT,
        async || Ok((metric(cluster, broker, name).await? == value).then_some(())),
    )
    .await
}

/// Waits until `tidelog cluster check` has all these findings.
async fn wait_for_findings(cluster: &Cluster, checks: &[&str]) -> Result<()> {
    let healthy = cluster.broker(1).kafka.to_string();
    wait::until(&checks.join(" and "), RECOVERY_TIMEOUT, async || {
        let printed = dev::run(&["cluster", "check", "--bootstrap", &healthy])?.stdout;
        let printed = String::from_utf8(printed)?;
        let has_all = checks
            .iter()
            .all(|check| printed.contains(&format!("{check}: ")));
        Ok(has_all.then_some(()))
    })
    .await
}

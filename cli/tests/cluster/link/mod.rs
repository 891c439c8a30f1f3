//! Links between Tidelog clusters. `tests/interop/link` has those from Apache Kafka.

mod barrier;
mod completeness;
mod divergence;
mod mirroring;
mod missing;
mod secured;
mod standby;
mod switching;

use super::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use serde_json::Value;
use tidelog_client::{Admin, ClientConfig, ErrorCode, TopicPartition};
use tidelog_ops::link::{self, TopicStatus};
use tidelog_tests::batch::Batch;
use tidelog_tests::cluster::ClusterOptions;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, dev, produce, read, topics, wait};

pub fn brokers(brokers: i32) -> ClusterOptions {
    let settings = [
        "offsets.topic.num.partitions",
        "transaction.state.log.num.partitions",
    ];
    let settings = settings
        .map(|name| (name.to_owned(), "2".to_owned()))
        .into();
    ClusterOptions {
        brokers,
        settings,
        ..ClusterOptions::default()
    }
}

pub async fn admin(cluster: &Cluster) -> Result<Admin> {
    Ok(Admin::new(ClientConfig::new(&cluster.bootstrap())).await?)
}

pub fn run(cluster: &Cluster, command: &str) -> Result<String> {
    cluster.command(&Vec::from_iter(command.split(' ')))
}

pub fn assert_fails(cluster: &Cluster, command: &str, expected: &str) -> Result<()> {
    let error = cluster.failing_command(&Vec::from_iter(command.split(' ')))?;
    ensure!(error.contains(expected), "{command}: {error}");
    Ok(())
}

/// Runs a command with `--json`. Returns whether it has succeeded, and what it has printed.
fn report(cluster: &Cluster, command: &str) -> Result<(bool, Value)> {
    let line = format!("{command} --json --bootstrap {}", cluster.bootstrap());
    let output = dev::run(&Vec::from_iter(line.split(' ')))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let printed =
        serde_json::from_slice(&output.stdout).with_context(|| format!("{command}: {errors}"))?;
    Ok((output.status.success(), printed))
}

/// The kind and the name of each resource that a report lists as missing.
fn missing_in(report: &Value) -> Vec<String> {
    let text = |item: &Value, field: &str| item[field].as_str().unwrap_or_default().to_owned();
    let items = report["missing"].as_array().into_iter().flatten();
    Vec::from_iter(items.map(|item| format!("{} {}", text(item, "kind"), text(item, "name"))))
}

/// Waits until the description of the link `l` meets a condition.
async fn wait_for_link(
    cluster: &Cluster,
    what: &str,
    is_met: impl Fn(&Value) -> bool,
) -> Result<Value> {
    wait::until(what, RECOVERY_TIMEOUT, async || {
        let (_, link) = report(cluster, "link describe l")?;
        ensure!(is_met(&link), "{link}");
        Ok(Some(link))
    })
    .await
}

/// Waits until a failover of the link `l` would have all that its source has now.
pub async fn wait_until_complete(cluster: &Cluster) -> Result<Value> {
    wait::until("a complete copy", RECOVERY_TIMEOUT, async || {
        let (is_complete, check) = report(cluster, "link check l")?;
        ensure!(is_complete && check["complete"] == true, "{check}");
        Ok(Some(check))
    })
    .await
}

async fn leader(cluster: &Cluster, topic: &str) -> Result<Wire> {
    Wire::connect(
        cluster
            .broker(topics::leader_of(cluster, topic, 0).await?)
            .kafka,
    )
    .await
}

/// Writes to partition 0. Returns the offset, or the message of POLICY_VIOLATION.
pub async fn write(cluster: &Cluster, topic: &str, batch: Batch) -> Result<Result<i64, String>> {
    let request = produce::request(topic, 0, batch.encode());
    wait::until("a final produce response", RECOVERY_TIMEOUT, async || {
        let response = leader(cluster, topic)
            .await?
            .call(&request, produce::PRODUCE_VERSION)
            .await?;
        let result = &response.responses[0].partition_responses[0];
        match ResponseError::try_from_code(result.error_code) {
            None => Ok(Some(Ok(result.base_offset))),
            Some(ResponseError::PolicyViolation) => {
                Ok(result.error_message.as_ref().map(|m| Err(m.to_string())))
            }
            Some(error) => bail!("{error}"),
        }
    })
    .await
}

/// One record of an idempotent producer, so that retries are harmless.
fn record(producer: i64, sequence: i32) -> Batch {
    Batch::of(&[b"value"]).with_producer(producer, 0, sequence)
}

/// The log start of partition 0, and its batches from `from` on.
async fn contents(cluster: &Cluster, topic: &str, from: i64) -> Result<(i64, Bytes)> {
    let data = read::fetch(&mut leader(cluster, topic).await?, topic, 0, from).await?;
    ensure!(data.error_code == 0, "error {}", data.error_code);
    Ok((data.log_start_offset, data.records.unwrap_or_default()))
}

/// Compares batch by batch, because the two logs may roll their segments at different offsets.
async fn wait_for_copy(
    source: &Cluster,
    mirror: &Cluster,
    topic: &str,
    offsets: std::ops::Range<i64>,
) -> Result<()> {
    for offset in offsets {
        wait::until(
            &format!("a copy of offset {offset}"),
            RECOVERY_TIMEOUT,
            async || {
                let (start, expected) = contents(source, topic, offset).await?;
                let length =
                    u32::from_be_bytes(expected.get(8..12).context("no batch")?.try_into()?);
                let copy = contents(mirror, topic, offset).await?;
                Ok(
                    (copy.0 == start && copy.1.starts_with(&expected[..12 + length as usize]))
                        .then_some(()),
                )
            },
        )
        .await?;
    }
    Ok(())
}

async fn wait_for_state(cluster: &Cluster, topic: &str, state: &str) -> Result<TopicStatus> {
    let admin = admin(cluster).await?;
    wait::until(
        &format!("{topic} is {state}"),
        RECOVERY_TIMEOUT,
        async || {
            let described = link::describe(&admin, "").await?;
            let found = described.topics.iter().find(|t| t.mirror.topic == topic);
            let found = found.filter(|t| t.mirror.state_name() == state && t.is_settled());
            Ok(Some(
                found.with_context(|| format!("{described:?}"))?.clone(),
            ))
        },
    )
    .await
}

async fn wait_for_warning(cluster: &Cluster, text: &str) -> Result<()> {
    let admin = admin(cluster).await?;
    wait::until(text, RECOVERY_TIMEOUT, async || {
        let warnings = link::describe(&admin, "").await?.warnings;
        ensure!(
            warnings.iter().any(|w| w.text.contains(text)),
            "{warnings:?}"
        );
        Ok(Some(()))
    })
    .await
}

pub async fn committed(admin: &Admin, group: &str, topic: &str) -> Result<Option<i64>> {
    let offsets = admin.group_offsets(group).await?;
    Ok(offsets
        .get(&TopicPartition::new(topic, 0))
        .map(|commit| commit.offset))
}

pub fn at<T>(topic: &str, value: T) -> std::collections::BTreeMap<TopicPartition, T> {
    [(TopicPartition::new(topic, 0), value)].into()
}

pub async fn crash(cluster: &mut Cluster) -> Result<()> {
    for broker in cluster
        .brokers
        .iter_mut()
        .filter(|broker| broker.is_started())
    {
        broker.kill()?;
    }
    cluster.start_all().await
}

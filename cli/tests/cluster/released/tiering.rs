//! Tiers topics that a release without tiered storage has written.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, read, topics, wait};

use crate::RECOVERY_TIMEOUT;

/// The last `metadata.version` without tiered storage.
pub(crate) const LAST_WITHOUT: u32 = 6;
const ENABLE: &str = "remote.storage.enable=true";
/// The timestamp that asks for the local start offset, and the first version that has it.
const EARLIEST_LOCAL: i64 = -4;
const LIST_OFFSETS_VERSION: i16 = 8;

/// The settings, with TOML values, of a broker whose store is the directory `store`.
pub(crate) fn broker_settings(store: &Path) -> [(String, String); 3] {
    let url = format!("\"file://{}\"", store.display());
    [
        ("remote.log.storage.system.enable", "true"),
        ("remote.storage.url", url.as_str()),
        ("remote.log.manager.task.interval.ms", "100"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
}

/// Tiers a topic, so that it keeps no closed segment locally.
pub(crate) fn enable(cluster: &Cluster, topic: &str) -> Result<()> {
    let configs = [ENABLE, "local.retention.ms=0", "segment.ms=500"];
    let configs = configs.map(|config| ["--config", config]).concat();
    cluster.command(&[&["topic", "alter", topic][..], &configs[..]].concat())?;
    Ok(())
}

/// Waits until the leader of a partition has the records below `offset` only in the store.
pub(crate) async fn wait_until_dropped(
    cluster: &Cluster,
    (topic, partition): (&str, i32),
    offset: i64,
) -> Result<()> {
    let requested = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_timestamp(EARLIEST_LOCAL);
    let requested = ListOffsetsTopic::default()
        .with_name(read::topic_name(topic))
        .with_partitions(vec![requested]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![requested]);
    let what = format!("{topic}-{partition} to drop the records below offset {offset}");
    wait::until(&what, RECOVERY_TIMEOUT, async || {
        let leader = topics::leader_of(cluster, topic, partition).await?;
        let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
        let response = wire.call(&request, LIST_OFFSETS_VERSION).await?;
        let mut found = response.topics.iter().flat_map(|topic| &topic.partitions);
        let found = found.next().context("no partition in the response")?;
        ensure!(found.offset >= offset, "{found:?}");
        Ok(Some(()))
    })
    .await
}

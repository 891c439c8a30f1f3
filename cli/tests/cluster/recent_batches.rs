//! Consumers at the end of the log are served from the bytes that producers sent.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use tidelog_tests::broker::http_get;
use tidelog_tests::produce::{batch, produce};
use tidelog_tests::read::fetch;
use tidelog_tests::{Broker, segments, wait};

use super::RECOVERY_TIMEOUT;
use super::record_responses::{create_and_connect, start};

const TOPIC: &str = "followed";

async fn metric(broker: &Broker, name: &str) -> Result<u64> {
    let (_, page) = http_get(broker.http, "/metrics").await?;
    let prefix = format!("tidelog_{name} ");
    let value = page.lines().find_map(|line| line.strip_prefix(&prefix));
    Ok(value.context("the metric is missing")?.parse()?)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_the_log_is_served_from_memory_which_is_then_released() -> Result<()> {
    let cluster = start().await?;
    let broker = cluster.broker(1);
    let mut wire = create_and_connect(&cluster, TOPIC, &[]).await?;
    let records = batch([Bytes::from(vec![7; 20_000]), Bytes::from_static(b"last")])?;
    let mut fetched = Vec::new();
    // The broker keeps batches only once a consumer has read the end of the log.
    wait::until("a fetch from memory", RECOVERY_TIMEOUT, async || {
        let produced = produce(&mut wire, TOPIC, 0, records.clone()).await?;
        let read = fetch(&mut wire, TOPIC, 0, produced.base_offset).await?;
        fetched.extend(read.records.context("records")?);
        let bytes = metric(broker, "recent_batches_read_bytes_total").await?;
        Ok((bytes > 0).then_some(()))
    })
    .await?;
    let segment = segments::files(&segments::partition_dir(broker, TOPIC, 0))?.remove(0);
    ensure!(
        fetched == std::fs::read(segment)?,
        "the fetched batches differ from the segment"
    );
    wait::until("the memory is released", RECOVERY_TIMEOUT, async || {
        Ok((metric(broker, "recent_batches_bytes").await? == 0).then_some(()))
    })
    .await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn batches_that_the_leader_recompresses_are_not_kept() -> Result<()> {
    let cluster = start().await?;
    let mut wire = create_and_connect(&cluster, TOPIC, &[("compression.type", "lz4")]).await?;
    // A batch of this size is validated in a task of its own.
    let records = batch([Bytes::from(vec![7; 900_000])])?;
    for _ in 0..3 {
        let produced = produce(&mut wire, TOPIC, 0, records.clone()).await?;
        let read = fetch(&mut wire, TOPIC, 0, produced.base_offset).await?;
        ensure!(read.records.is_some_and(|records| !records.is_empty()));
        let kept = metric(cluster.broker(1), "recent_batches_bytes").await?;
        ensure!(kept == 0, "the broker keeps {kept} bytes");
    }
    Ok(())
}

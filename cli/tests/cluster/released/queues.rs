//! Partly consumed queues of an older release, and the latest release's example of a queue.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_client::{ShareConfig, ShareConsumer};
use tidelog_tests::Cluster;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::client_suite::released::released_queue;
use tokio::time::timeout;

use super::text;
use crate::RECOVERY_TIMEOUT;

const TOPIC: &str = "jobs";

/// The offset of a record, and its delivery count.
type Delivery = (i64, u16);

/// Each queue delivers exactly its remaining records, with the stored delivery counts, and its dead
/// letters can be redriven.
pub(super) async fn resume(cluster: &Cluster, queues: &Value) -> Result<()> {
    for queue in queues.as_array().context("queues")? {
        let name = text(&queue["queue"])?;
        let remaining: BTreeSet<Delivery> = serde_json::from_value(queue["remaining"].clone())?;
        let delivered = drain(cluster, &name, remaining.len()).await?;
        ensure!(delivered == remaining, "{name} delivered {delivered:?}");

        let dead_letters: Vec<i64> = serde_json::from_value(queue["dead_letters"].clone())?;
        if !dead_letters.is_empty() {
            cluster.command(&["queue", "redrive", &name, "--execute"])?;
            let redriven = drain(cluster, &name, dead_letters.len()).await?;
            let offsets = redriven.iter().map(|(offset, _)| offset);
            ensure!(offsets.eq(&dead_letters), "{name} redrove {redriven:?}");
        }
    }
    Ok(())
}

/// Acknowledges all records of a queue, whose depth must be `depth`.
async fn drain(cluster: &Cluster, queue: &str, depth: usize) -> Result<BTreeSet<Delivery>> {
    let described = cluster.command(&["queue", "describe", queue, "--output", "json"])?;
    let described: Value = serde_json::from_str(&described)?;
    ensure!(
        described["depth"] == depth,
        "expected depth {depth}: {described}"
    );
    let client = client(&cluster.bootstrap());
    let consumer = ShareConsumer::new(client, ShareConfig::new(queue), [TOPIC]).await?;
    let mut deliveries = BTreeSet::new();
    for _ in 0..depth {
        let job = timeout(RECOVERY_TIMEOUT, consumer.next()).await;
        let job = job.with_context(|| format!("{queue} delivered only {deliveries:?}"))??;
        deliveries.insert((job.offset, job.deliveries()));
        job.ack().await?;
    }
    consumer.close().await;
    Ok(deliveries)
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_released_queue_example_still_works() -> Result<()> {
    let cluster = Cluster::start().await?;
    timeout(RECOVERY_TIMEOUT, released_queue(&cluster.bootstrap())).await?
}

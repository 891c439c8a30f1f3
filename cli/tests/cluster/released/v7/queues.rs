//! Declared queues: priorities, a delay, a snapshot, and a subscription with a filter.

use anyhow::{Context, Result};
use tidelog_client::{DeclaredQueue, QueuePosition, ShareConfig, ShareConsumer};
use tidelog_tests::client_suite::ground::client;
use tokio::time::timeout;

use super::{Opened, STAGES};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;

async fn describe(opened: &Opened<'_>, name: &str) -> Result<DeclaredQueue> {
    let queue = opened.admin.describe_queue(name).await?;
    queue.with_context(|| format!("{name} is not declared"))
}

/// Acknowledges all ready records of a queue, and returns their values.
async fn drain(opened: &Opened<'_>, name: &str) -> Result<Vec<String>> {
    let queue = describe(opened, name).await?;
    let client = client(&opened.cluster.bootstrap());
    let consumer = ShareConsumer::new(client, ShareConfig::new(name), [&*queue.topic]).await?;
    let mut values = Vec::new();
    for _ in 0..queue.counts.context("counts")?.ready {
        let job = timeout(RECOVERY_TIMEOUT, consumer.next()).await??;
        values.push(String::from_utf8(
            job.value.clone().unwrap_or_default().into(),
        )?);
        job.ack().await?;
    }
    consumer.close().await;
    Ok(values)
}

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    for stage in STAGES {
        let tasks = format!("{stage}-tasks");
        let queue = describe(opened, &tasks).await?;
        same(
            queue.counts.map(|counts| (counts.ready, counts.delayed)),
            Some((2, 1)),
        )?;
        same(opened.run(&format!("queue take {tasks}"))?, "high\n")?;
        let saved = QueuePosition::Queue(format!("{stage}-saved"));
        opened.admin.seek_queue(&tasks, &saved).await?;
        let mut replayed = drain(opened, &tasks).await?;
        replayed.sort();
        same(replayed, ["high", "low", "second"])?;

        let subscription = format!("{stage}-eu");
        let queue = describe(opened, &subscription).await?;
        same(queue.filter.as_deref(), Some("region = 'eu'"))?;
        same(
            queue.settings.get("ordered").map(String::as_str),
            Some("true"),
        )?;
        same(drain(opened, &subscription).await?, ["tea"])?;
    }
    Ok(())
}

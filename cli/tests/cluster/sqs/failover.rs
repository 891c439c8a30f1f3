//! Leases, order and deduplication survive killed brokers.

use super::client::{arn, bodies};
use super::{cluster, connect};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use anyhow::Result;
use serde_json::json;
use tidelog_tests::read::end_offset;
use tidelog_tests::topics::leader_of;
use tidelog_tests::wait;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn killed_leaders_lose_repeat_and_reorder_nothing() -> Result<()> {
    let (mut cluster, q) = (cluster().await?, "jobs.fifo");
    let client = connect(&cluster, 1)?;
    client.create(q, json!({})).await?;
    let topic = client.create_topic("events.fifo").await?;
    client
        .subscribe(&topic, &arn(q), &[("RawMessageDelivery", "true")])
        .await?;
    let first = client.send(q, "a1").await?;
    client.send(q, "a2").await?;
    client.send(q, "a3").await?;
    client.take(q, 1).await?;
    let held = client.next(q).await?;

    let leader = leader_of(&cluster, q, 0).await?;
    let client = connect(&cluster, leader % 3 + 1)?;
    let (polled, _) = tokio::try_join!(client.next(q), async {
        client.attributes(q).await?;
        cluster.broker_mut(leader).kill()?;
        same(
            &client.send(q, "a1").await?["SequenceNumber"],
            &first["SequenceNumber"],
        )?;
        client.send(q, "b1").await
    })?;
    same(&polled["Body"], "b1")?;
    client.delete(q, &held).await?;
    same(bodies(&client.take(q, 1).await?), ["a3"])?;
    cluster.restart(leader).await?;

    let leader = leader_of(&cluster, "sns.events.fifo", 0).await?;
    let client = connect(&cluster, leader % 3 + 1)?;
    let events: Vec<_> = (0..20).map(|number| format!("c{number}")).collect();
    for event in &events[..10] {
        client.publish(&topic, event).await?;
    }
    cluster.broker_mut(leader).kill()?;
    for event in &events {
        client.publish(&topic, event).await?;
    }
    same(bodies(&client.take(q, 20).await?), events)?;
    let survivor = cluster.broker(leader % 3 + 1).kafka;
    wait::until("a log without duplicates", RECOVERY_TIMEOUT, async || {
        same(end_offset(survivor, "sns.events.fifo", 0).await?, 20).map(Some)
    })
    .await?;

    for id in (1..=3).filter(|id| *id != leader) {
        cluster.broker_mut(id).kill()?;
    }
    cluster.start_all().await?;
    client.until_counts(q, [0, 1, 0]).await?;
    client.delete(q, &polled).await?;
    client.publish(&topic, "b2").await?;
    same(bodies(&client.take(q, 1).await?), ["b2"])
}

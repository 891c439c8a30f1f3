//! Confirmed messages survive killed brokers, and settled ones do not return.

use super::client::refused;
use super::{cluster, connect, follower, same, with_queue};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Result, ensure};
use tidelog_amqp091::codec::method::*;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_only_delays_publishers_and_consumers() -> Result<()> {
    let mut cluster = cluster(3).await?;
    let mut publisher = with_queue(&cluster, "jobs", &[]).await?;
    let mut consumer = connect(&cluster, follower(&cluster, "jobs").await?).await?;
    let leader = topics::leader_of(&cluster, "jobs", 0).await?;
    consumer.prefetch(10, false).await?;
    consumer.consume("jobs", &[]).await?;
    publisher.call(ConfirmSelect::default()).await?;
    publisher.publish("jobs", &numbers(0..100)).await?;
    same(consumer.bodies(10).await?, numbers(0..10))?;
    publisher.publish("jobs", &numbers(100..300)).await?;
    cluster.broker_mut(leader).kill()?;
    publisher.publish("jobs", &numbers(300..400)).await?;
    ensure!(publisher.confirms(400).await?.is_empty());
    for first in (10..400).step_by(10) {
        consumer.ack(0, true).await?;
        same(consumer.bodies(10).await?, numbers(first..first + 10))?;
    }
    consumer.close().await?;
    same(publisher.drain("jobs").await?, numbers(390..400))
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn queues_and_bindings_survive_killing_all_brokers() -> Result<()> {
    let mut cluster = cluster(3).await?;
    let mut client = with_queue(&cluster, "kept", &[]).await?;
    client.bind("kept", "amq.topic", "a.*", &[]).await?;
    let exclusive = QueueDeclare {
        queue: "private".to_owned(),
        exclusive: true,
        ..Default::default()
    };
    client.declare_as(exclusive).await?;
    client.publish("kept", &numbers(0..5)).await?;
    client.prefetch(3, false).await?;
    client.consume("kept", &[]).await?;
    client.bodies(3).await?;
    client.cancel("kept").await?;
    client.ack(2, false).await?;
    same(client.count("kept").await?, 2)?;
    for id in 1..=3 {
        cluster.broker_mut(id).kill()?;
    }
    cluster.start_all().await?;
    let mut client = connect(&cluster, 1).await?;
    client
        .publish_to("amq.topic", "a.b", &Default::default(), "5")
        .await?;
    client.until_count("kept", 5).await?;
    same(client.drain("kept").await?, ["0", "2", "3", "4", "5"])?;
    let deleted = async || refused(client.count("private").await, "404").map(Some);
    wait::until("the exclusive queue's end", RECOVERY_TIMEOUT, deleted).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_broker_closes_connections_and_returns_their_messages() -> Result<()> {
    let mut cluster = cluster(3).await?;
    let mut client = with_queue(&cluster, "held", &[]).await?;
    let stopped = follower(&cluster, "held").await?;
    client.publish("held", &["1"]).await?;
    client.consume("held", &[]).await?;
    client.delivery().await?;
    let closed = tokio::spawn(async move { refused(client.next().await, "320") });
    cluster.broker_mut(stopped).stop().await?;
    closed.await??;
    same(
        connect(&cluster, stopped % 3 + 1)
            .await?
            .drain("held")
            .await?,
        ["1"],
    )
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_publishes_are_refused_together() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        // Half of the brokers have no quorum, but keep their clients, because the others have none either.
        brokers: 4,
        listeners: super::LISTENERS,
        settings: vec![("request.timeout.ms".to_owned(), "1000".to_owned())],
        ..ClusterOptions::default()
    })
    .await?;
    let connected = async || connect(&cluster, 1).await.map(Some);
    let mut client = wait::until("a connection", RECOVERY_TIMEOUT, connected).await?;
    client.call(ConfirmSelect::default()).await?;
    for id in [2, 3] {
        cluster.broker_mut(id).kill()?;
    }
    // Unroutable messages are confirmed while the broker trusts its catalog.
    let mut last = 0;
    wait::until("a refusal", RECOVERY_TIMEOUT, async || {
        client.publish("nowhere", &[""]).await?;
        last += 1;
        Ok(client.confirms(last).await?.pop())
    })
    .await?;
    // One after the other, these would take a quarter of an hour.
    client.publish("nowhere", &numbers(0..1000)).await?;
    let refusals = tokio::time::timeout(RECOVERY_TIMEOUT, client.confirms(last + 1000));
    same(refusals.await??.len(), 1000)
}

/// Found by `tidelog-jepsen run --workload amqp --faults pause,partition --stretch 5 --seed 3`.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_close_does_not_vouch_for_the_acknowledgement_of_a_returned_message() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        listeners: super::LISTENERS,
        settings: vec![("messaging.broker.timeout.ms".into(), "3000".into())],
        ..ClusterOptions::default()
    })
    .await?;
    connect(&cluster, 1).await?.declare("late", &[]).await?;
    let paused = follower(&cluster, "late").await?;
    let mut client = connect(&cluster, paused).await?;
    client.publish("late", &["1"]).await?;
    ensure!(client.get("late").await?.is_some());
    cluster.broker(paused).pause()?;
    let taken = async || connect(&cluster, paused % 3 + 1).await?.get("late").await;
    wait::until("the message's return", RECOVERY_TIMEOUT, taken).await?;
    client.ack(0, true).await?;
    client.send(ChannelClose::default()).await?;
    cluster.broker(paused).resume()?;
    let response = client.response().await;
    ensure!(response.is_err(), "{response:?}");
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_clients_of_a_killed_broker_take_up_their_work_without_its_timeout() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        listeners: super::LISTENERS,
        settings: vec![("messaging.broker.timeout.ms".into(), "3600000".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let mut active =
        with_queue(&cluster, "single", &[("x-single-active-consumer", "true")]).await?;
    let killed = follower(&cluster, "single").await?;
    let exclusive = || QueueDeclare {
        queue: "private".to_owned(),
        exclusive: true,
        ..Default::default()
    };
    active.declare_as(exclusive()).await?;
    active.consume("single", &[]).await?;
    let mut standby = connect(&cluster, killed % 3 + 1).await?;
    standby.consume("single", &[]).await?;
    cluster.broker_mut(killed).kill()?;
    let mut owner = connect(&cluster, killed % 3 + 1).await?;
    let declared = async || owner.declare_as(exclusive()).await.map(Some);
    wait::until("the exclusive queue", RECOVERY_TIMEOUT, declared).await?;
    standby.publish("single", &["next"]).await?;
    same(standby.bodies(1).await?, ["next"])
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_knows_an_idle_consumer_before_it_has_attached() -> Result<()> {
    let mut cluster = cluster(3).await?;
    let mut idle = with_queue(&cluster, "used", &[]).await?;
    idle.consume("used", &[]).await?;
    let leader = topics::leader_of(&cluster, "used", 0).await?;
    let mut other = connect(&cluster, 6 - leader - follower(&cluster, "used").await?).await?;
    cluster.broker_mut(leader).kill()?;
    let delete = QueueDelete {
        queue: "used".to_owned(),
        if_unused: true,
        ..Default::default()
    };
    refused(other.call(delete).await, "406")
}

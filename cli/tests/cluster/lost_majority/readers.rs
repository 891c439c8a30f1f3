//! The broker's own readers keep plain offsets, and must not skip the records that follow a lost tail.

use anyhow::{Result, ensure};
use tidelog_tests::{Cluster, ClusterOptions};

use super::recover_online;
use crate::amqp::client::Client as AmqpClient;
use crate::lost_disk::take_disk;
use crate::mqtt::client::{
    Client as _, clean, connect, message, numbers, persistent, retained, subscriber,
};
use crate::registry::{Registry, avro};

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn sessions_streams_and_the_registry_go_back_with_their_topics() -> Result<()> {
    let settings = [
        ("balance.enable", "false"),
        ("schema.registry.enable", "true"),
    ];
    let mut cluster = Cluster::start_with(ClusterOptions {
        brokers: 5,
        listeners: &["mqtt.listeners", "amqp.listeners"],
        settings: settings
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..ClusterOptions::default()
    })
    .await?;
    let registry = Registry::of(&cluster, 1);
    let mut stream = AmqpClient::connect(cluster.broker(1).listener("amqp.listeners")?).await?;
    stream
        .declare("history", &[("x-queue-type", "stream")])
        .await?;
    stream.prefetch(100, false).await?;
    stream
        .consume("history", &[("x-stream-offset", "first")])
        .await?;
    let mut away = subscriber(&cluster, 1, persistent("away"), "news", 1).await?;
    let mut present = subscriber(&cluster, 2, persistent("present"), "news", 1).await?;
    let mut writer = connect(&cluster, 1, clean("")).await?;
    writer.publish(retained("state", "kept")).await?;
    stream.publish("history", &["kept"]).await?;
    ensure!(stream.bodies(1).await? == ["kept"]);
    let kept_id = registry.register("kept", &avro("Kept", &[])).await?;
    cluster.command(&[
        "topic",
        "move",
        "__keyed_state",
        "--to",
        "1,2,3",
        "--wait",
        "60",
    ])?;
    for topic in ["mqtt", "history", "_schemas"] {
        cluster.command(&["topic", "move", topic, "--to", "4,5,3", "--wait", "60"])?;
    }

    cluster.broker_mut(3).kill()?;
    writer
        .publish_all(numbers(0..10).iter().map(|n| message("news", n, 1)))
        .await?;
    writer.publish(retained("state", "lost")).await?;
    stream.publish("history", &numbers(0..10)).await?;
    ensure!(stream.bodies(10).await? == numbers(0..10));
    ensure!(present.payloads(10).await? == numbers(0..10));
    ensure!(away.payloads(9).await? == numbers(0..9));
    // This delivery stays in flight.
    away.delivery().await?;
    away.disconnect().await?;
    let lost_id = registry.register("lost", &avro("Lost", &[])).await?;
    take_disk(&mut cluster, 4)?;
    take_disk(&mut cluster, 5)?;
    cluster.start_one(3)?;
    recover_online(&cluster, "4,5").await?;

    let mut writer = connect(&cluster, 1, clean("")).await?;
    writer.publish(retained("state", "new")).await?;
    writer
        .publish_all(numbers(20..23).iter().map(|n| message("news", n, 1)))
        .await?;
    ensure!(
        present.delivery().await.is_err(),
        "the broker has kept the connection"
    );
    for client_id in ["away", "present"] {
        let mut session = connect(&cluster, 2, persistent(client_id)).await?;
        ensure!(session.payloads(3).await? == numbers(20..23), "{client_id}");
    }
    let mut watcher = subscriber(&cluster, 2, clean(""), "state", 1).await?;
    ensure!(watcher.payloads(1).await? == ["new"]);
    stream.publish("history", &numbers(20..23)).await?;
    ensure!(stream.bodies(3).await? == numbers(20..23));
    let new_id = registry.register("new", &avro("New", &[])).await?;
    ensure!(kept_id < lost_id && lost_id < new_id, "{new_id}");
    ensure!(registry.get("/subjects").await? == serde_json::json!(["kept", "new"]));
    Ok(())
}

//! Settings that operators bring along from Kafka.

use crate::amqp::client::Client as Amqp;
use crate::redis::client as redis;
use anyhow::{Result, ensure};
use tidelog_amqp091::codec::method::QueueDelete;
use tidelog_client::{
    Admin, ConfigChange, ConfigResource, Consumer, ConsumerConfig, StartPosition,
};
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{Cluster, ClusterOptions, topics};

#[tokio::test(flavor = "multi_thread")]
async fn deletions_fetches_and_streams_groups_follow_their_settings() -> Result<()> {
    let settings = [
        ("delete.topic.enable", "false"),
        ("fetch.max.bytes", "1024"),
        ("socket.send.buffer.bytes", "102400"),
    ];
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners: &["amqp.listeners", "redis.listeners"],
        settings: settings
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..ClusterOptions::default()
    })
    .await?;
    let client = client(&cluster.bootstrap());
    topics::create(&cluster, "kept", 1, 1).await?;
    let reason = "delete.topic.enable";
    let names_setting = |error: anyhow::Error| error.to_string().contains(reason);
    ensure!(
        cluster
            .command(&["topic", "delete", "kept"])
            .is_err_and(names_setting)
    );
    let mut redis = redis::connect(&cluster, 1).await?;
    redis.fails("XADD stream * a b\nDEL stream", reason).await?;
    let mut amqp = Amqp::connect(cluster.broker(1).listener("amqp.listeners")?).await?;
    let delete = |queue: &str| QueueDelete {
        queue: queue.to_owned(),
        ..Default::default()
    };
    // The topic outlives a queue that was only declared on it.
    amqp.declare("kept", &[]).await?;
    amqp.call(delete("kept")).await?;
    amqp.declare("own", &[]).await?;
    ensure!(amqp.call(delete("own")).await.is_err_and(names_setting));

    for _ in 0..3 {
        redis
            .call(&format!("XADD kept * value {}", "x".repeat(2000)))
            .await?;
    }
    let mut consumer = Consumer::new(client.clone(), ConsumerConfig::default()).await?;
    consumer
        .assign([("kept", 0, StartPosition::Earliest)])
        .await?;
    ensure!(consumer.next().await?.records.len() == 1 && consumer.buffered_bytes() == 0);

    let (admin, group) = (
        Admin::new(client).await?,
        ConfigResource::Group("app".into()),
    );
    for (name, value, is_valid) in [
        ("acceptable.recovery.lag", "5", true),
        ("rack.aware.assignment.tags", "zone,rack", true),
        ("num.warmup.replicas", "20", true),
        ("num.warmup.replicas", "21", false),
        ("task.offset.interval.ms", "15000", true),
        ("task.offset.interval.ms", "14999", false),
    ] {
        let change = ConfigChange::Set(format!("streams.{name}"), value.into());
        let result = admin.alter_configs(&group, &[change], false).await;
        ensure!(result.is_ok() == is_valid, "{name}={value}: {result:?}");
    }
    Ok(())
}

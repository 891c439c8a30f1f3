//! Settings that operators bring along from Kafka.

use crate::amqp::client::Client as Amqp;
use crate::amqp::management::Api;
use crate::redis::client as redis;
use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_amqp091::codec::method::{ExchangeDelete, QueueDelete};
use tidelog_client::{
    Admin, ConfigChange, ConfigResource, Consumer, ConsumerConfig, StartPosition,
};
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{Cluster, ClusterOptions, topics};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Sends a request for the Service Bus topic `news`, and returns the response.
async fn administer(cluster: &Cluster, method: &str, body: &str) -> Result<String> {
    let (address, length) = (cluster.broker(1).listener("amqp.listeners")?, body.len());
    let request = format!(
        "{method} /news?api-version=2021-05 HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Authorization: SharedAccessSignature sr=x&sig=eA%3D%3D&se=9999999999&skn=dev\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    );
    let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
    stream.write_all(request.as_bytes()).await?;
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

async fn exchanges_stay_with_their_topics(cluster: &Cluster) -> Result<()> {
    let api = Api::of(cluster)?;
    let delayed = json!({"type": "x-delayed-message", "arguments": {"x-delayed-type": "direct"}});
    api.expect(201, "PUT vhosts/team", json!({})).await?;
    api.expect(201, "PUT exchanges/team/later", delayed).await?;
    api.status(400, "DELETE vhosts/team").await?;

    let topic = "<entry xmlns='http://www.w3.org/2005/Atom'><content type='application/xml'>\
         <TopicDescription xmlns='http://schemas.microsoft.com/netservices/2010/10/servicebus/connect'/>\
         </content></entry>";
    administer(cluster, "PUT", topic).await?;
    let response = administer(cluster, "DELETE", "").await?;
    ensure!(response.contains("delete.topic.enable"), "{response}");
    api.status(200, "GET exchanges/%2F/news").await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn deletions_fetches_and_streams_groups_follow_their_settings() -> Result<()> {
    let settings = [
        ("delete.topic.enable", "false"),
        ("fetch.max.bytes", "1024"),
        ("socket.send.buffer.bytes", "102400"),
    ];
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners: &[
            "amqp.listeners",
            "amqp.management.listeners",
            "redis.listeners",
        ],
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
    let mut amqp = Amqp::connect(cluster.broker(1).listener("amqp.listeners")?).await?;
    amqp.exchange(
        "later",
        "x-delayed-message",
        &[("x-delayed-type", "direct")],
    )
    .await?;
    let delete = ExchangeDelete {
        exchange: "later".to_owned(),
        ..Default::default()
    };
    ensure!(amqp.call(delete).await.is_err_and(names_setting));
    exchanges_stay_with_their_topics(&cluster).await?;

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

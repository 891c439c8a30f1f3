//! Client-supplied text is escaped in the broker log and in the audit log.

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use serde_json::Value;
use tidelog_tests::Cluster;
use tidelog_tests::cluster::ClusterOptions;
use tidelog_tests::wire::Wire;

use super::RECOVERY_TIMEOUT;

const FORGED: &str = "2026-01-01T00:00:00.000000Z  INFO forged";

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_name_cannot_forge_a_log_line() -> Result<()> {
    let authorizer = "'org.apache.kafka.metadata.authorizer.StandardAuthorizer'";
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![("authorizer.class.name".to_owned(), authorizer.to_owned())],
        ..ClusterOptions::default()
    })
    .await?;
    let broker = cluster.broker(1);
    let name = format!("a\n{FORGED}\r\u{1b}[2J\u{2028}");
    let topic = TopicProduceData::default()
        .with_name(TopicName(name.clone().into()))
        .with_partition_data(vec![PartitionProduceData::default()]);
    // With acks=0 the error cannot be sent, so the broker logs it and closes the connection.
    let request = ProduceRequest::default().with_topic_data(vec![topic]);
    let mut client = Wire::connect(broker.kafka).await?;
    let (_, frame) = client.encode(&request.with_acks(0), 9)?;
    client.send_frame(&frame).await?;
    ensure!(client.receive_frame().await?.is_none());

    let has_both = |log: &str| log.matches(FORGED).count() >= 2 && log.ends_with('\n');
    let log = broker
        .wait_until_log("the error and the denial", RECOVERY_TIMEOUT, has_both)
        .await?;
    ensure!(!log.lines().any(|line| line.starts_with(FORGED)), "{log}");
    ensure!(!log.contains(['\r', '\u{1b}', '\u{2028}']), "{log:?}");
    // The audit event is still valid JSON and contains the exact name.
    let (_, event) = log
        .split_once("tidelog_broker::audit: ")
        .context("an event")?;
    let event: Value = serde_json::from_str(event.lines().next().context("a line")?)?;
    ensure!(event["name"] == name, "{event}");
    Ok(())
}

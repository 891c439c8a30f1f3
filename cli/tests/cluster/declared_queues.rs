//! Declared queues over the Kafka port, without an AMQP listener.

use super::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;
use tidelog_client::{
    Admin, ClientConfig, Job, Producer, ProducerConfig, QueueSettings, Record, ShareConfig,
    ShareConsumer,
};
use tidelog_tests::Cluster;
use tokio::time::timeout;

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn commands_create_fill_purge_and_delete_a_queue() -> Result<()> {
    let cluster = Cluster::start().await?;
    let arguments =
        |line: &'static str| Vec::from_iter(["queue"].into_iter().chain(line.split(' ')));
    let run = |line| cluster.command(&arguments(line));
    let fails = |line, reason: &str| {
        let error = cluster.failing_command(&arguments(line))?;
        ensure!(error.contains(reason), "{line}: {error}");
        Ok(())
    };
    let describe = || -> Result<Value> {
        let described: Value = serde_json::from_str(&run("describe jobs --json")?)?;
        Ok(described["declared"].clone())
    };
    fails("send jobs a", "queue create")?;
    assert_eq!(run("create jobs --ttl 1h")?, "created queue jobs\n");
    assert_eq!(run("create jobs --ttl 1h")?, "kept queue jobs\n");
    fails("create jobs", "other settings")?;
    fails("send jobs a --priority 1", "--max-priority")?;
    fails("alter jobs --config delay=1", "delay.ms")?;
    run("alter jobs --max-priority 9 --delete-config message.ttl.ms")?;
    run("send jobs later --delay 1h --priority 9")?;
    run("send jobs low lower")?;
    run("send jobs high --priority 5")?;
    let queue = describe()?;
    assert_eq!(queue["settings"], json!({"max.priority": "9"}));
    assert_eq!((&queue["ready"], &queue["delayed"]), (&json!(3), &json!(1)));
    assert!(run("list")?.contains("jobs"));
    assert_eq!(run("take jobs -n 2")?, "high\nlow\n");
    assert!(run("describe jobs")?.contains("max.priority=9"));
    fails("delete jobs --if-empty", "not empty")?;
    run("purge jobs")?;
    run("delete jobs --if-empty")?;
    fails("purge jobs", "not declared")
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_share_consumer_gets_ordered_groups_and_no_expired_record() -> Result<()> {
    let cluster = Cluster::start().await?;
    let client = ClientConfig::new(&cluster.bootstrap());
    let admin = Admin::new(client.clone()).await?;
    let ordered = QueueSettings::default().with_ordered(true);
    admin.create_queue("orders", 1, &ordered).await?;
    let producer = Producer::new(client.clone(), ProducerConfig::default()).await?;
    let record =
        |key: &'static str, value: &'static str| Record::new("orders", value).with_key(key);
    for record in [
        record("c", "expired").with_ttl(Duration::from_millis(1)),
        record("d", "later").with_delay(Duration::from_secs(3600)),
        record("a", "a1"),
        record("a", "a2"),
        record("b", "b1"),
    ] {
        producer.send(record).await?.await?;
    }
    let consumer = ShareConsumer::new(client, ShareConfig::new("orders"), ["orders"]).await?;
    let next = async |expected: &str| -> Result<Job> {
        let job = timeout(RECOVERY_TIMEOUT, consumer.next()).await??;
        let value = job.value.clone().context("a value")?;
        ensure!(value == expected, "expected {expected}, got {value:?}");
        Ok(job)
    };
    let first = next("a1").await?;
    let second = next("b1").await?;
    first.ack().await?;
    second.ack().await?;
    next("a2").await?.ack().await?;
    consumer.close().await;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn commands_subscribe_with_a_filter_and_return_to_a_snapshot() -> Result<()> {
    let cluster = Cluster::start().await?;
    let arguments =
        |line: &'static str| Vec::from_iter(["queue"].into_iter().chain(line.split(' ')));
    let run = |line| cluster.command(&arguments(line));
    let fails = |line, reason: &str| {
        let error = cluster.failing_command(&arguments(line))?;
        ensure!(error.contains(reason), "{line}: {error}");
        Ok(())
    };
    fails("create eu --topic orders", "no topic 'orders'")?;
    run("create orders")?;
    run("send orders early -H region=eu")?;
    fails("create eu --topic orders --filter region=", "position 8")?;
    run("create eu --topic orders --filter region='eu'")?;
    fails("create eu --topic orders", "other settings")?;
    fails("send eu a", "subscription")?;
    run("send orders abroad -H region=us")?;
    run("send orders a b -H region=eu")?;
    assert!(run("describe eu")?.contains("region='eu'"));
    assert_eq!(run("take eu -n 1")?, "a\n");
    run("snapshot eu before")?;
    fails("snapshot eu before", "exists already")?;
    assert_eq!(run("take eu -n 1")?, "b\n");
    run("seek eu --to-snapshot before")?;
    assert_eq!(run("take eu -n 1")?, "b\n");
    // The queue's progress is not that of its Kafka consumers.
    run("take orders -n 4")?;
    let refusal = cluster.failing_command(&["group", "delete", "orders"])?;
    ensure!(refusal.contains("keeps its progress"), "{refusal}");
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    admin.delete_group("orders").await?;
    assert!(run("describe orders")?.contains("waiting       0"));
    // The topic outlives its queue while it has subscriptions.
    run("delete orders")?;
    run("seek eu --to 1h")?;
    assert_eq!(run("take eu -n 3")?, "early\na\nb\n");
    run("delete eu")?;
    run("delete before")?;
    ensure!(!cluster.command(&["topic", "list"])?.contains("orders"));
    fails("seek eu --to latest", "not declared")
}

//! Backups, links and exports are complete, or fail.

mod backups;
#[cfg(feature = "amqp")]
mod definitions;
#[cfg(feature = "link")]
mod links;
#[cfg(feature = "link")]
mod moves;

use anyhow::{Result, ensure};
use tidelog_client::{Admin, ClientConfig, Producer, ProducerConfig, Record};
use tidelog_tests::{Cluster, ClusterOptions};
use tidelog_values::clock::now_ms;

const DAY_MS: i64 = 86_400_000;
/// With these, a resource is open until an ACL names it.
const AUTHORIZER: [(&str, &str); 2] = [
    (
        "authorizer.class.name",
        "'org.apache.kafka.metadata.authorizer.StandardAuthorizer'",
    ),
    ("allow.everyone.if.no.acl.found", "true"),
];

/// `settings` have values in TOML.
fn brokers(brokers: i32, settings: &[(&str, &str)]) -> ClusterOptions {
    let all = [("offsets.topic.num.partitions", "1")]
        .iter()
        .chain(settings);
    ClusterOptions {
        brokers,
        settings: all
            .map(|&(name, value)| (name.into(), value.into()))
            .collect(),
        ..ClusterOptions::default()
    }
}

fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.command(&Vec::from_iter(line.split(' ')))
}

fn refuses(cluster: &Cluster, line: &str, expected: &str) -> Result<()> {
    let error = cluster.failing_command(&Vec::from_iter(line.split(' ')))?;
    ensure!(error.contains(expected), "{line}: {error}");
    Ok(())
}

async fn admin(cluster: &Cluster) -> Result<Admin> {
    Ok(Admin::new(ClientConfig::new(&cluster.bootstrap())).await?)
}

async fn has_topic(cluster: &Cluster, name: &str) -> Result<bool> {
    let topics = admin(cluster).await?.list_topics().await?;
    Ok(topics.iter().any(|topic| topic.name == name))
}

/// Writes six records that are 30 days old. They have three keys, and the last one is a tombstone.
async fn write_old_records(cluster: &Cluster, topic: &str) -> Result<()> {
    let client = ClientConfig::new(&cluster.bootstrap());
    let producer = Producer::new(client, ProducerConfig::default()).await?;
    for number in 0..6 {
        let mut record = Record::new(topic, number.to_string())
            .with_key(format!("k{}", number % 3))
            .with_timestamp_ms(now_ms() - 30 * DAY_MS);
        record.value.take_if(|_| number == 5);
        producer.send(record).await?;
    }
    Ok(producer.close().await?)
}

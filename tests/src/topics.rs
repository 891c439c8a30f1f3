//! Creates topics and looks up their leaders.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DeleteTopicsRequest, MetadataRequest, MetadataResponse};
use krafka::Kafka;
use krafka::admin::{CreateTopicsOptions, NewTopic};

use crate::broker::{Broker, BrokerId};
use crate::cluster::Cluster;
use crate::load::connect_with;
use crate::read::topic_name;
use crate::wait;
use crate::wire::Wire;

const METADATA_VERSION: i16 = 9;
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates a topic and waits until every running broker reports a leader of every partition.
///
/// # Errors
/// Fails if the cluster rejects the topic or a partition gets no leader.
pub async fn create(cluster: &Cluster, topic: &str, partitions: i32, replicas: i16) -> Result<()> {
    create_without_waiting(
        // Hundreds of partitions take a while on a busy machine.
        &connect_with(&cluster.bootstrap(), LEADER_TIMEOUT).await?,
        topic,
        partitions,
        replicas,
    )
    .await?;
    let brokers = cluster.brokers.iter();
    for broker in brokers.filter(|broker| broker.is_started() && !broker.is_paused()) {
        let what = format!("broker {} to know all leaders of {topic}", broker.id);
        wait::until(&what, LEADER_TIMEOUT, async || {
            let known = leaders(cluster, broker.id, topic).await?;
            Ok((i32::try_from(known.len())? == partitions).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// Creates a topic without waiting for its partitions to have leaders.
///
/// # Errors
/// Fails if the cluster rejects the topic.
pub async fn create_without_waiting(
    kafka: &Kafka,
    topic: &str,
    partitions: i32,
    replicas: i16,
) -> Result<()> {
    let new_topic = NewTopic::new(topic, partitions, replicas)?;
    let mut results = kafka
        .admin()
        .create_topics([new_topic], CreateTopicsOptions::default())
        .await?;
    results.remove(topic).context("a result for the topic")??;
    Ok(())
}

/// Deletes a topic through one broker.
///
/// # Errors
/// Fails if the broker rejects the request.
pub async fn delete(cluster: &Cluster, target: BrokerId, topic: &str) -> Result<()> {
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic_name(topic)])
        .with_timeout_ms(10_000);
    let mut wire = Wire::connect(cluster.broker(target).kafka).await?;
    let response = wire.call(&request, 5).await?;
    let error = response.responses[0].error_code;
    ensure!(
        error == 0,
        "broker {target} failed to delete {topic}: error {error}"
    );
    Ok(())
}

/// Fetches the metadata of one topic from one broker.
///
/// # Errors
/// Fails if the broker does not respond.
pub async fn metadata(
    cluster: &Cluster,
    broker: BrokerId,
    topic: &str,
) -> Result<MetadataResponse> {
    let target = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![target]))
        .with_allow_auto_topic_creation(false);
    Wire::connect(cluster.broker(broker).kafka)
        .await?
        .call(&request, METADATA_VERSION)
        .await
}

/// The leader of each partition according to one broker. Partitions without a leader are omitted.
///
/// # Errors
/// Fails if the broker does not respond.
pub async fn leaders(
    cluster: &Cluster,
    broker: BrokerId,
    topic: &str,
) -> Result<BTreeMap<i32, BrokerId>> {
    let response = metadata(cluster, broker, topic).await?;
    let partitions = response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions);
    let led = partitions.filter(|partition| partition.leader_id.0 >= 0);
    Ok(led
        .map(|partition| (partition.partition_index, partition.leader_id.0))
        .collect())
}

/// The leader of a partition according to any running broker.
///
/// # Errors
/// Fails if there is no leader within 30 seconds.
pub async fn leader_of(cluster: &Cluster, topic: &str, partition: i32) -> Result<BrokerId> {
    let what = format!("a leader of {topic}-{partition}");
    wait::until(&what, LEADER_TIMEOUT, async || {
        let responds = |broker: &&Broker| broker.is_started() && !broker.is_paused();
        for broker in cluster.brokers.iter().filter(responds) {
            // The broker may just have been killed. The others can respond too.
            let Ok(known) = leaders(cluster, broker.id, topic).await else {
                continue;
            };
            if let Some(leader) = known.get(&partition) {
                return Ok(Some(*leader));
            }
        }
        Ok(None)
    })
    .await
}

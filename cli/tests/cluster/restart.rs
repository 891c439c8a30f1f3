//! Brokers restart with their existing data.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{CreateTopicsRequest, MetadataRequest};
use tidelog_tests::load::Load;
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;
use tidelog_tests::{BrokerId, Cluster, topics, wait};

use super::reassignment::{self, PARTITIONS, TOPIC, has_partition_dir};
use super::{RECOVERY_TIMEOUT, verify_topic_history};

/// A topic that is deleted and recreated while a broker is down.
const RECREATED: &str = "twice";

/// Returns a broker's metadata for `topics`.
async fn topic_metadata(wire: &mut Wire, topics: &[&str]) -> Result<Vec<MetadataResponseTopic>> {
    let requested = topics.iter().map(|name| topic_name(name));
    let requested = requested.map(|name| MetadataRequestTopic::default().with_name(Some(name)));
    let request = MetadataRequest::default()
        .with_topics(Some(requested.collect()))
        .with_allow_auto_topic_creation(false);
    Ok(wire.call(&request, 12).await?.topics)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_cluster_starts_again_with_its_data() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "stopped";
    topics::create(&cluster, topic, 2, 3).await?;
    let load = Load::start(&cluster.bootstrap(), topic, 2).await?;
    load.wait_for_acks(1_000, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    for broker in &mut cluster.brokers {
        broker.stop().await?;
    }
    cluster.start_all().await?;
    verify_topic_history(&cluster, topic, 2, written.history).await?;
    Ok(())
}

/// Each broker is restarted cleanly under load, and the producer sees no error.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_loses_no_request() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "rolling";
    topics::create(&cluster, topic, 3, 3).await?;
    let load = Load::start(&cluster.bootstrap(), topic, 3).await?;
    for id in 1..=3 {
        load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
        cluster.broker_mut(id).stop().await?;
        load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
        cluster.restart(id).await?;
    }
    let written = load.finish().await?;
    verify_topic_history(&cluster, topic, 3, written.history).await?;
    Ok(())
}

/// A restarted broker must serve current metadata from the moment it listens: a recreated topic has
/// its new ID, and a topic created during the downtime can be deleted.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_broker_knows_topics_created_while_it_was_down() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, RECREATED, 1, 3).await?;
    for round in 0..3 {
        let topic = format!("made-meanwhile-{round}");
        let restarted = round + 1;
        cluster.broker_mut(restarted).kill()?;
        topics::create(&cluster, &topic, 1, 3).await?;
        let other = restarted % 3 + 1;
        let mut wire = Wire::connect(cluster.broker(other).kafka).await?;
        let before = topic_metadata(&mut wire, &[RECREATED]).await?[0].topic_id;
        topics::delete(&cluster, other, RECREATED).await?;
        topics::create(&cluster, RECREATED, 1, 3).await?;
        let recreated_id = wait::until("the new topic's id", RECOVERY_TIMEOUT, async || {
            let described = topic_metadata(&mut wire, &[RECREATED]).await?;
            let id = described[0].topic_id;
            Ok((described[0].error_code == 0 && id != before).then_some(id))
        })
        .await?;
        // At first no peer responds to the restarted broker.
        let others: Vec<BrokerId> = (1..=3).filter(|id| *id != restarted).collect();
        for id in &others {
            cluster.broker(*id).pause()?;
        }
        cluster.start_one(restarted)?;
        let address = cluster.broker(restarted).kafka;
        let mut wire = wait::until("the broker listens", RECOVERY_TIMEOUT, async || {
            Ok(Some(Wire::connect(address).await?))
        })
        .await?;
        let deleted = topics::delete(&cluster, restarted, &topic);
        let wake = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            others
                .iter()
                .try_for_each(|id| cluster.broker(*id).resume())
        };
        let (deleted, woken) = tokio::join!(deleted, wake);
        woken?;
        deleted?;
        let id = topic_metadata(&mut wire, &[RECREATED]).await?[0].topic_id;
        ensure!(
            id == recreated_id,
            "broker {restarted} reports a stale topic ID"
        );
        cluster
            .broker_mut(restarted)
            .wait_ready(RECOVERY_TIMEOUT)
            .await?;
    }
    Ok(())
}

/// A broker starts with the metadata of its last checkpoint, in which it is the only initial
/// replica of a partition that has since been reassigned. It must not bootstrap a second Raft group
/// beside the replica that has the records, even if it has received the current metadata by the
/// time it opens that partition.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn stale_metadata_does_not_recreate_a_reassigned_replica() -> Result<()> {
    let mut cluster = reassignment::start().await?;
    // Topics are opened in name order, so this large topic delays the opening of the other.
    topics::create(&cluster, "before", 300, 3).await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 1).await?;
    let assignment = wait::until("the topic at broker 3", RECOVERY_TIMEOUT, async || {
        let assignment = reassignment::replicas(&cluster, 3).await?;
        Ok((!assignment.is_empty()).then_some(assignment))
    })
    .await?;
    let alone = assignment
        .into_iter()
        .find(|(_, replicas)| replicas == &[3]);
    let (partition, _) = alone.context("a partition at broker 3")?;
    cluster.broker_mut(3).stop().await?;
    cluster.restart(3).await?;

    let target = [(partition, Some(vec![1]))];
    let codes = reassignment::reassign_topic(&cluster, 1, TOPIC, &target).await?;
    ensure!(codes == [0], "{codes:?}");
    // If the broker crashes before it logs the removal, it may recover the replica and remove it
    // again.
    cluster
        .broker(3)
        .wait_for_log("after its reassignment")
        .await?;
    ensure!(
        !has_partition_dir(&cluster, 3, partition),
        "the partition directory still exists"
    );

    cluster.broker_mut(3).kill()?;
    cluster.restart(3).await?;
    ensure!(
        !has_partition_dir(&cluster, 3, partition),
        "the replica was recreated"
    );
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    reassignment::check_history(&cluster, 1, written.history).await
}

/// Startup removes the directories that a crash left of a deleted topic, even if the journal has no
/// record of them.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn startup_removes_leftover_dirs_of_deleted_topics() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    for topic in ["gone", RECREATED] {
        topics::create(&cluster, topic, 1, 3).await?;
        topics::delete(&cluster, 1, topic).await?;
    }
    topics::create(&cluster, RECREATED, 1, 3).await?;
    let partitions = cluster.broker(2).data_dir.join("partitions");
    let dir_exists = |dir: &str| partitions.join(dir).exists();
    wait::until("the replicas", RECOVERY_TIMEOUT, async || {
        let settled = dir_exists("twice-0") && !dir_exists("gone-0");
        Ok(settled.then_some(()))
    })
    .await?;
    cluster.broker_mut(2).stop().await?;
    for dir in ["gone-0", "foreign-0"] {
        std::fs::create_dir(partitions.join(dir))?;
        std::fs::write(partitions.join(dir).join("left"), "behind")?;
    }
    cluster.restart(2).await?;
    wait::until("the removal", RECOVERY_TIMEOUT, async || {
        Ok((!dir_exists("gone-0")).then_some(()))
    })
    .await?;
    ensure!(dir_exists("twice-0") && dir_exists("foreign-0"));
    Ok(())
}

/// An isolated broker cannot know whether a topic in its stale metadata still exists, so it must
/// not respond to CreateTopics with TOPIC_ALREADY_EXISTS.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_broker_does_not_report_a_deleted_topic_as_existing() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, RECREATED, 1, 3).await?;
    cluster.broker_mut(3).stop().await?;
    cluster.restart(3).await?;
    // The broker's stored metadata now includes the topic.
    cluster.broker_mut(3).kill()?;
    let create = CreateTopicsRequest::default()
        .with_topics(vec![
            CreatableTopic::default()
                .with_name(topic_name(RECREATED))
                .with_num_partitions(1)
                .with_replication_factor(3),
        ])
        .with_timeout_ms(10_000);
    let try_create = async |cluster: &Cluster| {
        let mut wire = Wire::connect(cluster.broker(3).kafka).await?;
        Ok::<i16, anyhow::Error>(wire.call(&create, 5).await?.topics[0].error_code)
    };
    let exists = ResponseError::TopicAlreadyExists.code();
    topics::delete(&cluster, 1, RECREATED).await?;
    for id in [1, 2] {
        cluster.broker(id).pause()?;
    }
    cluster.start_one(3)?;
    let address = cluster.broker(3).kafka;
    wait::until("the broker listens", RECOVERY_TIMEOUT, async || {
        Ok(Some(Wire::connect(address).await?))
    })
    .await?;
    let code = try_create(&cluster).await?;
    ensure!(code == ResponseError::NotController.code(), "error {code}");
    for id in [1, 2] {
        cluster.broker(id).resume()?;
    }
    let code = wait::until("the new topic", RECOVERY_TIMEOUT, async || {
        let code = try_create(&cluster).await?;
        Ok([0, exists].contains(&code).then_some(code))
    })
    .await?;
    ensure!(code == 0, "broker 3 reports a deleted topic as existing");
    Ok(())
}

/// A broker with stale metadata must not respond to DeleteTopics with an unknown-topic error if the
/// topic has since been recreated. Found by `tidelog-jepsen run --minutes 30 --seed 205`, where the
/// broker had only been paused.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_stale_metadata_deletes_the_recreated_topic() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, RECREATED, 1, 3).await?;
    cluster.broker_mut(3).stop().await?;
    cluster.restart(3).await?;
    // The broker's stored metadata now includes the topic.
    cluster.broker_mut(3).kill()?;
    topics::delete(&cluster, 1, RECREATED).await?;
    topics::create(&cluster, RECREATED, 1, 3).await?;
    for id in [1, 2] {
        cluster.broker(id).pause()?;
    }
    cluster.start_one(3)?;
    let address = cluster.broker(3).kafka;
    wait::until("the broker listens", RECOVERY_TIMEOUT, async || {
        Ok(Some(Wire::connect(address).await?))
    })
    .await?;
    let wake = async {
        // After waiting 5 s for its peers, the broker starts with its stored metadata.
        tokio::time::sleep(Duration::from_secs(7)).await;
        [1, 2]
            .into_iter()
            .try_for_each(|id| cluster.broker(id).resume())
    };
    let (deleted, woken) = tokio::join!(topics::delete(&cluster, 3, RECREATED), wake);
    woken?;
    deleted?;
    let mut wire = Wire::connect(address).await?;
    let code = topic_metadata(&mut wire, &[RECREATED]).await?[0].error_code;
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    ensure!(code == unknown, "error {code}");
    Ok(())
}

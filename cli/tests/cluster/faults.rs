//! Brokers are killed and paused while an idempotent producer writes. Every broker must have each
//! acknowledged record exactly once, in order, at the acknowledged offset.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use tidelog_tests::load::Load;
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, topics, wait};

use super::{RECOVERY_TIMEOUT, verify_topic_history};

const PARTITIONS: i32 = 3;

/// Records to acknowledge before and after each fault: enough that batches are in flight when it
/// occurs.
const STEP: u64 = 500;

#[tokio::test(flavor = "multi_thread")]
async fn killing_a_leader_loses_and_duplicates_nothing() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "leader-killed";
    topics::create(&cluster, topic, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), topic, PARTITIONS).await?;
    for round in 0..3 {
        load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
        let leader = topics::leader_of(&cluster, topic, round % PARTITIONS).await?;
        cluster.broker_mut(leader).kill()?;
        load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
        cluster.restart(leader).await?;
    }
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    verify_topic_history(&cluster, topic, PARTITIONS, written.history).await?;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn killing_a_follower_loses_and_duplicates_nothing() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "follower-killed";
    topics::create(&cluster, topic, 1, 3).await?;
    let load = Load::start(&cluster.bootstrap(), topic, 1).await?;
    for _ in 0..3 {
        load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
        let leader = topics::leader_of(&cluster, topic, 0).await?;
        let follower = leader % 3 + 1;
        cluster.broker_mut(follower).kill()?;
        load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
        cluster.restart(follower).await?;
    }
    let written = load.finish().await?;
    verify_topic_history(&cluster, topic, 1, written.history).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn killing_all_brokers_loses_and_duplicates_nothing() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "all-killed";
    topics::create(&cluster, topic, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), topic, PARTITIONS).await?;
    for _ in 0..2 {
        load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
        for broker in &mut cluster.brokers {
            broker.kill()?;
        }
        cluster.start_all().await?;
        load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    }
    let written = load.finish().await?;
    verify_topic_history(&cluster, topic, PARTITIONS, written.history).await?;
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn resuming_a_paused_leader_loses_and_duplicates_nothing() -> Result<()> {
    let cluster = Cluster::start().await?;
    let topic = "paused";
    topics::create(&cluster, topic, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), topic, PARTITIONS).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    cluster.broker(leader).pause()?;
    // The failover is complete when the other brokers report new leaders and writes continue.
    let witness = leader % 3 + 1;
    wait::until(
        "a leader other than the paused broker",
        RECOVERY_TIMEOUT,
        async || {
            let now = topics::leaders(&cluster, witness, topic).await?;
            Ok((now.len() == 3 && now.values().all(|id| *id != leader)).then_some(()))
        },
    )
    .await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    cluster.broker(leader).resume()?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    verify_topic_history(&cluster, topic, PARTITIONS, written.history).await?;
    Ok(())
}

/// Only the leader knows a partition's end offset, and a leader that has lost contact with its
/// followers may have been replaced. Regression test for broker simulation seed 4172, where an
/// isolated leader reported an end offset below what its successor had acknowledged.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_does_not_report_the_end_offset() -> Result<()> {
    let cluster = Cluster::start().await?;
    let topic = "ended";
    topics::create(&cluster, topic, 1, 3).await?;
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let mut list_offset = async |timestamp: i64| {
        let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
        let query = ListOffsetsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition]);
        // If handled sequentially, the 400 ms waits of these entries would exceed the call's
        // timeout.
        let request = ListOffsetsRequest::default().with_topics(vec![query; 200]);
        let mut response = wire.call(&request, 7).await?;
        anyhow::Ok(response.topics.remove(0).partitions.remove(0))
    };
    wait::until("the end offset", RECOVERY_TIMEOUT, async || {
        let latest = list_offset(-1).await?;
        Ok((latest.error_code == 0 && latest.offset == 0).then_some(()))
    })
    .await?;
    let others = (1..=3).filter(|id| *id != leader);
    for id in others.clone() {
        cluster.broker(id).pause()?;
    }
    // The lease from the followers' last responses remains valid for a moment.
    tokio::time::sleep(Duration::from_secs(1)).await;
    for end in [-1, -3, 1] {
        let result = list_offset(end).await?;
        ensure!(
            result.error_code == ResponseError::NotLeaderOrFollower.code() && result.offset == -1,
            "{end}: {result:?}"
        );
    }
    let earliest = list_offset(-2).await?;
    ensure!(
        (earliest.error_code, earliest.offset) == (0, 0),
        "{earliest:?}"
    );
    for id in others {
        cluster.broker(id).resume()?;
    }
    wait::until(
        "the end offset after the followers resume",
        RECOVERY_TIMEOUT,
        async || Ok((list_offset(-1).await?.error_code == 0).then_some(())),
    )
    .await
}

/// After each `kill -9` of a leader, a real client's writes are acknowledged again. The times are only
/// printed, for the benchmarks.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn writes_resume_after_each_leader_kill() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "failover";
    topics::create(&cluster, topic, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), topic, PARTITIONS).await?;
    let mut pauses = Vec::new();
    for round in 0..6 {
        let partition = round % PARTITIONS;
        load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
        let leader = topics::leader_of(&cluster, topic, partition).await?;
        let killed_at = Instant::now();
        cluster.broker_mut(leader).kill()?;
        // Acknowledgements in flight when the leader died arrive immediately. Measure the first one
        // from its successor.
        wait::until("a new leader", RECOVERY_TIMEOUT, async || {
            let witness = leader % 3 + 1;
            let now = topics::leaders(&cluster, witness, topic).await?;
            Ok(now
                .get(&partition)
                .is_some_and(|id| *id != leader)
                .then_some(()))
        })
        .await?;
        let elected_at = Instant::now();
        let acked_at = wait::until("a write acknowledged", RECOVERY_TIMEOUT, async || {
            Ok(load.first_ack_after(partition, elected_at))
        })
        .await?;
        pauses.push(acked_at - killed_at);
        cluster.restart(leader).await?;
    }
    load.finish().await?;
    pauses.sort_unstable();
    println!("from kill to the next acknowledged write: {pauses:?}");
    Ok(())
}

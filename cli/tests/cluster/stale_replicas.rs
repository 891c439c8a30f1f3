//! A replica that may lack acknowledged records never reports the end of the partition to a
//! consumer.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{FetchRequest, OffsetForLeaderEpochRequest};
use tidelog_tests::broker::BrokerId;
use tidelog_tests::produce::{batch, produce};
use tidelog_tests::read::{fetch, topic_name};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, topics, wait};

use super::RECOVERY_TIMEOUT;

const TOPIC: &str = "ends";
const PARTITIONS: i32 = 6;
const VERSION: i16 = 4;

/// Appends a record to every partition through one of `brokers`.
async fn append_to_all(cluster: &Cluster, brokers: &[BrokerId]) -> Result<()> {
    for partition in 0..PARTITIONS {
        wait::until("an acknowledgement", RECOVERY_TIMEOUT, async || {
            for broker in brokers {
                let mut wire = Wire::connect(cluster.broker(*broker).kafka).await?;
                let batch = batch([Bytes::from_static(b"0")])?;
                if produce(&mut wire, TOPIC, partition, batch)
                    .await?
                    .error_code
                    == 0
                {
                    return Ok(Some(()));
                }
            }
            Ok(None)
        })
        .await?;
    }
    Ok(())
}

/// Waits until the broker reports the end offset of a non-empty partition, and returns it.
async fn reported_end(wire: &mut Wire, partition: i32) -> Result<i64> {
    wait::until("the end of the partition", RECOVERY_TIMEOUT, async || {
        let end = fetch(wire, TOPIC, partition, 0).await?.high_watermark;
        let at_end = fetch(wire, TOPIC, partition, end.max(0)).await?;
        let is_end = end > 0 && at_end.error_code == 0 && at_end.high_watermark == end;
        Ok(is_end.then_some(end))
    })
    .await
}

/// Asks for the end of an epoch that no leader has reached, and returns the error code.
async fn request_epoch_end(wire: &mut Wire) -> Result<i16> {
    let partition = OffsetForLeaderPartition::default().with_leader_epoch(i32::MAX);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(topic_name(TOPIC))
        .with_partitions(vec![partition]);
    let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
    Ok(wire.call(&request, 4).await?.topics[0].partitions[0].error_code)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_broker_reports_no_stale_end_offsets() -> Result<()> {
    let cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    append_to_all(&cluster, &[1, 2, 3]).await?;
    let paused = topics::leader_of(&cluster, TOPIC, 0).await?;
    let mut wire = Wire::connect(cluster.broker(paused).kafka).await?;
    let mut partitions = Vec::new();
    for partition in 0..PARTITIONS {
        let at_end = FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(reported_end(&mut wire, partition).await?)
            .with_partition_max_bytes(1 << 20);
        partitions.push(at_end);
    }

    cluster.broker(paused).pause()?;
    let others: Vec<BrokerId> = (1..=3).filter(|id| *id != paused).collect();
    // This blocks until the other brokers have detected the paused leader's failure and elected a
    // new one.
    append_to_all(&cluster, &others).await?;
    let topic = FetchTopic::default()
        .with_topic(topic_name(TOPIC))
        .with_partitions(partitions);
    let request = FetchRequest::default()
        .with_replica_id((-1).into())
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic]);
    let (id, frame) = wire.encode(&request, VERSION)?;
    wire.send_frame(&frame).await?;
    cluster.broker(paused).resume()?;

    let mut frame = wire.receive_frame().await?.context("no response")?;
    let response = Wire::decode::<FetchRequest>(&mut frame, VERSION, id)?;
    ensure!(response.responses[0].partitions.len() == PARTITIONS as usize);
    for data in &response.responses[0].partitions {
        let has_records = data.records.as_ref().is_some_and(|r| !r.is_empty());
        let is_rejected = data.error_code == ResponseError::NotLeaderOrFollower.code();
        ensure!(has_records || is_rejected, "{data:?}");
    }
    // The broker reports end offsets again once it has caught up.
    for partition in 0..PARTITIONS {
        ensure!(reported_end(&mut wire, partition).await? >= 2);
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_leader_without_a_majority_serves_its_records_and_reports_no_end() -> Result<()> {
    let cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    append_to_all(&cluster, &[1, 2, 3]).await?;
    let leader = topics::leader_of(&cluster, TOPIC, 0).await?;
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let end = reported_end(&mut wire, 0).await?;
    ensure!(request_epoch_end(&mut wire).await? == 0);
    let others = || cluster.brokers.iter().filter(|broker| broker.id != leader);
    others().try_for_each(|broker| broker.pause())?;

    wait::until("the lease expires", RECOVERY_TIMEOUT, async || {
        let data = fetch(&mut wire, TOPIC, 0, end).await?;
        Ok((data.error_code == ResponseError::NotLeaderOrFollower.code()).then_some(()))
    })
    .await?;
    let data = fetch(&mut wire, TOPIC, 0, 0).await?;
    ensure!(data.records.is_some_and(|records| !records.is_empty()));
    ensure!(request_epoch_end(&mut wire).await? == ResponseError::NotLeaderOrFollower.code());

    others().try_for_each(|broker| broker.resume())?;
    ensure!(reported_end(&mut wire, 0).await? == end);
    Ok(())
}

//! Tests the faults. The client's suite compares the cluster's other behaviour with real brokers.

use super::*;
use crate::{
    Consumer, ConsumerConfig, ErrorCode, GroupConfig, Producer, ProducerConfig, Record,
    ShareConfig, ShareConsumer,
};
use std::time::Duration;

async fn start() -> (TestCluster, Producer) {
    let cluster = TestCluster::start().await.unwrap();
    cluster.create_topic("t", 1);
    let producer = Producer::new(cluster.client(), ProducerConfig::default())
        .await
        .unwrap();
    (cluster, producer)
}

async fn send(producer: &Producer) -> crate::Result<Option<i64>> {
    Ok(producer.send(Record::new("t", "v")).await?.await?.offset)
}

#[tokio::test]
async fn a_record_is_stored_once_after_each_retriable_fault() {
    let (cluster, producer) = start().await;
    let faults = [
        Fault::Error(ErrorCode::NOT_ENOUGH_REPLICAS),
        Fault::Disconnect,
        Fault::LostResponse,
    ];
    for (offset, fault) in (0..).zip(faults) {
        cluster.inject(Api::Produce, fault, 2);
        assert_eq!(send(&producer).await.unwrap(), Some(offset));
        assert_eq!(cluster.pending_faults(), 0);
    }
    cluster.stop_broker(1);
    assert_eq!(send(&producer).await.unwrap(), Some(3));
    assert_eq!(cluster.records("t").len(), 4);

    let plain = Producer::new(
        cluster.client(),
        ProducerConfig::default().with_idempotent(false),
    );
    cluster.inject(Api::Produce, Fault::LostResponse, 1);
    assert_eq!(send(&plain.await.unwrap()).await.unwrap(), Some(5));
}

#[tokio::test]
async fn an_injected_error_reaches_the_application_and_changes_nothing() {
    let (cluster, producer) = start().await;
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    cluster.inject(Api::Produce, Fault::Error(denied), usize::MAX);
    assert_eq!(send(&producer).await.unwrap_err().code(), Some(denied));
    cluster.clear_faults();
    assert_eq!(send(&producer).await.unwrap(), Some(0));

    let config = ConsumerConfig::group(GroupConfig::new("g"));
    let mut consumer = Consumer::new(cluster.client(), config).await.unwrap();
    consumer.subscribe(["t"]).await.unwrap();
    for api in [Api::ListOffsets, Api::Fetch, Api::Commit] {
        cluster.inject(api, Fault::Error(denied), 1);
    }
    for _ in 0..2 {
        assert_eq!(
            consumer.next_record().await.unwrap_err().code(),
            Some(denied)
        );
    }
    assert_eq!(consumer.next_record().await.unwrap().offset, 0);
    assert_eq!(consumer.commit().await.unwrap_err().code(), Some(denied));
    assert_eq!(cluster.committed_offset("g", "t", 0), None);
    consumer.commit().await.unwrap();
    assert_eq!(cluster.committed_offset("g", "t", 0), Some(1));
}

#[tokio::test]
async fn a_job_is_delivered_five_times_unless_it_is_acknowledged() {
    let (cluster, producer) = start().await;
    send(&producer).await.unwrap();
    let config = ShareConfig::new("g").with_wait_max(Duration::from_millis(10));
    let consumer = ShareConsumer::new(cluster.client(), config, ["t"])
        .await
        .unwrap();
    for deliveries in 1..=5 {
        let job = consumer.next().await.unwrap();
        assert_eq!((job.offset, job.deliveries()), (0, deliveries));
        job.retry().await.unwrap();
    }
    for offset in 1..=2 {
        send(&producer).await.unwrap();
        let job = consumer.next().await.unwrap();
        assert_eq!(job.offset, offset);
        cluster.inject(
            Api::Acknowledge,
            Fault::Error(ErrorCode::INVALID_RECORD_STATE),
            usize::from(offset == 2),
        );
        assert_eq!(job.ack().await.is_ok(), offset == 1);
    }
}

#[tokio::test]
async fn a_lost_response_to_a_join_leaves_no_member_behind() {
    let (cluster, producer) = start().await;
    send(&producer).await.unwrap();
    cluster.inject(Api::JoinGroup, Fault::LostResponse, 2);
    let config =
        ConsumerConfig::group(GroupConfig::new("g").with_session_timeout(Duration::from_secs(600)));
    let mut consumer = Consumer::new(cluster.client(), config).await.unwrap();
    consumer.subscribe(["t"]).await.unwrap();
    tokio::time::timeout(Duration::from_secs(60), consumer.next_record())
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn a_stream_returns_the_records_before_a_damaged_batch_first() {
    let (cluster, producer) = start().await;
    send(&producer).await.unwrap();
    let config = ProducerConfig::default().with_compression(crate::Compression::Gzip);
    let compressing = Producer::new(cluster.client(), config).await.unwrap();
    compressing
        .send(Record::new("t", vec![0; 2_000]))
        .await
        .unwrap()
        .await
        .unwrap();
    let config = ConsumerConfig {
        decompressed_batch_bytes_max: 1_000,
        ..ConsumerConfig::default()
    };
    let mut consumer = Consumer::new(cluster.client(), config).await.unwrap();
    consumer
        .assign([("t", 0, crate::StartPosition::Earliest)])
        .await
        .unwrap();
    let mut stream = consumer.next_stream().await.unwrap();
    assert!(futures_util::FutureExt::now_or_never(consumer.next_stream()).is_none());
    assert_eq!(stream.next_record().await.unwrap().offset, 0);
    let error = consumer.next_stream().await.unwrap_err();
    assert!(
        matches!(error, crate::Error::DamagedBatch { offset: 1, .. }),
        "{error}"
    );
}

//! Tests what the streams of partitions return and commit.

use super::mock_cluster::{self, Shared, partition};
use super::*;
use std::time::Duration;
use tokio::time::timeout;

const SECOND: Duration = Duration::from_secs(1);

/// A member, and the streams of its partitions in their order.
async fn start(
    records: &[usize],
    config: ConsumerConfig,
) -> (Consumer, Vec<PartitionStream>, Shared) {
    let (client, cluster) = mock_cluster::start(records);
    let mut consumer = Consumer::new(client, config.with_group(GroupConfig::new("g")))
        .await
        .unwrap();
    consumer.subscribe(["t"]).await.unwrap();
    let mut streams = Vec::new();
    for _ in records {
        streams.push(consumer.next_stream().await.unwrap());
    }
    streams.sort_by_key(|stream| stream.partition().partition);
    (consumer, streams, cluster)
}

/// Runs the consumer for this long, during which no partition may get a stream.
async fn run(consumer: &mut Consumer, time: Duration) {
    let nothing = timeout(time, consumer.next_stream()).await;
    assert!(nothing.is_err(), "{nothing:?}");
}

async fn read(consumer: &mut Consumer, stream: &mut PartitionStream) -> Option<i64> {
    tokio::select! {
        record = stream.next_record() => record.map(|record| record.offset),
        () = run(consumer, 30 * SECOND) => panic!("the stream has no record"),
    }
}

#[tokio::test(start_paused = true)]
async fn only_processed_records_are_committed_and_a_dropped_stream_repeats_its_last() {
    let (mut consumer, mut streams, cluster) = start(&[10], ConsumerConfig::default()).await;
    for offset in 0..3 {
        assert_eq!(read(&mut consumer, &mut streams[0]).await, Some(offset));
    }
    assert_eq!(
        (
            consumer.position(&partition(0)),
            consumer.lag()[&partition(0)]
        ),
        (Some(3), 7)
    );
    run(&mut consumer, 6 * SECOND).await;
    assert_eq!(cluster.lock().offset(0), Some(2));
    streams.clear();
    let mut stream = consumer.next_stream().await.unwrap();
    consumer.commit().await.unwrap();
    assert_eq!(cluster.lock().offset(0), Some(2));
    assert_eq!(stream.next_record().await.unwrap().offset, 2);
    assert!(matches!(consumer.next().await, Err(Error::Config { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_revocation_waits_for_the_record_that_is_being_processed() {
    let (mut consumer, mut streams, cluster) = start(&[5, 5], ConsumerConfig::default()).await;
    assert_eq!(read(&mut consumer, &mut streams[0]).await, Some(0));
    cluster.lock().reassign(&[1]);
    run(&mut consumer, 10 * SECOND).await;
    assert_eq!(consumer.assignment().len(), 2);
    assert_eq!(read(&mut consumer, &mut streams[0]).await, None);
    run(&mut consumer, SECOND).await;
    assert_eq!(
        (consumer.assignment(), cluster.lock().offset(0)),
        (vec![partition(1)], Some(1))
    );

    // This stream is never polled again.
    assert_eq!(read(&mut consumer, &mut streams[1]).await, Some(0));
    assert_eq!(read(&mut consumer, &mut streams[1]).await, Some(1));
    consumer.close().await.unwrap();
    assert_eq!(cluster.lock().offset(1), Some(1));
    assert!(streams[1].next_record().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_stuck_stream_neither_delays_another_nor_grows() {
    let config = ConsumerConfig::default().with_prefetch_bytes_max(4_000);
    let (mut consumer, mut streams, cluster) = start(&[20, 300], config).await;
    for offset in 0..300 {
        cluster.lock().append(10);
        assert_eq!(read(&mut consumer, &mut streams[1]).await, Some(offset));
    }
    assert!(
        consumer.buffered_bytes() < 8_000,
        "{}",
        consumer.buffered_bytes()
    );
    for offset in 0..100 {
        assert_eq!(read(&mut consumer, &mut streams[0]).await, Some(offset));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_follows_a_seek_a_pause_and_a_truncation() {
    let (mut consumer, mut streams, cluster) = start(&[10], ConsumerConfig::default()).await;
    let stream = &mut streams[0];
    consumer
        .seek(&partition(0), StartPosition::Offset(6))
        .unwrap();
    assert_eq!(read(&mut consumer, stream).await, Some(6));
    consumer
        .seek(&partition(0), StartPosition::Offset(2))
        .unwrap();
    consumer.commit().await.unwrap();
    assert_eq!(cluster.lock().offset(0), Some(2));
    assert_eq!(read(&mut consumer, stream).await, Some(2));

    consumer.pause([&partition(0)]);
    run(&mut consumer, SECOND).await;
    assert!(timeout(SECOND, stream.next_record()).await.is_err());
    consumer.resume([&partition(0)]);
    for offset in 3..6 {
        assert_eq!(read(&mut consumer, stream).await, Some(offset));
    }

    cluster.lock().elect(4, 3);
    run(&mut consumer, SECOND).await;
    assert_eq!(read(&mut consumer, stream).await, Some(4));
}

#[tokio::test(start_paused = true)]
async fn a_slow_revoked_stream_does_not_delay_the_streams_that_stay() {
    let (mut consumer, mut streams, cluster) = start(&[0, 1], ConsumerConfig::default()).await;
    assert_eq!(read(&mut consumer, &mut streams[1]).await, Some(0));
    cluster.lock().reassign(&[0]);
    run(&mut consumer, 5 * SECOND).await;
    cluster.lock().append(1);
    assert_eq!(read(&mut consumer, &mut streams[0]).await, Some(0));
    assert_eq!(consumer.assignment().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_stream_does_not_repeat_a_record_that_a_seek_has_skipped() {
    let (mut consumer, mut streams, _cluster) = start(&[3], ConsumerConfig::default()).await;
    assert_eq!(read(&mut consumer, &mut streams[0]).await, Some(0));
    consumer
        .seek(&partition(0), StartPosition::Offset(1))
        .unwrap();
    run(&mut consumer, SECOND).await;
    streams.clear();
    let mut stream = consumer.next_stream().await.unwrap();
    assert_eq!(stream.next_record().await.unwrap().offset, 1);
}

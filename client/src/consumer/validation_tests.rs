//! Tests positions that a truncation or a recreated topic has made invalid.

use super::mock_cluster::{self, Shared, partition};
use super::*;
use crate::ErrorCode;
use proptest::prelude::*;
use std::time::Duration;
use tokio::time::timeout;

const SECOND: Duration = Duration::from_secs(1);

async fn member(client: &ClientConfig, reset: OffsetReset) -> Consumer {
    let group = GroupConfig::new("g").with_auto_commit(None);
    let config = ConsumerConfig::group(group).with_offset_reset(reset);
    let mut consumer = Consumer::new(client.clone(), config).await.unwrap();
    consumer.subscribe(["t"]).await.unwrap();
    consumer
}

/// Returns the offsets that arrive until there is a pause of this length, or an error.
async fn read_for(consumer: &mut Consumer, pause: Duration) -> Result<Vec<i64>> {
    let mut offsets = Vec::new();
    while let Ok(record) = timeout(pause, consumer.next_record()).await {
        offsets.push(record?.offset);
    }
    Ok(offsets)
}

async fn read(consumer: &mut Consumer) -> Result<Vec<i64>> {
    read_for(consumer, 2 * SECOND).await
}

/// Returns a member that has read the five records of partition 0. Partition 1 is empty.
async fn at_offset_5(reset: OffsetReset) -> (Consumer, ClientConfig, Shared) {
    let (client, cluster) = mock_cluster::start(&[5, 0]);
    cluster
        .lock()
        .committed
        .extend([(0, (0, -1)), (1, (0, -1))]);
    let mut consumer = member(&client, reset).await;
    assert_eq!(read(&mut consumer).await.unwrap(), [0, 1, 2, 3, 4]);
    (consumer, client, cluster)
}

fn truncation(result: Result<Vec<i64>>) -> (i64, i64) {
    match result {
        Err(Error::Truncated {
            position,
            divergent_offset,
            ..
        }) => (position, divergent_offset),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncation_is_reported_until_the_consumer_seeks() {
    // The new end is below the position, or has passed it.
    for added in [1, 6] {
        let (mut consumer, _, cluster) = at_offset_5(OffsetReset::Fail).await;
        cluster.lock().elect(3, added);
        assert_eq!(truncation(read(&mut consumer).await), (5, 3));
        assert_eq!(truncation(read(&mut consumer).await), (5, 3));
        cluster.lock().logs[1].push(4);
        let mut other = consumer.next_record().await;
        while matches!(other, Err(Error::Truncated { .. })) {
            other = consumer.next_record().await;
        }
        assert_eq!(other.unwrap().partition, 1);
        consumer
            .seek(&partition(0), StartPosition::Offset(3))
            .unwrap();
        let expected: Vec<_> = (3..3 + added as i64).collect();
        assert_eq!(read(&mut consumer).await.unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn otherwise_the_consumer_continues_and_commits_at_the_divergent_offset() {
    for reset in [OffsetReset::Earliest, OffsetReset::Latest] {
        let (mut consumer, _, cluster) = at_offset_5(reset).await;
        cluster.lock().elect(3, 0);
        assert!(read(&mut consumer).await.unwrap().is_empty());
        consumer.commit().await.unwrap();
        assert_eq!(cluster.lock().committed[&0], (3, 3));
        cluster.lock().append(4);
        assert_eq!(read(&mut consumer).await.unwrap(), [3, 4, 5, 6]);
        consumer.commit().await.unwrap();
        assert_eq!(cluster.lock().committed[&0], (7, 4));
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_member_detects_a_truncation_by_the_committed_epoch() {
    let (mut consumer, client, cluster) = at_offset_5(OffsetReset::Fail).await;
    let positions = consumer.positions();
    consumer
        .committer()
        .unwrap()
        .commit(&positions)
        .await
        .unwrap();
    drop(consumer);
    cluster.lock().elect(2, 9);
    let mut next = member(&client, OffsetReset::Fail).await;
    assert_eq!(truncation(read(&mut next).await), (5, 2));
}

#[tokio::test(start_paused = true)]
async fn a_committed_epoch_that_the_leader_never_reaches_is_out_of_range() {
    let (client, cluster) = mock_cluster::start(&[5]);
    cluster.lock().committed.insert(0, (3, 9));
    let mut failing = member(&client, OffsetReset::Fail).await;
    let error = read_for(&mut failing, 10 * SECOND).await.unwrap_err();
    assert_eq!(
        error.code(),
        Some(ErrorCode::OFFSET_OUT_OF_RANGE),
        "{error}"
    );

    // The metadata only lags.
    let mut waiting = member(&client, OffsetReset::Earliest).await;
    assert!(read(&mut waiting).await.unwrap().is_empty());
    cluster.lock().leader_epoch = 9;
    assert_eq!(read(&mut waiting).await.unwrap(), [3, 4]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// A record is identified by its offset and epoch. Each step reads some records, and then elects
    /// a leader that loses some and appends others.
    #[test]
    fn every_surviving_record_is_read_exactly_once(
        steps in prop::collection::vec((0_usize..8, 0_usize..4, 0_usize..6), 1..6),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            let (client, cluster) = mock_cluster::start(&[6]);
            let mut consumer = member(&client, OffsetReset::Earliest).await;
            let mut seen = Vec::new();
            for (reads, lost, added) in steps.into_iter().chain([(usize::MAX, 0, 0)]) {
                for _ in 0..reads {
                    let Ok(record) = timeout(SECOND / 4, consumer.next_record()).await else {
                        break;
                    };
                    let offset = record.unwrap().offset as usize;
                    let epoch = consumer.current.as_ref().unwrap().epoch;
                    seen.push((offset, epoch));
                }
                let mut cluster = cluster.lock();
                let kept = cluster.logs[0].len().saturating_sub(lost);
                cluster.elect(kept, added);
            }
            let log: Vec<_> = cluster.lock().logs[0].iter().copied().enumerate().collect();
            seen.retain(|record| log.contains(record));
            assert_eq!(seen, log);
        });
    }
}

#[tokio::test(start_paused = true)]
async fn a_recreated_topic_is_read_from_its_start() {
    let (mut consumer, _, cluster) = at_offset_5(OffsetReset::Earliest).await;
    cluster.lock().recreate(8);
    assert_eq!(read(&mut consumer).await.unwrap(), [0, 1, 2, 3, 4, 5, 6, 7]);
    consumer.commit().await.unwrap();
    assert_eq!(cluster.lock().offset(0), Some(8));
}

#[tokio::test(start_paused = true)]
async fn a_recreated_topic_is_reported_until_the_consumer_seeks() {
    let (mut consumer, _, cluster) = at_offset_5(OffsetReset::Fail).await;
    consumer.pause([&partition(1)]);
    cluster.lock().recreate(8);
    for _ in 0..2 {
        let error = read(&mut consumer).await.unwrap_err();
        assert!(
            matches!(error, Error::TopicRecreated { partition: 0, .. }),
            "{error}"
        );
    }
    assert!(!consumer.positions().contains_key(&partition(0)));
    consumer
        .seek(&partition(0), StartPosition::Offset(6))
        .unwrap();
    assert_eq!(read(&mut consumer).await.unwrap(), [6, 7]);
}

#[tokio::test(start_paused = true)]
async fn a_position_in_a_deleted_topic_is_not_committed_for_its_successor() {
    let (mut consumer, _, cluster) = at_offset_5(OffsetReset::Earliest).await;
    let old_positions = consumer.positions();
    cluster.lock().recreate(2);
    let error = consumer.commit().await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UNKNOWN_TOPIC_ID));
    assert!(error.to_string().contains("t-0"), "{error}");

    // Another task finishes its work after the consumer has noticed.
    assert_eq!(read(&mut consumer).await.unwrap(), [0, 1]);
    consumer
        .committer()
        .unwrap()
        .commit(&old_positions)
        .await
        .unwrap_err();
    assert_eq!(cluster.lock().offset(0), None);
}

#[tokio::test(start_paused = true)]
async fn metadata_that_briefly_names_an_older_topic_resets_nothing() {
    let (mut consumer, _, cluster) = at_offset_5(OffsetReset::Earliest).await;
    cluster.lock().stale_topic_id = Some(uuid::Uuid::from_u128(99));
    cluster.lock().elect(5, 1);
    assert!(read(&mut consumer).await.unwrap().is_empty());
    cluster.lock().stale_topic_id = None;
    assert_eq!(read(&mut consumer).await.unwrap(), [5]);
}

/// The second reset would skip the records of an aborted transaction.
#[tokio::test(start_paused = true)]
async fn a_rewind_after_a_reset_to_the_end_returns_the_same_records() {
    for is_recreated in [true, false] {
        let (client, cluster) = mock_cluster::start(&[2]);
        if !is_recreated {
            cluster.lock().committed.insert(0, (50, -1));
        }
        let mut consumer = member(&client, OffsetReset::Latest).await;
        assert!(read(&mut consumer).await.unwrap().is_empty());
        if is_recreated {
            cluster.lock().recreate(2);
            assert!(read(&mut consumer).await.unwrap().is_empty());
        }
        cluster.lock().append(2);
        assert_eq!(read(&mut consumer).await.unwrap(), [2, 3]);
        consumer.rewind().await.unwrap();
        assert_eq!(read(&mut consumer).await.unwrap(), [2, 3]);
    }
}

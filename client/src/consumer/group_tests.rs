//! Tests what a group member commits, and when it counts as polling.

use super::mock_cluster::{self, Shared, partition};
use super::*;
use crate::{DeadLetters, ErrorCode, Handled, Producer, ProducerConfig, RetryPolicy};
use futures_util::FutureExt;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

async fn member(client: &ClientConfig, group: GroupConfig) -> Consumer {
    let config = ConsumerConfig::group(group);
    let mut consumer = Consumer::new(client.clone(), config).await.unwrap();
    consumer.subscribe(["t"]).await.unwrap();
    consumer
}

async fn read(consumer: &mut Consumer, count: usize) -> Vec<(i32, i64)> {
    let mut read = Vec::new();
    for _ in 0..count {
        let record = timeout(60 * SECOND, consumer.next_record()).await;
        let record = record.expect("a record").unwrap();
        read.push((record.partition, record.offset));
    }
    read
}

/// Polls for this long, during which no record may arrive.
async fn idle(consumer: &mut Consumer, time: Duration) {
    let nothing = timeout(time, consumer.next_record()).await;
    assert!(nothing.is_err(), "{nothing:?}");
}

#[tokio::test(start_paused = true)]
async fn commit_and_close_wait_for_their_commit_when_an_auto_commit_is_due() {
    let (client, cluster) = mock_cluster::start(&[10]);
    let mut consumer = member(&client, GroupConfig::new("g")).await;
    read(&mut consumer, 3).await;
    sleep(6 * SECOND).await;
    consumer.commit().await.unwrap();
    assert_eq!(cluster.lock().offset(0), Some(3));

    read(&mut consumer, 2).await;
    sleep(6 * SECOND).await;
    cluster.lock().failing_commits = (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, 3);
    consumer.close().await.unwrap();
    assert_eq!(cluster.lock().offset(0), Some(5));
}

#[tokio::test(start_paused = true)]
async fn a_failed_auto_commit_is_repeated_without_further_records() {
    let (client, cluster) = mock_cluster::start(&[3]);
    cluster.lock().failing_commits = (ErrorCode::GROUP_AUTHORIZATION_FAILED, 1);
    let mut consumer = member(&client, GroupConfig::new("g")).await;
    read(&mut consumer, 3).await;
    idle(&mut consumer, 6 * SECOND).await;
    assert_eq!(cluster.lock().offset(0), None);
    idle(&mut consumer, 5 * SECOND).await;
    assert_eq!(cluster.lock().offset(0), Some(3));
}

#[tokio::test(start_paused = true)]
async fn records_that_a_seek_returns_again_are_not_committed() {
    let (client, cluster) = mock_cluster::start(&[10]);
    let mut consumer = member(&client, GroupConfig::new("g")).await;
    assert_eq!(consumer.next().await.unwrap().records.len(), 10);
    consumer
        .seek(&partition(0), StartPosition::Offset(7))
        .unwrap();
    consumer.commit().await.unwrap();
    assert_eq!(cluster.lock().offset(0), Some(7));
    consumer
        .seek(&partition(0), StartPosition::Offset(4))
        .unwrap();
    assert_eq!(consumer.positions()[&partition(0)], 4);
    consumer
        .seek(&partition(0), StartPosition::Earliest)
        .unwrap();
    assert!(consumer.positions().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_member_that_returns_buffered_records_stays_in_its_group_and_rebalances() {
    let (client, cluster) = mock_cluster::start(&[100]);
    let group = GroupConfig::new("g").with_max_poll_interval(10 * SECOND);
    let mut consumer = member(&client, group).await;
    for _ in 0..40 {
        read(&mut consumer, 1).await;
        sleep(SECOND).await;
    }
    assert!(!cluster.lock().has_left);

    // The rest of the response belongs to the next owner.
    cluster.lock().reassign(&[]);
    sleep(4 * SECOND).await;
    idle(&mut consumer, SECOND).await;
    assert_eq!(cluster.lock().offset(0), Some(40));

    sleep(20 * SECOND).await;
    assert!(cluster.lock().has_left, "the member has stopped polling");
}

/// Each call is cancelled long before the requests of a rebalance complete.
#[tokio::test(start_paused = true)]
async fn rebalances_complete_although_every_read_is_cancelled_at_once() {
    let (client, cluster) = mock_cluster::start(&[5]);
    let mut consumer = member(&client, GroupConfig::new("g")).await;
    let mut offsets = Vec::new();
    for step in 0..1_000 {
        let record = consumer.next_record().now_or_never();
        offsets.extend(record.map(|record| record.unwrap().offset));
        if step == 100 {
            cluster.lock().reassign(&[]);
        }
        sleep(SECOND / 200).await;
    }
    assert_eq!(offsets, [0, 1, 2, 3, 4]);
    assert!(consumer.assignment().is_empty());
    assert_eq!(cluster.lock().offset(0), Some(5));
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_was_revoked_cannot_be_committed() {
    let (client, cluster) = mock_cluster::start(&[3, 0]);
    let mut consumer = member(&client, GroupConfig::new("g").with_auto_commit(None)).await;
    read(&mut consumer, 3).await;
    let positions = consumer.positions();
    cluster.lock().reassign(&[1]);
    idle(&mut consumer, 10 * SECOND).await;
    let committed = consumer.committer().unwrap().commit(&positions).await;
    assert!(
        matches!(committed, Err(Error::Rebalanced { .. })),
        "{committed:?}"
    );
    assert_eq!(cluster.lock().offset(0), None);
}

/// The program keeps the offsets of all partitions that it has ever had in one map.
#[tokio::test(start_paused = true)]
async fn a_revoked_partition_does_not_prevent_the_commit_of_the_others() {
    for was_committed in [true, false] {
        let (client, cluster) = mock_cluster::start(&[2, 2]);
        let mut consumer = member(&client, GroupConfig::new("g").with_auto_commit(None)).await;
        read(&mut consumer, 4).await;
        let mut offsets = consumer.positions();
        if was_committed {
            consumer.commit().await.unwrap();
        }
        cluster.lock().reassign(&[0]);
        idle(&mut consumer, 10 * SECOND).await;
        cluster.lock().committed.insert(1, (9, 3));
        cluster.lock().append(1);
        read(&mut consumer, 1).await;
        offsets.extend(consumer.positions());
        let committed = consumer.committer().unwrap().commit(&offsets).await;
        assert_eq!(committed.is_ok(), was_committed, "{committed:?}");
        let cluster = cluster.lock();
        assert_eq!((cluster.offset(0), cluster.offset(1)), (Some(3), Some(9)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_seek_by_time_limits_the_progress_only_once_it_has_gone_back() {
    let (client, _cluster) = mock_cluster::start(&[10]);
    let mut consumer = member(&client, GroupConfig::new("g")).await;
    read(&mut consumer, 10).await;
    consumer
        .seek(&partition(0), StartPosition::Timestamp(5))
        .unwrap();
    assert_eq!(consumer.positions()[&partition(0)], 10);
    // The mock finds offset 0 for every time.
    consumer.pause([&partition(0)]);
    idle(&mut consumer, SECOND).await;
    assert_eq!(consumer.positions()[&partition(0)], 0);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_rewind_is_completed_by_the_next_read() {
    let (client, cluster) = mock_cluster::start(&[10]);
    let mut consumer = member(&client, GroupConfig::new("g").with_auto_commit(None)).await;
    read(&mut consumer, 2).await;
    consumer.commit().await.unwrap();
    read(&mut consumer, 5).await;
    assert!(consumer.rewind().now_or_never().is_none());
    consumer.commit().await.unwrap();
    assert_eq!(cluster.lock().offset(0), Some(2));
    assert_eq!(read(&mut consumer, 1).await, [(0, 2)]);
}

#[tokio::test(start_paused = true)]
async fn a_rewind_without_a_committed_offset_returns_to_the_end_that_was_found_first() {
    let (client, cluster) = mock_cluster::start(&[4]);
    let group = GroupConfig::new("g").with_auto_commit(None);
    let config = ConsumerConfig::group(group).with_offset_reset(OffsetReset::Latest);
    let mut consumer = Consumer::new(client, config).await.unwrap();
    consumer.subscribe(["t"]).await.unwrap();
    idle(&mut consumer, SECOND).await;
    cluster.lock().append(2);
    assert_eq!(read(&mut consumer, 2).await, [(0, 4), (0, 5)]);
    consumer.rewind().await.unwrap();
    assert_eq!(read(&mut consumer, 2).await, [(0, 4), (0, 5)]);
}

async fn transactional(records: &[usize]) -> (Consumer, Producer, Shared) {
    let (client, cluster) = mock_cluster::start(records);
    let group = GroupConfig::new("g").with_auto_commit(None);
    let consumer = member(&client, group.with_max_poll_interval(30 * SECOND)).await;
    let config = ProducerConfig::default().with_transactional_id("x");
    (
        consumer,
        Producer::new(client, config).await.unwrap(),
        cluster,
    )
}

async fn commit_positions(consumer: &mut Consumer, producer: &Producer) -> Result<()> {
    let transaction = producer.begin().await?;
    transaction
        .send_offsets(&consumer.committer()?, &consumer.positions())
        .await?;
    transaction.commit().await
}

#[tokio::test(start_paused = true)]
async fn a_transaction_fails_if_a_partition_with_uncommitted_records_was_revoked() {
    // The member keeps another partition, keeps none, or gets the same one back.
    for assignments in [&[&[1][..]][..], &[&[]], &[&[1], &[0, 1]]] {
        let (mut consumer, producer, cluster) = transactional(&[3, 0]).await;
        read(&mut consumer, 3).await;
        for assignment in assignments {
            cluster.lock().reassign(assignment);
            while consumer.assignment().len() != assignment.len() {
                let _ = timeout(SECOND, consumer.next_record()).await;
            }
        }
        let failed = commit_positions(&mut consumer, &producer).await;
        assert!(
            matches!(failed, Err(Error::Rebalanced { .. })),
            "{failed:?}"
        );
        assert_eq!(cluster.lock().offset(0), None);
        consumer.rewind().await.unwrap();
        commit_positions(&mut consumer, &producer).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_revocation_between_transactions_fails_none() {
    let (mut consumer, producer, cluster) = transactional(&[3, 0]).await;
    read(&mut consumer, 3).await;
    commit_positions(&mut consumer, &producer).await.unwrap();
    assert_eq!(
        cluster.lock().committed[&0],
        (3, 3),
        "the offset and its leader epoch"
    );
    cluster.lock().reassign(&[1]);
    idle(&mut consumer, 10 * SECOND).await;
    commit_positions(&mut consumer, &producer).await.unwrap();
}

/// The member has no generation then, and a coordinator accepts offsets without one.
#[tokio::test(start_paused = true)]
async fn a_member_that_was_removed_cannot_commit_a_transaction() {
    let (mut consumer, producer, cluster) = transactional(&[3]).await;
    read(&mut consumer, 3).await;
    sleep(60 * SECOND).await;
    assert!(cluster.lock().has_left);
    let failed = commit_positions(&mut consumer, &producer).await;
    assert!(
        matches!(failed, Err(Error::Rebalanced { .. })),
        "{failed:?}"
    );
    assert_eq!(cluster.lock().offset(0), None);
}

/// The mock has no dead-letter topic, so no record can be forwarded.
async fn dead_letters() -> (DeadLetters, Shared) {
    let (client, cluster) = mock_cluster::start(&[5]);
    let consumer = member(&client, GroupConfig::new("g")).await;
    let producer = Producer::new(client, ProducerConfig::default())
        .await
        .unwrap();
    let policy = RetryPolicy::fixed(SECOND).with_tries(10);
    (DeadLetters::new(consumer, producer, policy), cluster)
}

async fn fail_at_offset_2(record: &ConsumerRecord) -> Result<(), &'static str> {
    if record.offset == 2 {
        Err("failed")
    } else {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_whose_retries_are_cancelled_is_not_committed() {
    let (mut dead_letters, cluster) = dead_letters().await;
    timeout(7 * SECOND, dead_letters.run(fail_at_offset_2))
        .await
        .unwrap_err();
    dead_letters.close().await.unwrap();
    assert_eq!(cluster.lock().offset(0), Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_record_that_cannot_be_forwarded_is_handled_again() {
    let (mut dead_letters, cluster) = dead_letters().await;
    let error = dead_letters.run(fail_at_offset_2).await.unwrap_err();
    assert!(error.to_string().contains("t.dlq"), "{error}");
    dead_letters.consumer().commit().await.unwrap();
    assert_eq!(cluster.lock().offset(0), Some(2));

    let mut offsets = Vec::new();
    let handled = dead_letters.next(async |record| {
        offsets.push(record.offset);
        Ok::<_, String>(())
    });
    assert_eq!(handled.await.unwrap(), Handled::Done);
    assert_eq!(offsets, [2]);
    dead_letters.close().await.unwrap();
    assert_eq!(cluster.lock().offset(0), Some(3));
}

//! Tests how a consumer's assignment begins, changes and ends.

use super::mock_cluster::{self, Shared, partition};
use super::*;
use crate::ErrorCode;
use crate::offsets::StartPosition::{Earliest, Latest, Offset};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::timeout;

const SECOND: Duration = Duration::from_secs(1);

async fn consumer(records: &[usize], group: Option<GroupConfig>) -> (Consumer, Shared) {
    let (client, cluster) = mock_cluster::start(records);
    let config = ConsumerConfig {
        group,
        ..ConsumerConfig::default()
    };
    (Consumer::new(client, config).await.unwrap(), cluster)
}

/// Reads all records that arrive within this time.
async fn drain(consumer: &mut Consumer, time: Duration) {
    let reading = async {
        loop {
            consumer.next().await.unwrap();
        }
    };
    timeout(time, reading).await.unwrap_err();
}

fn setting<T: std::fmt::Debug>(result: Result<T>) -> &'static str {
    match result {
        Err(Error::Config { setting, .. }) => setting,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn calls_that_conflict_with_the_settings_or_the_assignment_are_rejected() {
    let (mut alone, _cluster) = consumer(&[1], None).await;
    assert_eq!(setting(alone.subscribe(["t"]).await), "group");
    assert_eq!(setting(alone.committer()), "group");
    assert_eq!(setting(alone.commit().await), "group");
    assert_eq!(setting(alone.committed(&[]).await), "group");
    assert_eq!(setting(alone.rewind().await), "group");
    assert_eq!(setting(alone.seek(&partition(0), Earliest)), "seek");

    let (mut member, _cluster) = consumer(&[1], Some(GroupConfig::new("g"))).await;
    assert_eq!(setting(member.subscribe([""; 0]).await), "subscribe");
    member.subscribe(["t"]).await.unwrap();
    let added = member.assign_also([("t", 0, Earliest)]).await;
    assert_eq!(setting(added), "assign_also");
}

#[tokio::test(start_paused = true)]
async fn a_manual_assignment_is_replaced_extended_and_reduced() {
    let (mut consumer, _cluster) = consumer(&[1, 1, 1], None).await;
    assert_eq!(consumer.partitions("t").await.unwrap(), [0, 1, 2]);
    consumer.assign([("t", 0, Earliest)]).await.unwrap();
    consumer.assign([("t", 1, Earliest)]).await.unwrap();
    consumer.assign_also([("t", 2, Earliest)]).await.unwrap();
    let missing = consumer.assign([("t", 3, Earliest)]).await;
    assert!(matches!(missing, Err(Error::UnknownPartition { .. })));
    let missing = consumer.assign_also([("other", 0, Earliest)]).await;
    assert!(matches!(missing, Err(Error::UnknownTopic { .. })));
    assert_eq!(consumer.assignment(), [partition(1), partition(2)]);

    consumer.unassign([&partition(1)]);
    consumer.pause([&partition(0)]);
    assert_eq!(consumer.position(&partition(2)), None);
    assert_eq!(consumer.next_record().await.unwrap().partition, 2);
    let positions = [0, 1, 2].map(|index| consumer.position(&partition(index)));
    assert_eq!(positions, [None, None, Some(1)]);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_partition_is_reported_once_each_time_it_is_reached() {
    let (mut consumer, cluster) = consumer(&[0], None).await;
    consumer.assign([("t", 0, Earliest)]).await.unwrap();
    for added in [0, 2] {
        cluster.lock().append(added);
        let fetched = consumer.next().await.unwrap();
        assert_eq!((fetched.records.len(), fetched.at_end()), (added, true));
        assert!(timeout(SECOND / 10, consumer.next()).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_are_sorted_and_the_last_position_of_a_partition_counts() {
    let (consumer, _cluster) = consumer(&[3, 5], None).await;
    let lookups = [(1, Offset(99)), (0, Earliest), (0, Latest)];
    let lookups = lookups.map(|(index, at)| ("t".to_owned(), index, at));
    let found = consumer.offsets(lookups).await.unwrap();
    assert_eq!(found, [("t".into(), 0, 3), ("t".into(), 1, 99)]);
}

#[tokio::test(start_paused = true)]
async fn with_a_manual_assignment_auto_commit_begins_when_the_group_is_first_used() {
    let group = GroupConfig::new("g").with_auto_commit(Some(SECOND / 50));
    let (mut consumer, cluster) = consumer(&[3], Some(group)).await;
    consumer.assign([("t", 0, Earliest)]).await.unwrap();
    drain(&mut consumer, SECOND / 10).await;
    assert_eq!(cluster.lock().offset(0), None);
    let committed = consumer.committed(&[partition(0)]).await.unwrap();
    assert!(committed.is_empty());
    drain(&mut consumer, SECOND / 10).await;
    assert_eq!(cluster.lock().offset(0), Some(3));
}

#[tokio::test(start_paused = true)]
async fn closing_leaves_the_group_even_if_the_commit_fails_unless_the_member_is_static() {
    let group = || GroupConfig::new("g");
    let denied = ErrorCode::GROUP_AUTHORIZATION_FAILED;
    for (group, failure, expected) in [
        (group(), Some(denied), (Some(denied), true)),
        (group(), Some(ErrorCode::ILLEGAL_GENERATION), (None, true)),
        (group().with_instance_id("i"), None, (None, false)),
    ] {
        let (mut consumer, cluster) = consumer(&[1], Some(group)).await;
        consumer.subscribe(["t"]).await.unwrap();
        consumer.next_record().await.unwrap();
        if let Some(code) = failure {
            cluster.lock().failing_commits = (code, usize::MAX);
        }
        let code = consumer.close().await.err().map(|e| e.code().unwrap());
        assert_eq!((code, cluster.lock().has_left), expected);
    }
}

/// Records the committed offset of each partition at the time of its revocation.
struct Revocations(Shared, Arc<Mutex<Vec<Option<i64>>>>);

impl RebalanceHook for Revocations {
    fn revoked<'a>(
        &'a mut self,
        partitions: &'a [TopicPartition],
        _: &'a Committer,
    ) -> BoxFuture<'a, ()> {
        let offsets = partitions.iter().map(|p| self.0.lock().offset(p.partition));
        self.1.lock().extend(offsets);
        Box::pin(async {})
    }
}

#[tokio::test(start_paused = true)]
async fn the_hook_sees_a_revocation_and_the_close_after_the_auto_commit() {
    let mut group = GroupConfig::new("g");
    group.heartbeat_interval = SECOND / 50;
    let (mut consumer, cluster) = consumer(&[3, 2], Some(group)).await;
    let revoked = Arc::default();
    consumer.set_rebalance_hook(Revocations(cluster.clone(), Arc::clone(&revoked)));
    consumer.subscribe(["t"]).await.unwrap();
    drain(&mut consumer, SECOND / 10).await;
    cluster.lock().reassign(&[1]);
    drain(&mut consumer, SECOND / 5).await;
    assert_eq!(consumer.assignment(), [partition(1)]);
    consumer.close().await.unwrap();
    assert_eq!(*revoked.lock(), [Some(3), Some(2)]);
}

#[test]
fn the_session_timeout_caps_the_heartbeat_interval_at_a_third() {
    for (session_s, heartbeat_s) in [(6, 2), (60, 3)] {
        let group = GroupConfig::new("g").with_session_timeout(session_s * SECOND);
        assert_eq!(group.heartbeat_interval, heartbeat_s * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn streams_continue_after_an_error() {
    use futures_util::StreamExt;
    let (client, _cluster) = mock_cluster::start(&[1]);
    let config = ConsumerConfig::default().with_offset_reset(OffsetReset::Fail);
    let mut consumer = Consumer::new(client, config).await.unwrap();
    consumer.assign([("t", 0, Offset(9))]).await.unwrap();
    let batches: Vec<_> = consumer.batches().take(2).collect().await;
    assert!(matches!(batches[..], [Err(_), Err(_)]), "{batches:?}");
    let records: Vec<_> = consumer.records().take(2).collect().await;
    assert!(matches!(records[..], [Err(_), Err(_)]), "{records:?}");
}
